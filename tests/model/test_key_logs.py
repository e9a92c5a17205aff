"""Random logs of keys, leases and locks: the key space against the model, and against its snapshots."""

import random
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from raftlock.locks import LockTable
from raftlock.locks.keys.reads import KeyReads
from raftlock.locks.snapshot import chunks, reader
from raftlock_wire import limits
from raftlock_wire.keys import KeysRefused, Problem
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from raftlock_wire.requests import KeyRequest, ListLeases, ReadKeys, ReadLease
from raftlock_wire.status import Status
from tests.model.key_logs import Operations, key_log
from tests.model.logs import apply
from tests.model.test_claim_logs import check_snapshots_and_reloads, compare_reads
from tests.model.test_determinism import load
from tests.verification.checks.model import ModelChecks, plain

SEEDS = range(12)
LEFT_MS = 77


@contextmanager
def bounded_log(seed, length):
    """Yield a log, under quotas so small that a few commands reach them."""
    rng = random.Random(seed)
    with (
        patch.multiple(
            limits,
            KEY_WORK_MAX=(12, 30, 20_000)[seed % 3],
            KEY_SPACE_SIZE_DEFAULT=rng.choice((2_500, 1 << 20)),
            KEYS_MAX=(3, 1_000)[seed % 4 > 0],
            KEY_LEASES_MAX=rng.choice((3, 1_000)),
            KEYS_PER_LEASE_MAX=rng.choice((1, 2, 1_000)),
            KEY_EVENTS_SIZE_MAX=rng.choice((600, 4_000, 1 << 20)),
        ),
        patch.object(chunks, "KEY_CHUNK_SIZE", rng.choice((1, 1_000, 1 << 20))),
    ):
        yield key_log(seed, length, upgrade_at=rng.choice((2, 2, 30)))


def compare_key_reads(table, model, rng):
    operations, keys = Operations(rng, model), model.state.keys
    for _ in range(3):
        operation = operations.any(writes=False)
        found = KeyReads().keys(table, ReadKeys(1, operation, False))
        assert plain(found)[1:] == keys.read(operation), operation
    lease, principal, with_keys = operations.lease(), rng.choice(("", "bob")), rng.random() < 0.7
    found = KeyReads().lease(table, ReadLease(1, lease, with_keys), principal, lambda _: LEFT_MS)
    assert plain(found)[1:] == keys.read_lease(lease, principal, LEFT_MS, with_keys=with_keys)
    found = KeyReads().leases(table, ListLeases(1), principal)
    assert plain(found)[1:] == keys.list_leases(principal)


@pytest.mark.parametrize("seed", SEEDS)
def test_answers_events_sizes_and_reads_follow_the_model(seed):
    """Also on a table that was loaded from a snapshot. Reads of locks do not show keys or leases."""
    with bounded_log(seed, 200) as log:
        rng, table, checks = random.Random(seed), LockTable(), ModelChecks()
        for entry in log:
            checks.applied(table, entry[3], apply(table, entry))
            compare_key_reads(table, checks.model, rng)
            if rng.random() < 0.02:
                table = load(list(iter(table.begin_snapshot().next_chunk, None)))
                compare_reads(table, checks.model, 100)
                assert reader.measure(table) == checks.model.size


@pytest.mark.parametrize("seed", SEEDS)
def test_snapshots_and_reloads_of_keys_change_no_result(seed):
    with bounded_log(seed, 200) as log:
        check_snapshots_and_reloads(log, random.Random(seed))


@pytest.mark.parametrize("seed", SEEDS[:6])
def test_a_refused_request_changes_nothing(seed):
    """A table that never sees the refused requests stays equal to one that does."""
    seeing, spared, refusals = LockTable(), LockTable(), 0
    with bounded_log(seed, 100) as log:
        commands = [(*entry[1:3], g[:2], one) for entry in log for g in entry[3] for one in g[2:]]
        for index, (*times, caller, request) in enumerate(commands, 1):
            groups = pack_own([(*caller, request)])
            applied = seeing.apply(index, *times, seeing.decode(groups))
            is_refused = isinstance(request, KeyRequest) and applied.answers[0][0].status
            spared.apply(index, *times, () if is_refused else spared.decode(groups))
            if is_refused:
                refusals += 1
                assert (applied.effects, applied.key_events, applied.new_grants) == ([], [], [])
                assert (seeing.size, seeing.token) == (spared.size, spared.token)
                assert list(chunks.key_space(seeing)) == list(chunks.key_space(spared))

    assert (seeing.digest(), refusals > 0) == (spared.digest(), True)


def test_the_key_logs_reach_every_outcome():
    """Otherwise the tests above could pass for want of cases."""
    outcomes, recovered_with_keys, revisions_of_several = set(), 0, 0
    for seed in range(12):
        table = LockTable()
        with bounded_log(seed, 200) as log:
            for entry in log:
                applied = apply(table, entry)
                revisions = [event.kv.mod_revision for event in applied.key_events]
                revisions_of_several += len(revisions) > len(set(revisions))
                for group, answers in zip(entry[3], applied.answers, strict=True):
                    for request, answer in zip(group[2:], answers, strict=True):
                        outcomes.add((request.code, outcome(answer)))
                        recovered_with_keys += request.code == Op.NEW_LIFE and table.keys.size > 0

    def of(op):
        return {found for code, found in outcomes if code == op}

    assert of(Op.WRITE_KEYS) == {"OK", "queue", "restore", *Problem} - {
        Problem.LEASE_EXISTS,
        Problem.VALUE_TOO_LARGE,
    }
    assert of(Op.GRANT_LEASE) == {"OK", "queue", "restore", Problem.LEASE_EXISTS, Problem.NO_SPACE}
    assert of(Op.REVOKE_LEASE) >= {"OK", Problem.LEASE_NOT_FOUND, Problem.FOREIGN_LEASE}
    assert of(Op.COMPACT_KEYS) == {"OK", Problem.COMPACTED, Problem.FUTURE_REVISION}
    assert min(recovered_with_keys, revisions_of_several) > 0


def outcome(answer):
    if isinstance(answer, KeysRefused):
        return answer.problem
    return answer.reason if answer.status == Status.OVERLOADED else Status(answer.status).name
