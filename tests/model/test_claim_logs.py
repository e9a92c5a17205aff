"""Random logs of claims: the lock table against the model, and against its own snapshots."""

import random
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from raftlock.locks import LockTable, listing, open_sweeps, queries
from raftlock.locks.snapshot import chunks, dirty
from raftlock.locks.store import claimed, holders, wait_queue
from raftlock_wire import limits
from raftlock_wire.messages import Event, ListBy, Op, Transition
from raftlock_wire.own import pack_own
from raftlock_wire.requests import Check, Describe
from raftlock_wire.status import Status
from tests.model.claim_logs import NAMES, OWNERS, claim_log
from tests.model.logs import FIRST_TOKEN, apply
from tests.model.test_determinism import load, results
from tests.verification.checks.model import ModelChecks, plain

SEEDS = range(12)
SELECTIONS = {
    ListBy.PREFIX: ("", "a"),
    ListBy.OWNER: OWNERS,
    ListBy.HOLDERS_BY_PREFIX: ("", "a"),
    ListBy.HOLDERS_BY_OWNER: OWNERS,
    ListBy.WAITERS_BY_OWNER: OWNERS,
    ListBy.HOLDERS_BY_PRINCIPAL: ("", "nobody"),
    ListBy.WAITERS_BY_PRINCIPAL: ("", "nobody"),
}


@contextmanager
def bounded_log(seed, length):
    """Yield a log, under bounds so small that a few commands reach them."""
    rng = random.Random(seed)
    # These are no part of the rules, so they must change no answer.
    tokens, waiters, rows = (3, 4, 3) if seed // 4 % 2 else (256, 128, 4_000)
    with (
        patch.multiple(
            limits,
            STEPS_PER_COMMAND_MAX=(1, 2, 3, 500)[seed % 4],
            STEPS_PER_ENTRY_MAX=(3, 4, 6, 5_000, 5_000)[seed % 5],
            HOLDERS_PER_RESOURCE_MAX=rng.choice((3, 100, 100)),
            FORCINGS_KEPT_MAX=rng.choice((4, 1_000)),
            FORCINGS_SHOWN_MAX=rng.choice((2, 8)),
        ),
        patch.object(claimed, "PAGE_TOKENS", tokens),
        patch.object(holders, "HOLDER_SET_MIN", (1, 3, 16)[seed % 3]),
        patch.object(wait_queue, "BLOCK_MAX", waiters),
        patch.multiple(listing, PAGE_TOKENS=tokens, PAGE_STEPS_MAX=rows, SCAN_STEPS_MAX=4 * rows),
    ):
        yield claim_log(seed, length, upgrade_at=rng.choice((2, 2, 40)))


def listed(table, by, what, limit):
    infos, cursor = [], ""
    while True:
        page, cursor = listing.list_page(table, by, what, cursor, limit)
        assert len(page) <= limit
        infos += plain(page)
        if not cursor:
            return infos


def described(table, name, limit):
    infos, cursor = [], ""
    while True:
        page = listing.describe(table, Describe(1, name, cursor, limit, False))
        assert len(page.locks) <= limit
        infos += plain(page.locks)
        if not (cursor := page.cursor):
            return (
                page.holders,
                page.weight,
                page.limit,
                page.waiters,
                infos,
                plain(page.forcings),
            )


def compare_reads(table, model, limit):
    state = model.state
    for name in NAMES:
        assert plain(listing.get(table, name)) == state.get(name)
        assert described(table, name, limit) == state.describe(name)
        for token in (*state.grants, *range(max(FIRST_TOKEN, model.token - 6), model.token + 1)):
            assert plain(queries.check(table, Check(1, name, token)))[1:] == state.check(
                name, token
            )
    for by, selections in {**SELECTIONS, ListBy.SESSION: state.sessions}.items():
        for what in selections:
            assert listed(table, by, what, limit) == state.listing(by, what), (by, what)


@pytest.mark.parametrize("seed", SEEDS)
def test_answers_events_and_reads_follow_the_model(seed):
    """Also on a table that was loaded from a snapshot, and whatever the size of a page."""
    with bounded_log(seed, 200) as log:
        rng, table, checks = random.Random(seed), LockTable(), ModelChecks()
        for entry in log:
            checks.applied(table, entry[3], apply(table, entry))
            if rng.random() < 0.03:
                table = load(list(iter(table.begin_snapshot().next_chunk, None)))
            if rng.random() < 0.2:
                compare_reads(table, checks.model, rng.choice((1, 2, 100)))


@pytest.mark.parametrize("seed", SEEDS)
def test_sweeps_serve_every_queue(seed):
    """Wherever a log stops, the table's own sweeps leave no orphan and nobody who could be granted."""
    with bounded_log(seed, 50 + seed % 50) as log:
        table, checks = LockTable(), ModelChecks()
        for entry in log:
            checks.applied(table, entry[3], apply(table, entry))
        for index in range(len(log) + 1, len(log) + 100):
            if sweeps := open_sweeps(table):
                groups = [("", "", *sweeps)]
                checks.applied(table, groups, table.apply(index, 10**9, 10**9, groups))
        state = checks.model.state

        assert [timer for timer in state.timers() if timer.kind == "handover"] == []
        assert [one for one in state.grants.values() if state.is_orphan(one)] == []
        assert open_sweeps(table) == []


@pytest.mark.parametrize("seed", SEEDS)
def test_snapshots_and_reloads_change_no_result(seed):
    with bounded_log(seed, 200) as log:
        check_snapshots_and_reloads(log, random.Random(seed))


def check_snapshots_and_reloads(log, rng):
    """Full and incremental snapshots hold the state at their index, although commands go on."""
    idle, saving = LockTable(), LockTable()
    file, expected, found = [], [], []
    with (
        patch.multiple(dirty, LARGE_FROM=0, RECENT_MAX=rng.choice((1, 3, 100))),
        patch.object(chunks, "STEP_WORK", rng.choice((2, 500))),
    ):
        for index, stamp_us, wall_us, groups in log:
            decoded = saving.apply(index, stamp_us, wall_us, saving.decode(pack_own(groups)))

            assert results(decoded) == results(idle.apply(index, stamp_us, wall_us, groups))
            if saving.stream is None and len(found) < len(expected):
                # A recovery has dropped the snapshot that was being saved.
                file, expected = [], expected[:-1]
            if saving.stream is None and rng.random() < 0.2:
                file = file if saving.changes and rng.random() < 0.8 else []
                saving.begin_snapshot(increment=bool(file))
                expected.append((idle.digest(), idle.size, open_sweeps(idle)))
            for _ in range(rng.choice((0, 1, 3, 100))):
                if saving.stream is None:
                    break
                if chunk := saving.stream.next_step():
                    file.append(chunk)
                elif chunk is None:
                    loaded = load(file)
                    found.append((loaded.digest(), loaded.size, open_sweeps(loaded)))
                    saving = loaded if loaded.applied_index == index else saving

    assert (found, len(found) > 5) == (expected[: len(found)], True)
    assert saving.digest() == idle.digest()


def test_the_logs_reach_every_outcome():
    """Otherwise the tests above could pass for want of cases."""
    outcomes, events, transitions = set(), set(), set()
    for seed in range(32):
        table = LockTable()
        with bounded_log(seed, 200) as log:
            for entry in log:
                applied = apply(table, entry)
                for group, answers in zip(entry[3], applied.answers, strict=True):
                    outcomes |= {
                        (r.code, a.status) for r, a in zip(group[2:], answers, strict=True)
                    }
                events |= {event.code for event in applied.events}
                transitions |= {kind for kind, _ in applied.transitions}

    def statuses(op):
        return {Status(status).name for code, status in outcomes if code == op}

    assert statuses(Op.ACQUIRE_CLAIMS) >= {
        "OK", "OFFERED", "QUEUED", "HELD", "NOT_HELD", "ENDING", "TIMEOUT", "CANCELLED", "DEADLOCK",
        "OVERLOADED", "QUOTA_EXCEEDED", "BAD_REQUEST", "SESSION_EXPIRED",
    }  # fmt: skip
    assert statuses(Op.CHANGE_METADATA) == {
        "OK", "HELD", "NOT_HELD", "FORBIDDEN", "ENDING", "BAD_REQUEST", "QUOTA_EXCEEDED",
    }  # fmt: skip
    assert events == {Event.OFFERED, Event.TIMEOUT, Event.LOST, Event.CUT, Event.DEADLOCK}
    assert transitions == set(Transition)
