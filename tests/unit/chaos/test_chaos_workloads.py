"""Each workload's check passes on a real run, and fails on records of a service that breaks its rule."""

import asyncio
import contextlib
import json
from types import SimpleNamespace

import pytest

from chaos.calls import CountingClient
from chaos.checks import WORKLOADS
from chaos.history import Recorder, merged
from chaos.workloads import (
    election,
    http_callers,
    nested,
    readers,
    redis_locks,
    semaphore,
    streams,
    transfers,
    watchers,
)
from chaos.workloads.base import Records, Setting
from chaos.workloads.streams import Scope, Seen
from raftlock.client import Claim, LockLost
from tests.unit.testing.test_linearizability import MS, op
from tests.verification.linearizability import Outcome, check_history, operations


@pytest.mark.parametrize("name", WORKLOADS)
def test_idle_workload_fails_for_too_few_operations(name, tmp_path):
    found = WORKLOADS[name](Records([], [], tmp_path))

    assert found.tried
    assert all(one.times < one.least for one in found.tried)


@pytest.mark.parametrize(("tokens", "problems"), [((7, 7), 0), ((7, 8), 1)])
def test_a_key_with_two_tokens_is_found(tokens, problems, tmp_path):
    note = {"f": http_callers.GRANTED, "process": "p", "time_ns": 0}
    notes = [note | {"value": {"key": "k", "token": token}} for token in tokens]

    assert len(http_callers.judge(Records([], notes, tmp_path)).problems) == problems


@pytest.mark.parametrize(
    ("holds", "problems"),
    [
        ([("a", 5, 9), ("a", 1, 5), ("b", 2, 7)], 0),
        ([("a", 4, 9), ("a", 1, 5)], 1),
        ([("a", 1, 9), ("a", 2, 3), ("a", 4, 5)], 2),
    ],
)
def test_a_grant_within_the_lease_of_a_redis_client_is_found(holds, problems, tmp_path):
    note = {"f": redis_locks.HELD, "process": "p", "time_ns": 0}
    notes = [
        note | {"value": {"kind": "Redis", "name": name, "since_ns": since, "until_ns": until}}
        for name, since, until in holds
    ]

    assert len(redis_locks.judge(Records([], notes, tmp_path)).problems) == problems


@pytest.fixture
def setting(tmp_path):
    with (
        contextlib.closing(Recorder(tmp_path / "history")) as history,
        contextlib.closing(Recorder(tmp_path / "notes")) as notes,
    ):
        yield Setting([], tmp_path, "1", history, notes)


def records_of(setting):
    history, notes = (merged([setting.folder / name]) for name in ("history", "notes"))
    return Records(operations(history), notes, setting.folder)


async def test_the_workloads_pass_their_checks_on_the_real_rules(setting, lock_service):
    setting.endpoints.append(lock_service.endpoint)
    kinds = [readers.ReaderOrWriter, semaphore.Permits, transfers.Teller, nested.Nested]
    clients = [kind(f"{kind.__name__}{n}", setting) for kind in kinds for n in range(3)]
    clients += [election.Candidate("c", setting), election.Observer("o", setting)]
    clients += [watchers.Watcher(f"w{n}", setting, watchers.SCOPES[0]) for n in range(2)]

    await asyncio.gather(*(client.run(1.0) for client in clients))

    records = records_of(setting)
    assert check_history(records.ops).problems == []
    assert [problem for judge in WORKLOADS.values() for problem in judge(records).problems] == []


async def test_a_block_that_is_lost_while_it_waits_leaves_a_valid_history(setting, lock_service):
    worker, (outer, inner, _) = nested.Nested("n", setting), nested.NAMES

    async def enter_both():
        async with worker._block(client, outer), worker._block(client, inner):
            pass

    async with CountingClient(lock_service.endpoint) as client:
        await client.acquire(inner)
        entering = asyncio.create_task(enter_both())
        while not (await client.describe(inner)).queue:
            pass
        lock_service.revoke(outer)
        with pytest.raises(LockLost):
            await entering

    assert [(one.f, one.outcome) for one in records_of(setting).ops] == [
        ("acquire", Outcome.OK), ("acquire", Outcome.INFO), ("release", Outcome.FAIL),
    ]  # fmt: skip


# registers, under locks that a broken service has granted at once


def lock(token, *claims, lost=False):
    def raise_if_lost():
        if lost:
            raise LockLost(claims[0].resource, token, "its deadline passed")

    fields = {"token": token, "claims": claims, "resource": claims[0].resource, "held": not lost}
    return SimpleNamespace(**fields, raise_if_lost=raise_if_lost)


async def one_inside_another(kind, setting, outer, inner):
    """Use the lock `inner` while the work under `outer` is in progress."""
    first, second = kind("first", setting), kind("second", setting)
    first.work, second.work = lambda: second.use(inner), lambda: asyncio.sleep(0)
    with contextlib.suppress(LockLost):
        await first.use(outer)
    return records_of(setting)


READ, WRITE = Claim(readers.NAME, shared=True), Claim(readers.NAME)


@pytest.mark.parametrize(
    ("outer", "inner", "problem"),
    [
        (lock(1, READ), lock(2, READ), ""),
        (lock(2, READ), lock(1, READ), ""),
        (lock(1, READ, lost=True), lock(2, WRITE), ""),
        (lock(1, READ), lock(2, WRITE), "token 2 was in use while 1 still held"),
        (lock(1, WRITE), lock(2, READ), "token 2 was in use while 1 still held"),
        (lock(1, READ), lock(1, WRITE), "reader 1 saw the values [0, 1]"),
        (lock(1, WRITE), lock(1, WRITE), "1 written over 1"),
    ],
)
async def test_only_readers_may_overlap(setting, outer, inner, problem):
    records = await one_inside_another(readers.ReaderOrWriter, setting, outer, inner)

    found = readers.judge(records).problems

    assert [problem in text for text in found] == ([True] if problem else [])


PAIR = [Claim(name) for name in transfers.NAMES[:2]]
ALL = [Claim(name, shared=True) for name in transfers.NAMES]


@pytest.mark.parametrize(
    ("outer", "inner", "problem"),
    [
        (lock(1, *PAIR, lost=True), lock(2, *ALL), ""),
        (lock(1, *PAIR), lock(2, *ALL), "token 2 was in use while 1 still held"),
        (lock(1, *PAIR), lock(1, *ALL), "under token 1, not 0"),
        (lock(1, *PAIR), lock(1, *PAIR), "at the end, not 0"),
    ],
)
async def test_a_transfer_in_progress_is_seen_by_nobody(setting, outer, inner, problem):
    records = await one_inside_another(transfers.Teller, setting, outer, inner)

    found = transfers.judge(records).problems

    assert [problem in text for text in found] == ([True] if problem else [])


# histories written out


def acquire(name, owner, call, end, token=0, kind=(1, 1), **told):
    asked = {"resource": name, "owner": owner, "claims": [[name, *kind]]}
    told = {"status": "OK" if token else "TIMEOUT", "token": token, "keys": 1, **told}
    return op(0, "acquire", call, end, asked, told, Outcome.OK if token else Outcome.FAIL)


def hold(name, owner, token, begin, until, kind=(1, 1)):
    asked = {"resource": name, "token": token, "held_until_ns": until * MS}
    release = op(0, "release", until, until + 1, asked, {"status": "OK"})
    return [acquire(name, owner, begin, begin + 1, token, kind), release]


@pytest.mark.parametrize(
    ("kinds", "within"),
    [
        ([(1, 3), (2, 4)], True),
        ([(2, 3), (2, 6)], False),
        ([(1, 6), (1, 6), (2, 3)], False),
        ([(1, 3), (1, 3), (1, 3), (1, 3)], False),
    ],
)
def test_a_semaphore_over_its_smallest_limit_is_found(tmp_path, kinds, within):
    holds = [hold(semaphore.NAME, "a", n, 10 * n, 100, kind) for n, kind in enumerate(kinds, 1)]

    found = semaphore.judge(Records([one for ops in holds for one in ops], [], tmp_path))

    assert len(found.problems) == (0 if within else 1)


X, Y, _ = nested.NAMES
CYCLE = [(Y, "a", "b", 2), (X, "b", "a", 1)]
THROUGH_A_QUEUE = [(Y, "a", "c", 0), (Y, "c", "b", 2), (X, "b", "a", 1)]


@pytest.mark.parametrize(
    ("changes", "flaw"),
    [
        ({}, ""),
        ({"cycle": THROUGH_A_QUEUE}, ""),
        ({"cycle": []}, "does not start with this acquire"),
        ({"cycle": CYCLE[::-1]}, "does not start with this acquire"),
        ({"cycle": [(Y, "a", "d", 2), (X, "d", "a", 1)]}, "a wait that nobody asked for"),
        ({"cycle": CYCLE[:1]}, "b is not the next to wait"),
        ({"cycle": [(Y, "a", "b", 1), CYCLE[1]]}, "b did not keep a out"),
        ({"cycle": [(Y, "a", "b", 0), CYCLE[1]]}, "b was not ahead of a"),
        ({"kind": (1, 0)}, "b did not keep a out"),
        ({"b_waits_until": 25}, "at one moment"),
        ({"b_holds_until": 25}, "at one moment"),
    ],
)
def test_a_false_deadlock_is_found(tmp_path, changes, flaw):
    def history(cycle=CYCLE, kind=(1, 1), b_waits_until=90, b_holds_until=95):
        return [
            *hold(X, "a", 1, 0, 85),
            *hold(Y, "b", 2, 0, b_holds_until, kind),
            acquire(Y, "c", 10, 99),
            acquire(X, "b", 20, b_waits_until),
            acquire(Y, "a", 30, 80, 0, kind, status="DEADLOCK", cycle=cycle),
        ]

    found = nested.judge(Records(history(**changes), [], tmp_path)).problems

    assert [flaw in text for text in found] == ([True] if flaw else [])


def note(what, ms, **value):
    return {"process": "p", "f": what, "time_ns": ms * MS, "value": value}


def sighting(ms, token, value="", *, owner="", read=False):
    leader = {"token": token, "value": value, "owner": owner or value.partition("/")[0]}
    if read:
        return note("leader", ms, call_ns=(ms - 1) * MS, **leader)
    return note("observed", ms, observer="o", **leader)


def write_stream(folder, name, seen, prefix=""):
    lines = [json.dumps(line) + "\n" for line in (Scope(prefix=prefix), *seen)]
    (folder / f"watch-{name}.jsonl").write_text("".join(lines))


@pytest.mark.parametrize(
    ("sightings", "problem"),
    [
        ([sighting(5, 1, "a/0"), sighting(30, 1, "a/1"), sighting(70, 3, "b/0")], ""),
        ([sighting(30, 1, "a/1", read=True), sighting(55, 0, read=True)], ""),
        ([sighting(5, 1, "a/1")], "nobody had proclaimed"),
        ([sighting(70, 3, "a/1")], "the term is of b"),
        ([sighting(55, 2, "c/0")], "never taken up"),
        ([sighting(30, 1, "a/1"), sighting(31, 1, "a/1")], "after 'a/1'"),
        ([sighting(70, 3, "b/0"), sighting(71, 1, "a/1")], "after 'b/0'"),
        ([sighting(30, 1, "a/0", read=True)], "after value 1 of term 1"),
        ([sighting(30, 0, read=True)], "no leader during term 1"),
    ],
)
def test_a_wrong_leader_is_found(tmp_path, sightings, problem):
    ops = [*hold(election.NAME, "a", 1, 1, 50), *hold(election.NAME, "b", 3, 60, 90)]
    notes = [
        *(note("proclaiming", 0, value=f"{owner}/0") for owner in "abc"),
        note("elected", 3, token=1, value="a/0"),
        note("proclaiming", 10, value="a/1"),
        note("proclaimed", 12, token=1, value="a/1"),
    ]
    write_stream(tmp_path, "w", [Seen("ended", 7, 1, election.NAME, 2, offer=True)])

    found = election.judge(Records(ops, [*notes, *sightings], tmp_path)).problems

    assert [problem in text for text in found] == ([True] if problem else [])


def test_two_leaders_at_once_are_found(tmp_path):
    ops = [*hold(election.NAME, "a", 1, 1, 50), *hold(election.NAME, "b", 3, 40, 90)]

    assert "both of these" in election.judge(Records(ops, [], tmp_path)).problems[0]


# watches

START = [Seen("reset", cause="start"), Seen("synced", 1, 0)]
CHANGES = [
    Seen("granted", 1, 1, "x", 1, "a"),
    Seen("granted", 2, 1, "r", 2, "b", limit=0),
    Seen("metadata", 3, 1, "r", 2, "b", limit=0, value="v"),
    Seen("ended", 4, 1, "r", 2, "b", limit=0, cause="released"),
    Seen("ended", 5, 1, "x", 1, "a", cause="released"),
    Seen("offered", 5, 2, "x", 3, "c", offer=True),
    Seen("taken_up", 6, 1, "x", 3, "c"),
    Seen("granted", 7, 1, "y", 4, "d"),
]
HOLDER = Seen("holder", 0, 0, "x", 1, "a")


def watch_problems(folder, *seen, history=False):
    for number, one in enumerate(seen):
        write_stream(folder, number, one)
    ops = [*hold("r", "b", 2, 10, 20, (1, 0)), acquire("x", "c", 30, 40, 3)] if history else []
    notes = [note("proclaimed", 15, token=2, value="v")]
    return "\n".join(streams.judge(Records(ops, notes, folder)).problems)


def without(*positions):
    return [*START, *(seen for n, seen in enumerate(CHANGES) if n not in positions)]


def changed(position, **fields):
    return [*START, *(s._replace(**fields) if n == position else s for n, s in enumerate(CHANGES))]


def test_watchers_may_start_late_resume_and_be_reset(tmp_path):
    late = [START[0], HOLDER, Seen("synced", 2, 0), CHANGES[1], Seen("resumed"), *CHANGES[2:4]]
    reset = [*START, CHANGES[0], START[0], HOLDER, Seen("synced", 5, 0), *CHANGES[4:]]
    write_stream(tmp_path, "narrow", without(0, 4, 5, 6, 7), prefix="r")

    assert watch_problems(tmp_path, without(), late, reset, history=True) == ""


@pytest.mark.parametrize(
    ("seen", "problem"),
    [
        (CHANGES[:1], "out of place"),
        ([*without(), CHANGES[-1]], "repeated or out of order"),
        (without(0), "a grant that is not held"),
        (without(4), "does not fit beside the holders"),
        (changed(5, kind="granted", offer=False), "does not follow"),
    ],
)
def test_inconsistent_stream_is_found(tmp_path, seen, problem):
    assert problem in watch_problems(tmp_path, seen)


@pytest.mark.parametrize(
    ("seen", "problem"),
    [
        (without(2), "metadata 'r' token 2 at 3:1 is missing"),
        (changed(3, cause="expired"), "differs from another"),
        ([START[0], Seen("synced", 2, 0)], "token 1 of 'x' is missing from the holders"),
        ([START[0], HOLDER, Seen("synced", 9, 0)], "was no holder"),
        ([START[0], HOLDER, START[1]], "was no holder"),
    ],
)
def test_a_stream_that_differs_from_another_is_found(tmp_path, seen, problem):
    assert watch_problems(tmp_path, seen) == ""
    assert problem in watch_problems(tmp_path, seen, without())


@pytest.mark.parametrize(
    ("seen", "problem"),
    [
        (without(1, 2, 3), "it has no grant for"),
        (changed(1, owner="z"), "owner='z'"),
        (without(2), "the values ['v'] are missing"),
        (without(3), "the release is missing"),
        (changed(3, cause="expired"), "is not how this ended"),
    ],
)
def test_error_shared_by_all_watchers_is_found_by_the_history(tmp_path, seen, problem):
    assert watch_problems(tmp_path, seen, seen) == ""
    assert problem in watch_problems(tmp_path, seen, seen, history=True)
