"""Backups of a set without a cluster: format 2, and what each recovered shard inherits."""

import json
import random
import shutil
import socket
import time
from pathlib import Path

import pytest
from msgspec.structs import asdict, replace

from raftlock.admin.backup import format as backups
from raftlock.admin.backup.format import BadBackup, decode, encode, from_pages
from raftlock.admin.backup.restore import old_states
from raftlock.admin.recover import CannotRecover, OldNode, begin, read_old, refuse_for_us
from raftlock.admin.succession import check_stopped, inherit
from raftlock.locks import Placement
from raftlock.locks.snapshot.reader import measure
from raftlock.storage import OsDisk, Store, StoreConfig
from raftlock_wire.codec import pack, unpack
from raftlock_wire.entry import Write
from raftlock_wire.shards import shard_of
from tests.unit.admin.test_backup import ADDRESSES, BACKUP, SECOND_US, WEEK_US, raftlock, sealed
from tests.unit.admin.test_recovery import entries, old_disk
from tests.verification.disks.simulated import SimDisk

GOLDEN = (Path(__file__).parents[2] / "storage/backups/format-2.backup").read_bytes()
SET = decode(GOLDEN)
KEYS = {b"\x00\xff": b"", b"config/mode": b"second"}


def changed(number, **changes):
    """Return the golden backup with one shard changed."""
    shards = list(SET.shards)
    shards[number] = replace(shards[number], **changes)
    return replace(SET, shards=shards)


def restored(olds, shard, count, *, wall_us=SET.wall_us + WEEK_US):
    """Return the state in a recovered shard's directory."""
    disk = SimDisk(rng=random.Random(1))
    begin(
        inherit(olds, shard=shard, count=count), disk, peer_address="new:1", client_address="new:2",
        token_floor=0, refuse_us=SECOND_US, wall_us=wall_us,
    )  # fmt: skip
    return read_old(disk)


def keys_of(old):
    return {kv.key: kv.value for kv in old.table.keys.unordered()}


def recover(tmp_path, backup, *flags):
    """Recover into `new` from this backup, made a week old. Its old addresses are never dialled."""
    wall_us = time.time_ns() // 1_000 - WEEK_US
    if backup is SET:
        shards = [replace(one, wall_us=wall_us, peer_addresses=[]) for one in SET.shards]
        backup = replace(SET, shards=shards)
    else:
        backup = replace(backup, wall_us=wall_us)
    (file := tmp_path / "old.backup").write_bytes(encode(backup))
    return raftlock("recover", "--from", file, "--data-dir", tmp_path / "new", *ADDRESSES, *flags)


@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.parametrize("version", [3, 4])
def test_the_runs_of_a_golden_backup_move_to_the_shards_of_their_names(version, count):
    data = (Path(__file__).parents[2] / f"storage/backups/format-{version}.backup").read_bytes()
    backup, names = decode(data), [f"job:{n}" for n in range(8)]
    shards = [
        restored(old_states(backup), shard, count, wall_us=backup.wall_us).table
        for shard in range(count)
    ]

    assert sealed(version, data[28:-32]) == data == encode(backup)
    assert [sorted((run.resource, run.succeeded) for run in one.runs.copy()) for one in shards] == [
        [(name, name != "job:0") for name in names if shard_of(name, count) == shard]
        for shard in range(count)
    ]
    assert [one.size for one in shards] == [measure(one) for one in shards]


# The format


def test_the_golden_backup_is_restored():
    """A real set wrote it. Every later release must read it."""
    new = [restored(old_states(SET), shard, 2) for shard in (0, 1)]

    assert [keys_of(old) for old in new] == [KEYS, {}]
    assert [old.table.settings.sessions_max for old in new] == [5_000, 6_000]
    assert [old.table.placement for old in new] == [Placement(0, 2, 1_000), Placement(1, 2, 1_000)]
    assert [shard.longest_ttl_ms for shard in SET.shards] == [60_000, 600_000]


def test_bytes_match_the_documented_format():
    described = (Path(backups.__file__).parent / "FORMAT.md").read_text().partition("## Body")[2]
    names = [line.split("`")[1] for line in described.splitlines() if line.startswith("| `")]
    body = unpack(GOLDEN[28:-32])
    *of_version_1, added = body["shards"][1]

    assert sealed(2, GOLDEN[28:-32]) == GOLDEN == encode(SET)
    assert [*of_version_1, *body, added] == names


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (lambda shards: shards[:1], "length >= 2"),
        (lambda shards: shards[::-1], "only shard 0 can have etcd keys"),
        (lambda shards: [{**one, "peer_addresses": ["x"]} for one in shards], "not host:port"),
        (lambda shards: [{**one, "later": 1} for one in shards], "unknown field `later`"),
    ],
)
def test_an_invalid_set_is_refused(change, problem):
    body = unpack(GOLDEN[28:-32])

    with pytest.raises(BadBackup, match=problem):
        decode(sealed(2, pack({**body, "shards": change(body["shards"])})))


def test_shards_of_different_sets_or_one_alone_are_not_stored():
    def pages(number, set_id):
        values = asdict(SET.shards[number]) | {"peer_addresses": "a:1 b:2"}
        return values | {"set_id": set_id, "shard": number, "shard_count": 2}, {}, []

    assert from_pages([pages(0, "a"), pages(1, "a")]).shards[1].peer_addresses == ["a:1", "b:2"]
    with pytest.raises(BadBackup, match="shard 1 changed its set"):
        from_pages([pages(0, "a"), pages(1, "b")])
    with pytest.raises(BadBackup, match="cannot store"):
        from_pages([pages(0, "a")])


# What a shard inherits


@pytest.mark.parametrize("ahead", [0, 1])
@pytest.mark.parametrize(("shard", "count"), [(0, 1), (0, 2), (1, 2), (0, 3), (2, 3)])
def test_counters_exceed_those_of_every_old_shard(ahead, shard, count):
    """The shard that is far ahead was read an hour before the other, and both went on for a week."""
    far, hour_us = SET.wall_us + 52 * WEEK_US, 3_600 * SECOND_US
    backup = changed(ahead, token=far, session_counter=far, wall_us=SET.wall_us - hour_us)

    new = restored(old_states(backup), shard, count)

    assert new.table.token > far + hour_us + WEEK_US
    assert new.table.session_counter >= far + hour_us + WEEK_US
    assert keys_of(new) == (KEYS if shard == 0 else {})
    assert all(kv.mod_revision > far for kv in new.table.keys.unordered())
    assert new.table.placement == (Placement(shard, count, 1_000) if count > 1 else None)


def test_with_another_count_the_leases_and_nodes_of_every_old_shard_count():
    def inherited(count):
        return inherit(old_states(changed(1, refuses_ms=900_000)), shard=0, count=count)

    def wait_s(count, longest_s):
        longest_us = longest_s * SECOND_US
        return refuse_for_us(inherited(count), longest_us=longest_us, stopped_us=None, now_us=0) / 1e6  # fmt: skip

    assert [wait_s(2, 60), wait_s(1, 600), wait_s(3, 600)] == [60, 900, 900]
    assert [[node.shard for node in inherited(n).nodes] for n in (2, 1, 3)] == [[0], [0, 1], [0, 1]]
    with pytest.raises(CannotRecover, match="TTL of 600 s"):
        wait_s(3, 60)


@pytest.mark.parametrize("shard", [0, 1])
def test_an_old_unsharded_backup_or_directory_becomes_a_shard(shard):
    for old in (*old_states(BACKUP), read_old(old_disk(entries(1)))):
        version, token, keys = old.table.version, old.table.token, keys_of(old)

        new = restored([old], shard, 2, wall_us=old.table.wall_us + WEEK_US)

        assert version < 10 == new.table.version
        assert (new.table.placement, new.table.lock_count) == (Placement(shard, 2, 1_000), 0)
        assert (keys_of(new), new.table.token > token) == ({} if shard else keys, True)


def test_a_shard_that_never_joined_passes_on_its_whole_wait():
    """Its lease clock has gone on, but the wait starts only with the set."""
    disk = SimDisk(rng=random.Random(1))
    old = inherit(old_states(SET), shard=1, count=2)
    begin(
        old, disk, peer_address="new:1", client_address="new:2",
        token_floor=0, refuse_us=SECOND_US, wall_us=SET.wall_us,
    )  # fmt: skip
    store, found = Store.open(disk, node_id=old.node_id, config=StoreConfig(segment_size=1 << 20))
    later = found.entries[-1]._replace(index=found.entries[-1].index + 1, stamp_us=WEEK_US, data=pack([]))  # fmt: skip
    while not store.is_prepared:
        store.prepare()
    store.write([Write(2, None, (later,))])
    store.close()

    new = read_old(disk)

    assert (new.table.refuses_ms, new.unfinished_wait_us) == (0, SECOND_US)


def test_a_listener_that_does_not_identify_itself_may_be_an_old_node(monkeypatch):
    """A stalled node looks like this. An address where nothing listens counts as stopped."""
    monkeypatch.setattr("raftlock.admin.bootstrap.ANSWER_TIMEOUT_S", 0.05)
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        nodes = [OldNode(1, "old", f"127.0.0.1:{sock.getsockname()[1]}")]
        check_stopped(nodes, None)
        sock.listen()

        with pytest.raises(CannotRecover, match="old shard 1 may still be running"):
            check_stopped(nodes, None)


# The command


@pytest.mark.parametrize(
    ("backup", "flags", "problem"),
    [
        (SET, (), "say which one to create with --shard, from 0 to 1"),
        (SET, ("--shard", 2), "numbered from 0 to 1"),
        (SET, ("--shard", 1, "--shards", 1), "only shard 0"),
        (BACKUP, ("--shards", 3), "--shard, from 0 to 2"),
        (BACKUP, ("--shard", 1), "--shards sets how many"),
    ],
)
def test_a_missing_or_impossible_shard_writes_nothing(tmp_path, backup, flags, problem):
    done = recover(tmp_path, backup, *flags)

    assert (done.exit_code, problem in done.stderr) == (2, True), done.output
    assert not (tmp_path / "new").exists()


@pytest.mark.parametrize(
    ("flags", "advice"),
    [
        (("--shards", 1), "start it without the settings shard and shard_peers"),
        (("--shard", 0), "admit it with `raftlock shards replace 0 new:2"),
        (("--shard", 2, "--shards", 3), "with --shard 2, and with --shard-peers listing"),
    ],
)
def test_the_output_names_the_settings(tmp_path, flags, advice):
    assert advice in recover(tmp_path, SET, *flags).stdout


def test_a_shard_s_directory_becomes_only_that_shard(tmp_path):
    recover(tmp_path, SET, "--shard", 1)

    def again(*flags):
        # A directory that was read stays locked until this process ends.
        copy = shutil.copytree(tmp_path / "new", tmp_path / f"copy{flags}")
        source = ("--from", copy, "--assume-stopped")
        return raftlock("recover", *source, "--data-dir", tmp_path / "again", *flags, "--json")

    for flags in (("--shard", 0), ("--shards", 1), ("--shard", 1, "--shards", 3)):
        done = again(*flags)
        assert (done.exit_code, "use a backup of the set" in done.stderr) == (1, True), done.output
    assert json.loads(again().stdout).items() >= {"shard": 1, "shards": 2}.items()
    assert read_old(OsDisk(tmp_path / "again")).table.placement == Placement(1, 2, 86_400_000)


def test_only_shard_0_takes_the_addresses_of_an_unsharded_directory(tmp_path):
    recover(tmp_path, BACKUP)
    flags = ("recover", "--from", tmp_path / "new", "--data-dir", tmp_path / "again", "--shards", 2)
    copy = tmp_path / "copy"
    shutil.copytree(tmp_path / "new", copy)

    assert "go to shard 0: give --peer and --client" in raftlock(*flags, "--shard", 1).stderr
    assert raftlock(*flags, "--shard", 0, "--from", copy).exit_code == 0
