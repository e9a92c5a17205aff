"""The commands that show and revoke holders, on a real cluster: watches, elections and shared names."""

import contextlib
import json
import math
import re
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftlock.cli.commands.locks import list_locks
from raftlock.cli.commands.locks.lock_views import age_text
from raftlock.client import Claim, Client
from tests.e2e.test_cli import CommandLine
from tests.e2e.test_watching_clients import until
from tests.unit.cli.test_command_line import raftlock as in_process

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("observers")]
NASTY = "eve\x1b[2J\n"
ESCAPED = "eve\\x1b[2J\\n"


@pytest.fixture
def client(empty):
    with Client(empty.endpoints, owner="me") as client:
        yield client


@pytest.fixture
def raftlock(steady):
    """Run a command that ends by itself, without the cost of a new process."""
    return lambda *words: in_process("--endpoints", ",".join(steady.endpoints), *words)


@pytest.fixture
def start(steady):
    with contextlib.ExitStack() as stack:

        def started(*words):
            process = stack.enter_context(CommandLine(steady).start(*words))
            stack.callback(process.kill)
            return process

        yield started


def lines(process, count):
    return [process.stdout.readline().removesuffix("\n") for _ in range(count)]


def test_watch_prints_each_change_at_once_and_can_be_continued(client, start):
    text, as_json = start("watch", "w:1"), start("watch", "--prefix", "w:", "--json")
    assert lines(text, 2) == ["reset\t-\t-\t-\tstart", "synced\t-\t-\t-\t-"]
    lines(as_json, 2)
    with client.lock("w:1", owner=NASTY) as lock:
        granted = json.loads(lines(as_json, 1)[0])

    assert lines(text, 2) == [
        f"granted\tw:1\t{ESCAPED}\t{lock.token}\t-",
        f"ended\tw:1\t{ESCAPED}\t{lock.token}\treleased",
    ]
    assert (granted["kind"], granted["owner"], granted["token"]) == ("granted", NASTY, lock.token)
    continued = start("watch", "--prefix", "w:", "--json", "--cursor", granted["cursor"])
    assert lines(continued, 1) == lines(as_json, 1)
    text.send_signal(signal.SIGINT)
    as_json.stdout.close()
    assert [(p.wait(60), p.stderr.read()) for p in (text, as_json)] == [(130, ""), (141, "")]


def test_elect_runs_its_command_as_the_leader(client, raftlock, start):
    nobody = raftlock("leader", "boss")
    follower = start("leader", "boss", "--watch")
    assert lines(follower, 1) == [""]
    with client.election("boss").campaign(NASTY) as term:
        shown, values = raftlock("leader", "boss"), raftlock("leader", "boss", "--json")
        candidate = start("elect", "boss", "b:2", "--", "sh", "-c", "echo $RAFTLOCK_TOKEN; exit 7")
        until(lambda: client.get("boss").waiters == 1)

    assert (nobody.exit_code, nobody.stderr) == (3, "raftlock: 'boss' has no leader\n")
    assert (shown.exit_code, shown.stdout) == (0, f"{ESCAPED}\n")
    assert json.loads(values.stdout) == {
        "status": "OK", "resource": "boss", "value": NASTY, "owner": "me", "token": term.token,
    }  # fmt: skip
    assert (int(lines(candidate, 1)[0]) > term.token, candidate.wait(60)) == (True, 7)
    assert lines(follower, 4) == [ESCAPED, "", "b:2", ""]


def test_list_watch_reads_only_when_a_lock_changes(client, raftlock, monkeypatch):
    """The reads are counted over turns of its loop, in the tenth of which a lock is taken."""
    reads, at_turn = [], []
    read = list_locks.Filter.read

    async def counted(*arguments):
        reads.append(await read(*arguments))
        return reads[-1]

    def turn():
        at_turn.append(len(reads))
        # Before the watch is open, it reads in every turn.
        if len(at_turn) >= 10 and at_turn[-10] == len(reads):
            if reads[-1]:
                raise KeyboardInterrupt
            client.acquire("seen", shared=True)
        assert len(at_turn) < 500

    monkeypatch.setattr(list_locks.Filter, "read", counted)
    monkeypatch.setattr(list_locks, "check_stdout", turn)
    monkeypatch.setattr(list_locks, "REFRESH_S", 0.01)
    printed = [
        json.loads(line) for line in raftlock("list", "--watch", "--json").stdout.splitlines()
    ]

    assert len(at_turn) < 500
    assert (printed[0]["locks"], printed[-1]["locks"][0]["resource"]) == ([], "seen")


def test_get_and_list_show_all_holders_and_waiters(client, raftlock):
    forced = client.acquire("gpus", owner="old")
    client.force_release("gpus", forced.token, reason=NASTY, now=True)
    free = raftlock("get", "gpus")
    first = client.acquire([Claim("gpus", limit=8, weight=3), "disk"], owner="ann")
    second = client.acquire("gpus", limit=8, owner=NASTY)
    with ThreadPoolExecutor() as pool:
        pool.submit(client.acquire, "gpus", wait=math.inf, owner="bob")
        until(lambda: client.get("gpus").waiters == 1)
        text, values = raftlock("get", "gpus").stdout, raftlock("get", "gpus", "--json").stdout
        listed = raftlock("list").stdout
        waiting = raftlock("list", "--owner", "bob", "--waiting").stdout
        client.close()

    def words(output):
        return [re.sub(r"\b\d+s\b", "AGE", " ".join(line.split())) for line in output.splitlines()]

    assert (free.exit_code, words(free.stdout)[0]) == (3, "forced out:")
    assert words(text)[:-1] == [
        "holders (2, weight 4 of 8):",
        "owner state token ttl age kind metadata",
        f"ann held {first.token} session AGE semaphore 3/8, one of 2 names -",
        f"{ESCAPED} held {second.token} session AGE semaphore 1/8 -",
        "",
        "queue (1):",
        "owner waiting kind metadata",
        "bob AGE exclusive -",
        "",
        "forced out:",
    ]
    assert f"old (token {forced.token}) was force-released by 127.0.0.1" in text
    assert text.endswith(f": '{ESCAPED}'\n")
    values = json.loads(values)
    assert [values["owner"], *(i["owner"] for i in values["holders"] + values["queue"])] == [
        "ann", "ann", NASTY, "bob",
    ]  # fmt: skip
    assert values["forcings"][0]["reason"] == NASTY
    assert words(listed) == [
        "resource state owner token ttl waiters age kind",
        f"disk held ann {first.token} session 0 AGE exclusive, one of 2 names",
        f"gpus held ann {first.token} session 1 AGE semaphore 3/8, one of 2 names",
        f"gpus held {ESCAPED} {second.token} session 1 AGE semaphore 1/8",
    ]
    assert words(waiting)[1:] == ["gpus waiting bob - session 0 AGE exclusive"]


def test_ages_are_short():
    ages = [age_text(seconds) for seconds in (0.9, 59, 60, 3_599, 3_660, 90_000)]

    assert ages == ["0s", "59s", "1m0s", "59m59s", "1h1m", "1d1h"]


def test_force_release_never_picks_one_holder_of_many(client, raftlock):
    tokens = [client.acquire("cache", shared=True).token for _ in range(7)]

    def force(*flags):
        result = raftlock("force-release", "cache", "--reason", "test", "--now", *flags)
        return result, [info.token for info in client.describe("cache").holders]

    for flags in ((), ("--dry-run",)):
        refused, left = force(*flags)
        assert (refused.exit_code, left) == (2, tokens)
        assert "'cache' has 7 holders" in refused.stderr
    chosen, left = force("--token", str(tokens[3]))
    assert (chosen.exit_code, left) == (0, tokens[:3] + tokens[4:])
    everyone, left = force("--all", "--json")
    assert (json.loads(everyone.stdout)["ended"], left) == (6, [])


def test_force_release_says_that_a_grant_has_other_names(client, raftlock):
    token = client.acquire(["m:1", "m:2", "other"]).token
    preview = raftlock("force-release", "--prefix", "m:", "--dry-run")
    one = raftlock("force-release", "m:2", "--reason", "test")
    bulk = raftlock("force-release", "--prefix", "m:", "--reason", "test", "--now", "--json")

    assert preview.stdout == f"m:1\tme\t{token}\tand 2 other names\n"
    assert one.stdout.startswith(f"m:2 (token {token}, with its 2 other names) can no longer")
    assert json.loads(bulk.stdout) == {
        "status": "OK", "matched": 1, "ended": 1, "gone": 0, "several_names": 1, "now": True,
    }  # fmt: skip
    assert client.list() == []


def test_force_release_leaves_a_name_that_only_has_waiters(client, raftlock):
    client.acquire("taken")
    with ThreadPoolExecutor() as pool:
        pool.submit(client.acquire, ["wanted", "taken"], wait=math.inf)
        until(lambda: client.describe("wanted").waiters == 1)
        result = raftlock("force-release", "wanted", "--reason", "test")
        client.close()

    assert (result.exit_code, result.stderr) == (3, "raftlock: 'wanted' is not held\n")


def test_acquire_takes_claims(client, raftlock):
    token = int(raftlock("acquire", "x", "--and", "y", "--limit", "3", "--weight", "2").stdout)

    assert [(i.token, i.claim) for i in client.list()] == [
        (token, Claim(name, limit=3, weight=2)) for name in "xy"
    ]


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (("watch",), "give either NAME or --prefix"),
        (("watch", "x", "--cursor", "7"), "cursor: '7' is not CLUSTER:INDEX:POSITION"),
        (("list", "--waiting"), "--waiting needs --owner, --principal or --session"),
        (("force-release", "--prefix", "x", "--all"), "--all can be used only with NAME"),
        (("elect", "x", "v" * 1_001, "--", "true"), "must be 0 to 1000 bytes"),
        (("elect", "x", "--", "echo", "hello"), "give NAME and VALUE before --"),
    ],
)
def test_bad_usage(raftlock, words, error):
    result = raftlock(*words)

    assert (result.exit_code, error in result.stderr) == (2, True)
