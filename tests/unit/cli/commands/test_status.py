"""`raftlock status`, and what the other commands say, where nodes do not serve."""

import asyncio
import json
import socket

import pytest
from click.testing import CliRunner, Result

from raftlock.cli.errors import MAJORITY_HINT, explain_failure, hint
from raftlock.cli.main import main
from raftlock.cli.shards import survey
from raftlock.client import NodeStatus, Unavailable
from raftlock.client.net.connection import CLOSED
from raftlock.client.net.reconnect import NO_LEADER
from tests.unit.cli.fake_nodes import NO_CLUSTER, answering, refusal

FOLLOWER = {"role": "follower", "commit_index": 12, "applied_index": 12}


def raftlock(*arguments: str, env: dict[str, str] | None = None) -> Result:
    """Run the command line in this process."""
    return CliRunner().invoke(main, arguments, env=env, prog_name="raftlock")


@pytest.fixture
def nobody() -> str:
    """Return an address that nothing listens on."""
    with socket.create_server(("127.0.0.1", 0)) as sock:
        return f"127.0.0.1:{sock.getsockname()[1]}"


@pytest.mark.parametrize(
    ("answer", "says"),
    [
        (None, "it did not answer within 0.1 s"),
        (b"", CLOSED),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "this is not a raftlock client port"),
        (b"\x00\x00\x00\x01\xc1", "this is not a raftlock client port"),
        (refusal("more than 88 connections"), "more than 88 connections"),
        (refusal(NO_CLUSTER), NO_CLUSTER),
    ],
)
def test_a_row_says_why_a_node_does_not_answer(answer: bytes | None, says: str) -> None:
    """Each way not to be a node that serves has its words, for people and for programs."""
    with answering(answer) as address:
        flags = ("--endpoints", address, "--timeout", "100ms" if answer is None else "10s")
        text = raftlock("status", *flags)
        values = json.loads(raftlock("status", "--json", *flags).stdout)

    shown = "no cluster yet: see its log" if says == NO_CLUSTER else f"unreachable: {says}"
    assert text.stdout.splitlines()[1].endswith(shown)
    assert values["nodes"][0]["problem"] == says


def test_status_suggests_adding_a_node_that_has_no_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    """A member whose disk was emptied looks like that: bootstrapped, it would be a second cluster."""
    result = status_of(monkeypatch, {}, Unavailable(NO_CLUSTER))

    assert result.stdout.splitlines()[2].endswith("no cluster yet: raftlock members add")


def test_connection_reset_is_reported_like_a_close() -> None:
    """Which of the two it is depends on what was on its way."""
    reset = explain_failure(ConnectionResetError(104, "Connection reset by peer"), "h:1", 1.0)

    assert reset == CLOSED


def test_refused_connection_is_reported(nobody: str) -> None:
    """The system's word for it, without the number."""
    result = raftlock("status", "--endpoints", nobody)

    assert result.stdout.splitlines()[1].endswith("unreachable: Connection refused")


@pytest.mark.parametrize(
    "arguments", [("status",), ("get", "x"), ("members", "list"), ("acquire", "x")], ids=" ".join
)
def test_without_a_cluster_bootstrap_is_named(arguments: tuple[str, ...]) -> None:
    """Not the majority, and not the addresses: what is missing is a cluster."""
    with answering(refusal(NO_CLUSTER)) as address:
        result = raftlock(*arguments, "--endpoints", address, "--timeout", "2s")

    assert result.exit_code == 69
    assert "no cluster yet" in result.stderr
    assert "form a cluster with `raftlock bootstrap`" in result.stderr
    assert "majority" not in result.stderr


def test_an_error_names_every_node_that_was_tried(nobody: str) -> None:
    """A node that is down must not hide that another one has no cluster yet."""
    with answering(refusal(NO_CLUSTER)) as address:
        result = raftlock("get", "x", "--endpoints", f"{address},{nobody}", "--timeout", "2s")

    assert result.exit_code == 69
    assert f"{nobody}: Connection refused" in result.stderr
    assert result.stderr.count(NO_CLUSTER) == 1
    assert "form a cluster with `raftlock bootstrap`" in result.stderr


def test_bootstrap_is_not_suggested_beside_a_member_without_a_leader() -> None:
    """An emptied member also has no cluster, and bootstrapping it would create a second one."""
    assert hint(f"a:1: {NO_CLUSTER}; b:1: {NO_LEADER}") == MAJORITY_HINT


def test_timeout_error_suggests_the_status_command(nobody: str) -> None:
    """A full disk lets no new session in either, and then a command knows no more than that nobody served it."""
    result = raftlock("acquire", "x", "--endpoints", nobody, "--timeout", "100ms")

    assert result.exit_code == 69
    assert "run `raftlock status` to see" in result.stderr


def test_healthcheck_says_the_address_once() -> None:
    """Also where what failed names it already."""
    with answering(refusal(NO_CLUSTER)) as address:
        result = raftlock("healthcheck", "--endpoint", address)

    assert result.exit_code == 1
    assert result.stderr.count(address) == 1
    assert result.stderr.startswith(
        f"raftlock: {address}: {NO_CLUSTER} (a node with `peers` logs what it waits for"
    )


def test_columns_are_apart_however_long_an_address_is(monkeypatch: pytest.MonkeyPatch) -> None:
    """A long name widens its column."""
    long = "a-node-with-a-long-name.locks.example.org:7401"
    lines = status_of(monkeypatch, {**FOLLOWER, "address": long}, FOLLOWER).stdout.splitlines()

    assert lines[1].split() == ["1", long, "follower", "7", "12", "12", "ok"]
    assert len({line.index("follower") for line in lines[1:3]} | {lines[0].index("role")}) == 1


@pytest.mark.parametrize(
    ("node", "says"),
    [
        ({**FOLLOWER, "full": "disk"}, "out of space (disk)"),
        ({"full": "audit"}, "out of space (audit), refusing new locks"),
        ({"refuses_ms": 5_400_000}, "no new locks for another 5400 s (restore)"),
        ({"commit_index": 10_000, "applied_index": 9_936}, "ok"),
        ({"commit_index": 10_000, "applied_index": 2_000}, "catching up: 8,000 entries to apply"),
    ],
)
def test_a_row_ends_in_the_health_of_its_node(
    monkeypatch: pytest.MonkeyPatch, node: dict, says: str
) -> None:
    assert status_of(monkeypatch, node).stdout.splitlines()[1].endswith(f"  {says}")


def test_a_removed_node_has_the_address_that_was_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    """The members do not list it any more: its row said nothing of which of the machines can be stopped."""
    removed = NodeStatus(
        id=3, pid=1, role="removed", term=7, leader=0, commit_index=0, applied_index=0, address="",
        healthy=False, cluster_id="c", locks=0, waiters=0, sessions=0,
    )  # fmt: skip

    async def fetch(endpoint: str, *, timeout: float, tls: None) -> NodeStatus:
        return removed

    monkeypatch.setattr(survey, "fetch_status", fetch)
    result = raftlock("status", "--endpoints", "n3:7401")

    assert result.stdout.splitlines()[1].split()[:3] == ["3", "n3:7401", "removed"]


@pytest.mark.parametrize(
    ("healthy", "code", "says"),
    [(True, 0, "node 3 is the leader"), (False, 69, "the cluster has no leader")],
)
def test_a_follower_names_a_leader_that_was_not_asked(
    monkeypatch: pytest.MonkeyPatch, healthy: bool, code: int, says: str
) -> None:
    """With one address of three the answer was that no node leads, while all was well."""
    follower = NodeStatus(
        id=1, pid=1, role="follower", term=7, leader=3, commit_index=0, applied_index=0, address="n1:7401",
        healthy=healthy, cluster_id="c", locks=0, waiters=0, sessions=0,
    )  # fmt: skip

    async def fetch(endpoint: str, *, timeout: float, tls: None) -> NodeStatus:
        return follower

    monkeypatch.setattr(survey, "fetch_status", fetch)
    result = raftlock("status", "--endpoints", "n1:7401")

    assert (result.exit_code, says in result.output) == (code, True)


def test_nodes_of_two_clusters_are_told_apart(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a recovery with an old node left running both have a leader, and each looks well by itself."""
    old, new = {"address": "a:1", "cluster_id": "old"}, {"address": "b:1", "cluster_id": "new"}

    assert len(status_of(monkeypatch, old, old, TimeoutError()).stdout.splitlines()) == 4
    assert status_of(monkeypatch, old, new, TimeoutError()).stdout.splitlines()[4] == (
        "these nodes belong to 2 different clusters, which can each grant the same lock: a:1 in old; b:1 in new"
    )


def test_all_nodes_are_asked_at_the_same_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first is not answered before the last is asked: silent nodes take one timeout, not one each."""
    asked: list[str] = []
    at_the_answer: list[int] = []

    async def fetch(endpoint: str, *, timeout: float, tls: None) -> object:
        asked.append(endpoint)
        await asyncio.sleep(0)
        at_the_answer.append(len(asked))
        raise TimeoutError

    monkeypatch.setattr(survey, "fetch_status", fetch)
    answers = asyncio.run(survey.ask_all(["a:1", "b:1", "c:1"], 2.0))

    assert at_the_answer == [3, 3, 3]
    assert answers == dict.fromkeys(["a:1", "b:1", "c:1"], "it did not answer within 2 s")


@pytest.mark.parametrize(
    ("arguments", "env", "where"),
    [
        (("get", "x", "--endpoints", "http://127.0.0.1:7401"), {}, "--endpoints"),
        (("status",), {"RAFTLOCK_ENDPOINTS": "a:7401,https://b:7401/"}, "RAFTLOCK_ENDPOINTS"),
        (("healthcheck", "--endpoint", "http://127.0.0.1:7401"), {}, "--endpoint"),
        (("audit", "tail", "--endpoints", "http://127.0.0.1:7401"), {}, "--endpoints"),
    ],
)
def test_a_url_is_not_an_address(
    arguments: tuple[str, ...], env: dict[str, str], where: str
) -> None:
    """It says what is wanted instead, and where the value came from."""
    result = raftlock(*arguments, env=env)

    assert result.exit_code == 2
    assert f"Error: {where}: 'http" in result.stderr
    assert "write it without http" in result.stderr


def status_of(monkeypatch: pytest.MonkeyPatch, *changes: dict | Exception) -> Result:
    """Run `status` on one node for each of `changes`, which say how it differs from a healthy leader, or fails."""
    well = {
        "pid": 1, "role": "leader", "term": 7, "leader": 1, "commit_index": 0, "applied_index": 0, "healthy": True,
        "cluster_id": "c", "locks": 0, "waiters": 0, "sessions": 0, "voters": 3, "voters_up": 3,
    }  # fmt: skip
    nodes = {f"n{i}:7401": (i, one) for i, one in enumerate(changes, 1)}

    async def fetch(endpoint: str, **_: object) -> NodeStatus:
        node_id, one = nodes[endpoint]
        if isinstance(one, Exception):
            raise one
        return NodeStatus(**{"id": node_id, "address": endpoint, **well, **one})

    monkeypatch.setattr(survey, "fetch_status", fetch)
    return raftlock("status", "--endpoints", ",".join(nodes))


@pytest.mark.parametrize(
    ("nodes", "code", "says"),
    [
        ([{"full": "disk"}], 69, "no locks can be granted: the leader's disk is full"),
        (
            [{"full": "audit"}],
            69,
            "no locks can be granted: the leader's disk is full of audit segments",
        ),
        ([{"table_size": 100, "table_size_max": 100}], 69, "the lock table is full"),
        ([{"key_space_size": 85, "key_space_size_max": 100}], 0, "etcd's key space is at 85%"),
        ([{"table_size": 85, "table_size_max": 100}], 0, "warning: the lock table is at 85%"),
        ([{"refuses_ms": 90_000}], 69, "no locks can be granted for another 90 s"),
        ([{"role": "follower", "refuses_ms": 90_000}], 69, "raftlock shorten-wait"),
        ([{}, {"role": "follower", "full": "disk"}], 0, "out of space (disk)"),
    ],
)
def test_the_exit_code_says_whether_locks_can_be_granted(
    monkeypatch: pytest.MonkeyPatch, nodes: list[dict], code: int, says: str
) -> None:
    """A leader that refuses every acquire is no better than none."""
    result = status_of(monkeypatch, *nodes)

    assert (result.exit_code, says in result.output) == (code, True), result.output


@pytest.mark.parametrize(
    ("voters", "up", "warns"),
    [(3, 3, False), (3, 2, True), (5, 4, False), (5, 3, True), (4, 3, True)],
)
def test_it_warns_when_one_more_failure_would_stop_the_cluster(
    monkeypatch: pytest.MonkeyPatch, voters: int, up: int, warns: bool
) -> None:
    """By the leader's count: a follower has links with members that are too far behind to help."""
    follower = {"role": "follower", "voters": voters, "voters_up": voters}

    result = status_of(monkeypatch, {"voters": voters, "voters_up": up}, follower)

    assert (result.exit_code, "one more failure" in result.stdout) == (0, warns)


def test_a_node_that_has_lost_data_is_not_ok(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whatever it says of itself."""
    result = status_of(monkeypatch, {"rolled_back": "2"}, {"role": "follower"})

    assert result.stdout.splitlines()[2].endswith("  has lost data")
