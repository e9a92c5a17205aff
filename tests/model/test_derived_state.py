"""What a node derives from its table, against the model: after a reload, a recount or a new index.

The digest covers only what is stored. So these tests compare answers, on random logs.
"""

import random
from collections import Counter
from contextlib import contextmanager
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from raftlock.locks import LockTable, listing
from raftlock.locks.snapshot import chunks, dirty
from raftlock.locks.store import claimed, index, name_index
from raftlock.replica.leader.queries import session_answer
from raftlock.replica.tenants import usage
from raftlock_wire.messages import Op
from raftlock_wire.requests import Attach
from tests.model import claim_logs, test_claim_logs, test_key_logs, test_keyed_logs
from tests.model.logs import apply
from tests.model.test_determinism import load
from tests.verification.checks.model import ModelChecks, plain

NONCES = [bytes([number]) * 16 for number in range(5)]
PRINCIPALS = ("", "bob", "eve")


@contextmanager
def any_log(seed, length):
    """Yield a log of claims, keys or keyed acquires, in which nonces are used again and principals mix."""
    logs = (
        (test_claim_logs, test_claim_logs, test_key_logs)[seed % 3]
        if seed < 12
        else test_keyed_logs
    )

    def open_session(author):
        return (Op.OPEN_SESSION, author.rng.choice(NONCES), 10_000)

    with (
        patch.object(claim_logs.Author, "open_session", open_session),
        patch.object(claim_logs, "MIXES", [*claim_logs.MIXES, *[[claim_logs.SHARED]] * 4]),
        patch.object(claim_logs, "CALLERS", [(name, "host") for name in ("", "", *PRINCIPALS)]),
        patch("raftlock.locks.store.grants.BUCKETS", 8),
        logs.bounded_log(seed, length) as log,
        # The holders of a name lie on many pages, as they do in a large table.
        patch.object(claimed, "PAGE_TOKENS", 1 + seed % 2),
        patch.object(listing, "PAGE_TOKENS", 1 + seed % 2),
    ):
        yield log


def compare_answers(table, model, rng):
    """Compare every kind of read, and what commands and a new leader would look up."""
    state = model.state
    test_claim_logs.compare_reads(table, model, rng.choice((1, 2, 100)))
    test_key_logs.compare_key_reads(table, model, rng)
    for session_id in range(1, table.session_counter + 1):
        nonce, principal = (
            getattr(state.sessions.get(session_id), "nonce", b""),
            rng.choice(PRINCIPALS),
        )
        found = session_answer(table, Attach(1, session_id, nonce), principal)
        assert plain(found)[1:] == state.attach(session_id, nonce, principal)
    opened = {session.nonce: session_id for session_id, session in state.sessions.items()}
    assert [table.sessions.by_nonce.get(one) for one in NONCES] == list(map(opened.get, NONCES))
    leases = [*state.grants.values(), *state.keys.leases.values()]
    found = [(one.token, one.rev, one.ttl_ms) for part in table.grants.slices() for one in part]
    assert sorted(found) == sorted((one.token, one.rev, one.ttl_ms) for one in leases)
    counts = table.lock_count, table.waiter_count, table.session_count
    assert counts == (len(state.grants), len(state.waiters), len(state.sessions))


@pytest.mark.parametrize("seed", range(18))
def test_a_reloaded_table_answers_like_the_model(seed):
    """A node saves increments while it applies, and restarts from its file and the rest of the log."""
    rng, file, then, increments = random.Random(seed), [], None, 0
    with (
        any_log(seed, 200) as log,
        patch.multiple(dirty, LARGE_FROM=0, RECENT_MAX=rng.choice((1, 3, 100))),
        patch.object(chunks, "STEP_WORK", rng.choice((2, 500))),
    ):
        table, checks = LockTable(), ModelChecks()
        for entry in log:
            checks.applied(table, entry[3], apply(table, entry))
            if table.stream is None and rng.random() < 0.12:
                # `then` is still set if a recovery has dropped the last snapshot.
                file = file if table.changes and not then and rng.random() < 0.9 else []
                increments += bool(file)
                table.begin_snapshot(increment=bool(file))
                then = SimpleNamespace(state=checks.model.state.copy(), token=checks.model.token)
            if table.stream is not None and write_some(table, file, rng.choice((1, 10, 10_000))):
                loaded = load(file)
                compare_answers(loaded, then, rng)
                then = None
                if rng.random() < 0.5:
                    for later in log[loaded.applied_index : table.applied_index]:
                        apply(loaded, later)
                    table = loaded

    assert increments > 3


def write_some(table, file, steps):
    """Return whether the snapshot is complete."""
    for _ in range(steps):
        if (chunk := table.stream.next_step()) is None:
            return True
        file += [chunk] if chunk else []
    return False


def usage_in(state):
    """Return the locks, waiters and sessions of each principal."""
    held = [*state.grants.values(), *state.waiters]
    locks = Counter(one.principal for one in held for _ in one.claims)
    waiters = Counter(one.principal for one in state.waiters)
    sessions = Counter(
        one.principal for one in (*state.sessions.values(), *state.keys.leases.values())
    )
    sessions.update(one.acquire.principal for one in state.keyed.values())
    return [(locks[name], waiters[name], sessions[name]) for name in PRINCIPALS]


@pytest.mark.parametrize("seed", range(18))
def test_recounted_usage_follows_the_model(seed):
    """Counts begin at any entry, also on a reloaded table, and go on in slices between commands."""
    rng, meters, compared = random.Random(seed), Meters(), 0
    with any_log(seed, 200) as log, patch.multiple(usage, COUNT_SLICE=1, SHARDS=2):
        table, checks = LockTable(), ModelChecks()
        for entry in log:
            if rng.random() < 0.01:
                table = load(list(iter(table.begin_snapshot().next_chunk, None)))
            if table.ledger.meter is not meters:
                table.ledger.meter = meters = Meters()
            meters.append(usage.Usage(table))
            checks.applied(table, entry[3], apply(table, entry))
            if table.ledger.meter is not meters:
                continue
            for one in list(meters):
                for _ in range(rng.choice((0, 1, 1, 5))):
                    one.count_slice(table)
                if one.is_complete:
                    found = [(one.locks[p], one.waiters[p], one.sessions[p]) for p in PRINCIPALS]
                    assert found == usage_in(checks.model.state)
                    compared += 1
                    if rng.random() < 0.3:
                        meters.remove(one)

    assert compared > 200


class Meters(list):
    """Lets many counts follow one table."""

    def grant(self, *change):
        for one in self:
            one.grant(*change)

    def waiter(self, *change):
        for one in self:
            one.waiter(*change)

    def session(self, *change):
        for one in self:
            one.session(*change)

    def keyed(self, *change):
        for one in self:
            one.keyed(*change)


@pytest.mark.parametrize("seed", range(6))
def test_lists_follow_the_model_while_indexes_are_built_and_dropped(seed):
    rng = random.Random(seed)
    names = [f"{area}/{number}" for area in "abü" for number in range(8)]
    bounds = {"LIST_MERGE_MAX": rng.choice((2, 100)), "DELTA_MAX": rng.choice((3, 100))}
    with (
        patch.object(claim_logs, "NAMES", names),
        patch.object(claim_logs, "MIXES", [(*[claim_logs.EXCLUSIVE] * 4, claim_logs.SHARED)]),
        patch("raftlock.locks.store.grants.BUCKETS", 8),
        patch.multiple(index, LEAF_MIN=2, LEAF_MAX=2),
        patch.multiple(name_index, SCOPED_MAX=2, SLICE_ADDED=2, SLICE_BUILT=2, **bounds),
    ):
        table, checks = LockTable(), ModelChecks()
        for entry in claim_logs.claim_log(seed, 300):
            checks.applied(table, entry[3], apply(table, entry))
            if rng.random() < 0.01:
                table = load(list(iter(table.begin_snapshot().next_chunk, None)))
            if rng.random() < 0.5:
                table.index.maintain()
            if rng.random() < 0.6:
                by, whats = rng.choice(list(test_claim_logs.SELECTIONS.items()))
                what = rng.choice(whats if whats is claim_logs.OWNERS else ("", "a", "b/", "ü/1"))
                found = listed(table, by, what, rng.choice((1, 3, 100)))
                assert found == checks.model.state.listing(by, what), (by, what)


def listed(table, by, what, limit):
    """Return all pages. The node goes on with its indexes between them."""
    infos, cursor = [], ""
    for _ in range(1_000):
        page, cursor = listing.list_page(table, by, what, cursor, limit)
        infos += plain(page)
        if not cursor:
            return infos
        table.index.maintain()
    raise AssertionError("the list does not end")
