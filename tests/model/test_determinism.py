"""Apply is a function of (state, entry): hash seeds, grouping, snapshots and copies change nothing (decision 6, 14)."""

import os
import random
import subprocess
import sys

import pytest

from raftlock.locks import VERSIONS, LockTable
from raftlock_wire.messages import ListBy, Op
from tests.model.logs import NAMES, LongWay, apply, fresh, genesis, random_log

DIGEST = """
from tests.model.logs import fresh, random_log
print(fresh(random_log(5, 400)).digest().hex())
"""


def load(chunks: list[bytes]) -> LockTable:
    """Return the table of a snapshot's chunks."""
    loader = LockTable.loader()
    for chunk in chunks:
        loader.feed(chunk)
    return loader.finish()


def test_the_hash_seed_changes_nothing() -> None:
    """One log gives one digest, whatever PYTHONHASHSEED is."""
    digests = {
        subprocess.run(
            [sys.executable, "-c", DIGEST],
            env={
                **os.environ,
                "PYTHONHASHSEED": hash_seed,
                "PYTHONPATH": os.pathsep.join(sys.path),
            },
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for hash_seed in ("0", "1", "31337")
    }

    assert len(digests) == 1


@pytest.mark.parametrize("seed", range(8))
def test_a_random_log_reaches_every_command(seed: int) -> None:
    """The logs of these tests are not empty talk: over a few hundred entries every kind of command takes effect."""
    table = fresh()
    statuses: set[tuple[int, int]] = set()
    events: set[int] = set()
    for entry in random_log(seed, 600):
        applied = apply(table, entry)
        for group, answers in zip(entry[3], applied.answers, strict=True):
            statuses |= {(r[0], a[1]) for r, a in zip(group[2:], answers, strict=True) if r[0] < 32}
        events |= {event[1] for event in applied.events}

    assert (len(statuses) > 18, events) == (True, {1, 2, 3, 4})


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.slow
def test_a_snapshot_at_every_index_is_the_state_there(seed: int) -> None:
    """A snapshot begun at any index, streamed while the log goes on, holds the state at that index and no later one."""
    log = random_log(seed, 120)
    table = fresh()
    digests: list[bytes] = []
    for entry in log:
        apply(table, entry)
        digests.append(table.digest())
    found: list[tuple[bytes, bytes]] = []
    for begun in range(1, len(log)):
        table = fresh(log[:begun])
        stream = table.begin_snapshot()
        chunks: list[bytes] = []
        # A chunk between two entries, so that most of the snapshot is made after the state has changed.
        for entry in log[begun:]:
            apply(table, entry)
            if (chunk := stream.next_chunk()) is not None:
                chunks.append(chunk)
        while (chunk := stream.next_chunk()) is not None:
            chunks.append(chunk)
        loaded = load(chunks)
        at = loaded.digest()
        for entry in log[begun:]:
            apply(loaded, entry)
        found.append((at, loaded.digest()))

    assert found == [(digests[begun - 1], digests[-1]) for begun in range(1, len(log))]


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize(("version", "logged_ttl_ms"), [(1, 5_000), (max(VERSIONS), 0)])
def test_the_hot_path_and_the_long_way_are_one(seed: int, version: int, logged_ttl_ms: int) -> None:
    """The fast paths of acquire and release give the same responses, effects and state as the general path.

    A node takes the general path while it saves a snapshot. Any difference, such as ignoring a lowered `slots_max`,
    makes replicas of one log diverge.
    """
    log = [genesis(logged_renewal_ttl_ms=logged_ttl_ms), *random_log(seed, 400)[1:]]
    fast, slow = LockTable(), LongWay()
    fast.set_version(version)
    slow.set_version(version)
    seen = []
    for entry in log:
        one, other = apply(fast, entry), apply(slow, entry)
        seen.append([getattr(one, name) == getattr(other, name) for name in type(one).__slots__])
        # A digest empties the nursery: in half of the logs a grant may stay there for some entries.
        if seed % 2 or entry[0] % 8 == 0:
            seen.append([fast.digest() == slow.digest()])

    assert [row for row in seen if not all(row)] == []


def derived(table: LockTable) -> tuple[object, ...]:
    """Return what a digest may leave out: counts, and the names that the index has heard of since the last call."""
    touched = set(table.index.delta)
    table.list_page(ListBy.PREFIX, "", "", 100)
    return table.lock_count, table.logged_count, table.size, touched


@pytest.mark.parametrize("packed", [False, True])
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.slow
def test_leases_end_together_as_they_do_alone(seed: int, packed: bool) -> None:
    """Runs of Expire commands, with wrong ones and the same lease twice, between the commands of any log."""
    rng, fast, slow = random.Random(seed), fresh(), LongWay()
    slow.set_version(fast.version)
    differ, ended = [], 0
    for index, stamp_us, wall_us, groups in random_log(seed, 300):
        grants = [grant for name in NAMES if (grant := slow.grant(name))]
        run = [
            (int(Op.EXPIRE_LOCK), 0, g.resource, g.token - (rng.random() < 0.2), g.rev - (rng.random() < 0.2))
            for g in rng.choices(grants, k=4 if grants and index % 3 == 0 else 0)
        ]  # fmt: skip
        at = rng.randint(2, len(groups[0]))
        entry = (index, stamp_us, wall_us, ((*groups[0][:at], *run, *groups[0][at:]), *groups[1:]))
        if packed:
            fast = load(list(iter(fast.begin_snapshot().next_chunk, None)))
            derived(fast)
        one, other = apply(fast, entry), apply(slow, entry)
        differ += [(index, n) for n in type(one).__slots__ if getattr(one, n) != getattr(other, n)]
        differ += [(index, "state")] * (fast.digest() != slow.digest())
        differ += [(index, "derived")] * (derived(fast) != derived(slow))
        ended += len(one.ended) * bool(run)

    assert (differ, ended > 20) == ([], True)


@pytest.mark.parametrize("seed", range(4))
def test_a_clone_is_independent(seed: int) -> None:
    """A copy goes its own way, and leaves the original as it is."""
    log = random_log(seed, 300)
    table = fresh(log[:150])
    before = table.digest()
    copy = table.clone()
    for entry in log[150:]:
        apply(copy, entry)

    assert (table.digest(), copy.digest()) == (before, fresh(log).digest())


def test_counts_are_those_of_the_content() -> None:
    """The counters that are kept are what counting gives, at every index."""
    table = fresh()
    wrong = []
    for entry in random_log(3, 800):
        apply(table, entry)
        counted = (
            sum(map(len, table.buckets)) + len(table.nursery),
            sum(map(len, table.queues.values())),
            sum(not s.ended for bucket in table.sessions for s in bucket.values()),
            sum(
                table.is_logged_class(g)
                for n in range(table.bucket_count)
                for g in table.iter_grants(n)
            ),
        )
        kept = (table.lock_count, table.waiter_count, table.session_count, table.logged_count)
        if counted != kept:
            wrong.append((entry[0], counted, kept))

    assert wrong == []


def test_sweeps_end_what_ended_sessions_left() -> None:
    """When all sessions are closed and every open Sweep is applied, no lock in a session and no waiter is left."""
    log = random_log(11, 500)
    table = fresh(log)
    index = len(log)
    for session, _ in list(table.iter_sessions()):
        index += 1
        request = (int(Op.CLOSE_SESSION), 1, session)
        apply(table, (index, index * 1_000, index * 2_000, (("", "", request),)))
    while sweeps := table.open_sweeps():
        index += 1
        apply(table, (index, index * 1_000, index * 2_000, (("", "", *sweeps),)))
    in_session = [
        g for n in range(table.bucket_count) for g in table.iter_grants(n) if not g.ttl_ms
    ]
    left = [s for bucket in table.sessions for s in bucket.values()]

    assert (in_session, table.waiter_count, left, table.ending) == ([], 0, [], {})
