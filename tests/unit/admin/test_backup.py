"""Backups without a cluster: the format, files, and what a recovery makes of one."""

import asyncio
import hashlib
import json
import os
import random
import stat
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from msgspec.structs import asdict, replace

from raftlock.admin.backup import format as backups
from raftlock.admin.backup.format import BadBackup, decode, encode, from_pages
from raftlock.admin.backup.location import LocationError, locate
from raftlock.admin.backup.restore import old_state
from raftlock.admin.recover import CannotRecover, begin, read_old, refuse_for_us
from raftlock.cli.main import main
from raftlock.client import Unavailable
from raftlock.client.backup import ATTEMPTS_MAX, read_backup
from raftlock.client.errors import refusal
from raftlock.server.config.access_file import read_access
from raftlock.server.config.schema import ConfigError
from raftlock.storage import OsDisk
from raftlock_wire.codec import unpack
from raftlock_wire.reading import read_answer
from raftlock_wire.status import Status
from tests.verification.disks.simulated import SimDisk

GOLDEN = (Path(__file__).parents[2] / "storage/backups/format-1.backup").read_bytes()
BACKUP = decode(GOLDEN)
SECOND_US = 1_000_000
WEEK_US = 7 * 86_400 * SECOND_US
ADDRESSES = ("--peer", "new:1", "--client", "new:2")


def restored(backup, *, after_us=WEEK_US, token_floor=0):
    """Return the state of the cluster that is recovered this long after the backup."""
    disk = SimDisk(rng=random.Random(1))
    begin(
        old_state(backup), disk, peer_address="new:1", client_address="new:2",
        token_floor=token_floor, refuse_us=SECOND_US, wall_us=backup.wall_us + after_us,
    )  # fmt: skip
    return read_old(disk)


def raftlock(*arguments):
    return CliRunner().invoke(main, list(map(str, arguments)))


def sealed(version, body):
    """Return an envelope as FORMAT.md describes it."""
    data = b"raftlock backup\n" + version.to_bytes(4) + len(body).to_bytes(8) + body
    return data + hashlib.sha256(data).digest()


# The format


def test_a_backup_of_the_released_build_is_restored():
    path = Path(__file__).parents[2] / "storage/backups/format-1-95c1ab01.backup"
    new = restored(decode(path.read_bytes()))

    assert {kv.key.decode(): (kv.value, kv.version) for kv in new.table.keys.unordered()} == {
        "config/mode": (b"second", 2),
        "zoë/ключ": (b"", 1),
    }
    assert (new.table.settings.slots_max, new.audit_full) == (99, "drop_oldest")
    assert new.table.token > 1799531046445311


def test_the_golden_backup_is_restored():
    """A real cluster wrote it. Every later release must read it."""
    new = restored(BACKUP)
    table = new.table

    assert {kv.key: (kv.value, kv.version) for kv in table.keys.unordered()} == {
        b"\x00\xff": (b"", 1),
        b"config/mode": (b"second", 2),
    }
    assert {kv.mod_revision for kv in table.keys.unordered()} == {table.token}
    assert (table.settings.sessions_max, table.settings.table_size_max) == (5_000, 1 << 30)
    assert (new.audit_full, new.logged_renewal_ttl_ms) == ("drop_oldest", 60_000)
    assert (BACKUP.longest_ttl_ms, table.lock_count, table.size) == (600_000, 0, table.keys.size)


def test_bytes_match_the_documented_format():
    body = GOLDEN[28:-32]
    described = (Path(backups.__file__).parent / "FORMAT.md").read_text().split("## Body")[1]
    names = [line.split("`")[1] for line in described.splitlines() if line.startswith("| `")]

    assert sealed(1, body) == GOLDEN == encode(BACKUP)
    assert list(unpack(body)) == names


def test_every_changed_byte_and_every_truncation_is_refused():
    for at in range(len(GOLDEN)):
        flipped = GOLDEN[:at] + bytes([GOLDEN[at] ^ 1]) + GOLDEN[at + 1 :]
        with pytest.raises(BadBackup, match="not a raftlock" if at < 16 else "damaged|truncated"):
            decode(flipped)
        with pytest.raises(BadBackup, match="truncated" if at else "empty"):
            decode(GOLDEN[:at])


def test_fields_added_by_a_newer_node_are_not_dropped():
    values = {k: v for k, v in asdict(BACKUP).items() if k not in ("settings", "keys")}
    with pytest.raises(BadBackup, match="unknown field `roles`"):
        from_pages([(values | {"roles": 1}, BACKUP.settings, [])])


BAD = {
    "truncated: it has": GOLDEN[:-1],
    "bytes instead of": GOLDEN + b"\n",
    "checksum does not match": GOLDEN.replace(b"second", b"Second"),
    "not a raftlock backup": b"\x1f\x8b" + GOLDEN,
    "too new for this release (format version 5)": sealed(5, b"anything"),
    "too new for this release (state machine version 99)": encode(replace(BACKUP, version=99)),
    "too new for this release (the setting later)": encode(replace(BACKUP, settings={"later": 1})),
    "slots_max cannot be 0": encode(replace(BACKUP, settings={"slots_max": 0})),
    "although its checksum matches": sealed(1, b"\x80"),
}


@pytest.mark.parametrize("problem", BAD)
def test_a_bad_backup_is_refused_before_anything_is_written(tmp_path, problem):
    (file := tmp_path / "bad").write_bytes(BAD[problem])

    for done in (
        raftlock("backup", "--verify", file),
        raftlock("recover", "--from", file, "--data-dir", tmp_path / "new", *ADDRESSES),
    ):
        assert (done.exit_code, problem in done.stderr) == (1, True), done.output
    assert list(tmp_path.iterdir()) == [file]


# Tokens and the wait


@pytest.mark.parametrize("ahead_us", [0, 52 * WEEK_US])
def test_tokens_exceed_all_that_were_issued_after_the_backup(ahead_us):
    """At one per microsecond, by the old cluster and then by a first recovery from the same backup."""
    backup = replace(BACKUP, token=BACKUP.wall_us + ahead_us)
    first = restored(backup, after_us=3 * WEEK_US).table
    second = restored(backup, after_us=4 * WEEK_US).table

    assert first.token > backup.token + 3 * WEEK_US
    assert second.token >= first.token + WEEK_US
    assert second.session_counter >= first.session_counter + WEEK_US


def test_neither_the_age_nor_the_ttls_of_a_backup_shorten_the_wait():
    def wait_us(backup, longest_us):
        now_us = backup.wall_us + WEEK_US
        return refuse_for_us(old_state(backup), longest_us=longest_us, stopped_us=None, now_us=now_us)  # fmt: skip

    assert wait_us(BACKUP, 3_600 * SECOND_US) == 3_600 * SECOND_US
    assert wait_us(replace(BACKUP, refuses_ms=900_000), 600 * SECOND_US) == 900 * SECOND_US
    with pytest.raises(CannotRecover, match="TTL of 600 s"):
        wait_us(BACKUP, 599 * SECOND_US)


def written(tmp_path, *, age_us):
    """Return a backup file of this age."""
    wall_us = time.time_ns() // 1_000 - age_us
    (file := tmp_path / "old.backup").write_bytes(
        encode(replace(BACKUP, wall_us=wall_us, token=wall_us - 5))
    )
    return file


@pytest.mark.parametrize(
    ("age_us", "flags", "code", "problem"),
    [
        (-WEEK_US, ADDRESSES, 1, "s behind the backup. Correct the clock"),
        (WEEK_US, (*ADDRESSES, "--longest-ttl", "1m"), 1, "longer than --longest-ttl"),
        (WEEK_US, (*ADDRESSES, "--old-stopped-at", "2d"), 2, "cannot confirm"),
        (WEEK_US, (), 2, "--peer and --client"),
    ],
)
def test_an_unsafe_recovery_writes_nothing(tmp_path, age_us, flags, code, problem):
    file = written(tmp_path, age_us=age_us)
    done = raftlock("recover", "--from", file, "--data-dir", tmp_path / "new", *flags)

    assert (done.exit_code, problem in done.stderr) == (code, True), done.output
    assert list(tmp_path.iterdir()) == [file]


def test_by_default_the_wait_is_the_longest_possible_ttl(tmp_path):
    file = written(tmp_path, age_us=WEEK_US)
    done = raftlock("recover", "--from", file, "--data-dir", tmp_path / "new", *ADDRESSES, "--node-id", 4, "--json")  # fmt: skip

    assert json.loads(done.stdout).items() >= {"refuses_for_s": 86_400, "node_id": 4}.items()


def node_config(tmp_path, more=""):
    (file := tmp_path / "node.toml").write_text(
        'node_id = 4\nrelative_to = "config"\ndata_dir = "new"\n'
        f'peer_address = "file:1"\nclient_address = "file:2"\n{more}'
    )
    return file


@pytest.mark.parametrize(
    ("variables", "flags", "node_id", "peer"),
    [
        ({}, (), 4, "file:1"),
        ({"RAFTLOCK_NODE_ID": "5", "RAFTLOCK_PEER_ADDRESS": "env:1"}, ("--peer", "flag:1"), 5, "flag:1"),
    ],
)  # fmt: skip
def test_recover_reads_the_nodes_config(tmp_path, monkeypatch, variables, flags, node_id, peer):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    file = written(tmp_path, age_us=WEEK_US)

    done = raftlock("recover", "--from", file, "--config", node_config(tmp_path), *flags)

    assert done.exit_code == 0, done.output
    member = read_old(OsDisk(tmp_path / "new")).member
    assert (member.node_id, member.peer_address, member.client_address) == (node_id, peer, "file:2")


def test_a_config_changes_the_number_of_shards_only_with_the_flag(tmp_path):
    config = node_config(tmp_path, 'shard = 1\nshard_peers = "other:1;file:1"')
    command = ("recover", "--from", written(tmp_path, age_us=WEEK_US), "--config", config, "--json")

    refused, done = raftlock(*command), raftlock(*command, "--shards", 2, "--assume-stopped")

    assert (refused.exit_code, "give --shards 2" in refused.stderr) == (2, True)
    assert json.loads(done.stdout).items() >= {"shard": 1, "shards": 2}.items()


def test_a_mistake_in_the_config_is_reported_with_its_line(tmp_path):
    done = raftlock("recover", "--from", "-", "--config", node_config(tmp_path, "shrad = 1"))

    assert (done.exit_code, "node.toml, line 6: shrad" in done.stderr) == (2, True)


def test_a_backup_is_read_from_stdin(tmp_path):
    data = written(tmp_path, age_us=WEEK_US).read_bytes()
    recover = ["recover", "--from", "-", "--data-dir", str(tmp_path / "new"), *ADDRESSES]

    for command in (["backup", "--verify", "-"], recover):
        cut, whole = (CliRunner().invoke(main, command, input=one) for one in (data[:-1], data))
        assert (cut.exit_code, "truncated" in cut.stderr, whole.exit_code) == (1, True, 0)


# Files


def test_a_file_is_private_and_replaces_nothing(tmp_path):
    tmp_path.chmod(0o2770)
    (link := tmp_path / "link").symlink_to(tmp_path / "nowhere")
    file = locate(f"{tmp_path}/").named_for(BACKUP)
    file.write(GOLDEN)

    for taken in (file, locate(str(link))):
        with pytest.raises(LocationError, match="exists already"):
            taken.write(b"other")
    assert (file.read(), stat.S_IMODE(Path(str(file)).stat().st_mode)) == (GOLDEN, 0o600)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["link", file.name]


def test_a_failed_write_leaves_no_file(tmp_path, monkeypatch):
    def full(_):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(LocationError, match="No space left"):
        locate(str(tmp_path / "a")).write(GOLDEN)

    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("text", ["s3:/bucket/key", "s3://", "gs://bucket/key", ""])
def test_a_mistyped_destination_does_not_become_a_file(tmp_path, monkeypatch, text):
    monkeypatch.chdir(tmp_path)

    assert raftlock("backup", "--verify", text).exit_code == 2


def test_a_rule_with_prefixes_cannot_allow_backups(tmp_path):
    (file := tmp_path / "access.toml").write_text('[[allow]]\nwho=["a"]\nmay=["backup"]\nlocks=["a/"]')  # fmt: skip

    with pytest.raises(ConfigError, match="a backup holds every etcd key"):
        read_access(str(file))


# Reading from a cluster


class Scripted:
    """A client whose cluster gives these answers."""

    def __init__(self, *answers):
        self._answers = iter(answers)

    async def request(self, kind, op, cursor):
        status, *fields = next(self._answers)
        if status is not Status.OK:
            raise refusal(status, tuple(fields))
        return read_answer(op, (1, status, True, *fields))

    def read(self):
        return asyncio.run(read_backup(SimpleNamespace(_dispatcher=self), lambda done, total: None))


EXPIRED = (Status.REFUSED, "expired", "the leader has changed")


def test_restarted_backup_discards_its_earlier_pages():
    keys = [(name, b"", 1, 1, 1) for name in (b"a", b"b", b"c")]
    pages = [
        (Status.OK, {}, {}, [key], 1, 2, cursor)
        for key, cursor in zip(keys, ("x", "y", ""), strict=True)
    ]

    assert Scripted(pages[0], EXPIRED, *pages[1:]).read().keys == keys[1:]
    with pytest.raises(Unavailable, match="interrupted 5 times"):
        Scripted(*[EXPIRED] * ATTEMPTS_MAX).read()
