"""The etcd workloads' checks fail on the records of a service that breaks their rules."""

import asyncio
import contextlib
import math

import pytest

from chaos.etcd import checks
from chaos.etcd.checks import COUNTERS, LEFT, PLAIN, READ, REFUSED, SEEN, SENT, WATCHING, WRITTEN
from chaos.etcd.client import EtcdLock, Lease
from chaos.etcd.workloads import Holder
from chaos.workloads.base import Records, Setting
from raftlock.client import LockLost


def problems(judge, folder, *notes):
    """Judge notes that were taken one after the other, each as (kind, fields)."""
    events = [
        {"process": "p", "f": kind, "time_ns": at, "value": {"began_ns": at} | fields}
        for at, (kind, fields) in enumerate(notes)
    ]
    return "\n".join(judge(Records([], events, folder)).problems)


def change(kind, value, revision=0, version=None, key=COUNTERS[0], **more):
    version = checks.count_of(value) if version is None else version
    return kind, {"key": key, "value": value, "revision": revision, "version": version, **more}


def written(value, revision, key=COUNTERS[0]):
    return [change(SENT, value, 0, 0, key), change(WRITTEN, value, revision, 0, key)]


ONE, TWO = written("1 a", 5), written("2 b", 9)


@pytest.mark.parametrize(
    "notes",
    [
        [change(READ, ""), *ONE, change(READ, "1 a", 5), *TWO, change(READ, "2 b", 9)],
        [*ONE, change(SENT, "2 b"), change(READ, "1 a", 5), change(READ, "2 b", 9)],
        [*ONE, change(SENT, "2 lost"), *TWO, change(READ, "2 b", 9)],
        [*ONE, *TWO, change(READ, "1 a", 5, began_ns=2)],
    ],
    ids=["in turn", "unanswered and applied", "unanswered and dropped", "a concurrent read"],
)
def test_correct_counters_pass(notes, tmp_path):
    assert problems(checks.counters, tmp_path, *notes) == ""


@pytest.mark.parametrize(
    ("notes", "problem"),
    [
        ([*ONE, *written("1 b", 9)], "two increments made the same count"),
        ([*ONE, change(SENT, "1 b"), change(READ, "1 b", 9)], "made the same count"),
        ([*ONE, *TWO, change(READ, "1 a", 5)], "after the count had reached 2"),
        ([*ONE, change(READ, "")], "after the count had reached 1"),
        ([change(SENT, "1 a"), change(READ, "1 a", 5), change(READ, "")], "had reached 1"),
        ([*ONE, change(READ, "1 a", 5, version=2)], "is the result of 2 writes"),
        ([change(SENT, "1 a"), change(REFUSED, "1 a"), change(READ, "1 a", 5)], "was refused"),
        ([change(READ, "1 a", 5)], "nobody sent"),
    ],
)
def test_a_lost_or_doubled_increment_is_found(notes, problem, tmp_path):
    assert problem in problems(checks.counters, tmp_path, *notes)


PUT = written("c", 7, PLAIN)
FIRST, SECOND, THIRD = (
    change(SEEN, "1 a", 5),
    change(SEEN, "c", 7, 1, PLAIN),
    change(SEEN, "2 b", 9),
)


def watched(folder, *seen):
    return problems(checks.watches, folder, (WATCHING, {}), *ONE, *PUT, *TWO, *seen)


def test_a_complete_watch_passes(tmp_path):
    assert watched(tmp_path, FIRST, SECOND, THIRD) == ""


@pytest.mark.parametrize(
    ("seen", "problem"),
    [
        ([], "missed etcd/data/counter:0 = '1 a'"),
        ([FIRST, THIRD], "missed etcd/data/plain = 'c' at revision 7"),
        ([FIRST, SECOND], "missed etcd/data/counter:0 = '2 b'"),
        ([SECOND, FIRST, THIRD], "at revision 5 after revision 7"),
        ([FIRST, SECOND, SECOND, THIRD], "at revision 7 after revision 7"),
        ([FIRST, SECOND, change(SEEN, "c", 8, 2, PLAIN), THIRD], "applied twice"),
        ([FIRST, SECOND, THIRD, change(SENT, "4 d"), change(SEEN, "4 d", 12)], "4, after 2"),
        ([FIRST, SECOND, THIRD, change(SEEN, "3 d", 12)], "nobody sent"),
    ],
)
def test_a_wrong_watch_is_found(seen, problem, tmp_path):
    assert problem in watched(tmp_path, *seen)


@pytest.mark.parametrize(
    ("outer", "until_s", "inner", "problem"),
    [
        (5, 0, 9, ""),
        (5, math.inf, 9, "token 9 was in use while 5 still held"),
        (9, math.inf, 5, "token 9 was in use while 5 still held"),
        (5, math.inf, 5, "1 written over 1"),
    ],
    ids=["an ended lease", "two holders", "a revision that shrank", "one revision twice"],
)
async def test_two_holders_of_an_etcd_lock_are_found(outer, until_s, inner, problem, tmp_path):
    def lock(revision, until_s):
        return EtcdLock(checks.LOCKS[0], revision, b"key", Lease(None, revision, until_s))

    first, second = (Holder(name, Setting([], tmp_path, "1", None, None)) for name in "ab")
    first.work = lambda: second.increment(lock(inner, math.inf))
    second.work = lambda: asyncio.sleep(0)
    with contextlib.suppress(LockLost):
        await first.increment(lock(outer, until_s))

    found = problems(checks.locks, tmp_path)
    assert problem in found if problem else found == ""


def test_a_lost_unlock_is_found(tmp_path):
    assert problems(checks.locks, tmp_path, (LEFT, {"key": "a/1"})) == "a/1 exists after its unlock"
