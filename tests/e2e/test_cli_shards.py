"""The command line on a real set, given one address."""

import json
import shutil

import pytest

from raftlock.admin.bootstrap import bootstrap
from raftlock.client import AsyncClient, Unavailable
from tests.e2e.clock import WallClock
from tests.e2e.node import wait_until
from tests.e2e.shard_set import ShardSet
from tests.e2e.test_cli import CommandLine
from tests.unit.cli.test_command_line import raftlock as in_process

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("cli-shards")]
REASON = ("--reason", "test")


def command_line(*endpoints):
    return lambda *words: in_process("--endpoints", ",".join(endpoints), *map(str, words))


def values(result):
    return json.loads(result.stdout)


def lines(result):
    return [json.loads(line) for line in result.stdout.splitlines()]


@pytest.fixture(scope="module")
def shards(tmp_path_factory):
    running = ShardSet(tmp_path_factory.mktemp("set"))
    try:
        running.start_all()
        yield running
    finally:
        running.stop_all()


@pytest.fixture
def raftlock(shards):
    return command_line(shards.endpoints[1])


def test_status_and_shards_show_the_set(shards, raftlock):
    status, listed = raftlock("status", "--json"), values(raftlock("shards", "--json"))
    located = raftlock("shards", "--json", "locate", f"{{{shards.name_on(0)}}}:pay")

    assert status.exit_code == 0
    assert [(n["shard"], n["address"]) for n in values(status)["nodes"]] == [
        *enumerate(shards.endpoints)
    ]
    assert [line.split()[0] for line in raftlock("status").stdout.splitlines()[:3]] == [
        "shard",
        "0",
        "1",
    ]
    assert [one["cluster_id"] for one in listed["shards"]] == [
        s.status(1).cluster_id for s in shards.shards
    ]
    assert (values(located)["shard"], values(located)["addresses"]) == (0, shards.endpoints[:1])
    assert "the shards are 0 to 1" in raftlock("status", "--shard", 2).stderr


def test_locks_are_listed_forced_and_audited_across_shards(shards, raftlock):
    names = [shards.name_on(number, "job") for number in (1, 0)]
    tokens = [int(raftlock("acquire", name, "--ttl", "10m").stdout) for name in names]
    held = lines(raftlock("list", "--prefix", "job", "--json"))
    session = ("list", "--session", held[0]["session"])

    assert [(one["resource"], one["token"]) for one in held] == sorted(
        zip(names, tokens, strict=True)
    )
    assert (raftlock(*session).exit_code, raftlock(*session, "--shard", 0).exit_code) == (2, 0)
    assert [
        one["resource"]
        for one in lines(raftlock("list", "--prefix", "job", "--shard", 0, "--json"))
    ] == names[1:]
    assert "placement key" in raftlock("acquire", "a", "--and", "b").stderr
    assert (
        values(raftlock("force-release", "--prefix", "job", "--now", "--json", *REASON))["ended"]
        == 2
    )

    def audited(*words):
        return lines(raftlock("audit", *words, "--prefix", "job"))

    wait_until(lambda: len(audited("query", "--format", "jsonl", "--operation", "end")) == 2)
    acquires = audited("query", "--format", "jsonl", "--operation", "acquire")
    assert [(row["shard"], row["token"]) for row in acquires] == [(1, tokens[0]), (0, tokens[1])]
    assert audited("tail", "--operation", "acquire") == acquires
    for name, token in zip(names, tokens, strict=True):
        story = values(raftlock("history", name, "--json"))
        assert [(one["token"], one["end"]) for one in story] == [(token, "forced")]
        assert (
            values(
                in_process("history", name, "--json", "--data", str(shards.shards[0].folder.parent))
            )
            == story
        )


def test_watch_and_tail_follow_every_shard(shards, raftlock):
    names = [shards.name_on(number, "seen") for number in (0, 1)]
    start = CommandLine(shards.shards[1]).start
    with (
        start("watch", "--prefix", "seen") as watch,
        start("audit", "tail", "-f", "--prefix", "seen", "--operation", "acquire") as tail,
    ):
        try:
            assert [watch.stdout.readline().split()[0] for _ in range(2)] == ["reset", "synced"]
            for name in names:
                assert raftlock("acquire", name, "--ttl", "10m").exit_code == 0
                assert watch.stdout.readline().split()[:2] == ["granted", name]
                assert json.loads(tail.stdout.readline())["resource"] == name
        finally:
            watch.kill()
            tail.kill()


def test_members_asks_which_shard_to_change(shards, raftlock):
    listed = values(raftlock("members", "list", "--json"))["shards"]
    unsaid = raftlock("members", "remove", 1, *REASON)

    assert [one["members"][0]["client_address"] for one in listed] == shards.endpoints
    assert (unsaid.exit_code, "choose one with --shard" in unsaid.stderr) == (2, True)
    assert raftlock("members", "transfer-leader", 1, "--shard", 0, *REASON).exit_code == 0


def test_settings_change_all_shards_or_say_which(raftlock, monkeypatch):
    def change(value, *flags):
        return raftlock("settings", "set", "waiters_per_resource_max", value, *REASON, *flags)

    assert "is now 70 on all 2 shards" in change(70).stdout
    assert "is now 71 on shard 1 only (was 70)" in change(71, "--shard", 1).stdout
    assert "70 on shard 0; 71 on shard 1" in raftlock("settings", "list").stdout

    calls = [AsyncClient.change_setting]

    async def works_once(*arguments, **options):
        if not calls:
            raise Unavailable("no leader")
        await calls.pop()(*arguments, **options)

    monkeypatch.setattr(AsyncClient, "change_setting", works_once)
    stopped = change(72)
    assert stopped.exit_code == 69
    assert "changed only on shard 0, and is not confirmed on shard 1" in stopped.stderr


@pytest.mark.slow
def test_bench_loads_every_shard(shards, raftlock):
    before = [shard.status(1).applied_index for shard in shards.shards]
    result = values(raftlock("bench", "--connections", 1, "--depth", 2, "--seconds", 2, "--json"))

    assert (result["leaders"], result["errors"], result["token_errors"]) == (
        shards.endpoints,
        {},
        0,
    )
    # Opening a session and one acquire are two entries.
    assert all(
        s.status(1).applied_index >= index + 2
        for s, index in zip(shards.shards, before, strict=True)
    )


@pytest.mark.slow
def test_a_set_forms_loses_a_shard_and_replaces_it(tmp_path):
    shards = ShardSet(tmp_path, count=3)
    first, second, lost = shards.shards
    raftlock, address = command_line(shards.endpoints[0]), shards.endpoints[2]

    def begin(shard):
        shard.start(1)
        bootstrap({1: shard.peer(1)}, wait_s=60)
        wait_until(lambda: (status := shard.status(1)) and status.healthy)

    def replace(number, at):
        return raftlock("shards", "replace", number, at, *REASON)

    try:
        begin(first)
        begin(second)
        early = raftlock("status")
        assert (early.exit_code, "shard 0: it has not joined a set" in early.stderr) == (69, True)
        assert raftlock("members", "transfer-leader", 1, *REASON).exit_code == 0
        both = command_line(*shards.endpoints[:2])
        assert both("members", "transfer-leader", 1, *REASON).exit_code == 2
        assert (
            values(both("members", "list", "--shard", 1, "--json"))["cluster_id"]
            == second.status(1).cluster_id
        )
        begin(lost)
        shards.wait_until_joined()

        # An empty cluster for shard 2, on other ports, while the old one still runs.
        new = type(lost)(tmp_path / "new")
        new.folder.mkdir()
        new.ids, new.environment = lost.ids, lost.environment
        shards.shards.append(new)
        begin(new)
        assert f"shard 2 still answers at {address}" in replace(2, new.endpoint(1)).stderr
        assert "is shard 2 of 3, but must be shard 1 of 3" in replace(1, new.endpoint(1)).stderr
        shards.shards.pop()
        new.stop_all()

        name = shards.name_on(0)
        raftlock("acquire", name)
        lost.kill(1)
        down = raftlock("status", "--json")
        assert [bool(one["problem"]) for one in values(down)["shards"]] == [False, False, True]
        assert (down.exit_code, raftlock("status", "--shard", 1).exit_code) == (69, 0)
        for words in (
            ("list",),
            ("settings", "list"),
            ("audit", "query"),
            ("audit", "tail"),
            ("bench",),
        ):
            result = raftlock(*words, "--timeout", "3s")
            assert (result.exit_code, "shard 2" in result.stderr) == (69, True), result.stderr
        wait_until(lambda: raftlock("history", name).exit_code == 0)

        shutil.rmtree(lost.folder / "node-1")
        begin(lost)
        assert f"raftlock shards replace 2 {address}" in raftlock("status").stderr
        done = replace(2, address)
        assert (done.exit_code, "shorten-wait --shard 2" in done.stderr) == (0, True)
        assert replace(2, address).stdout == done.stdout
        for endpoint in shards.endpoints:
            now = values(command_line(endpoint)("shards", "--json"))["shards"][2]
            assert (now["generation"], now["cluster_id"]) == (1, lost.status(1).cluster_id)
    finally:
        shards.stop_all()


@pytest.mark.slow
def test_nodes_of_all_shards_ship_under_one_prefix(tmp_path):
    shards, store, clocks = ShardSet(tmp_path), tmp_path / "store", []
    for shard in shards.shards:
        clocks.append(WallClock(shard, shard.folder))
        shard.environment[1] |= {"RAFTLOCK_AUDIT_TIER": str(store), "RAFTLOCK_AUDIT_EVERY_S": "1"}
    raftlock, names = command_line(shards.endpoints[0]), [shards.name_on(n) for n in (0, 1)]

    def acquires(run):
        found = run(
            "audit", "query", "--from", str(store), "--operation", "acquire", "--format", "jsonl"
        )
        return sorted((row["shard"], row["resource"]) for row in lines(found))

    try:
        shards.start_all()
        for name, clock in zip(names, clocks, strict=True):
            assert raftlock("acquire", name).exit_code == 0
            clock.hour()
            # Granted or refused, it is logged, and ends the segment.
            raftlock("acquire", name)

        wait_until(lambda: acquires(in_process) == [*enumerate(names)])
        wait_until(lambda: acquires(raftlock) == sorted([*enumerate(names)] * 2))
        assert values(in_process("audit", "verify", "--from", str(store), "--json"))["complete"]
    finally:
        shards.stop_all()
