"""Random logs with keyed acquires: the lock table against the model, and against its snapshots."""

import random
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from raftlock.locks import VERSIONS, LockTable
from raftlock.locks.snapshot import reader
from raftlock.locks.store import keyed
from raftlock_wire import limits
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.model.claim_logs import Author
from tests.model.logs import FIRST_TOKEN, apply
from tests.model.test_claim_logs import check_snapshots_and_reloads, compare_reads
from tests.model.test_determinism import load
from tests.verification.checks.model import ModelChecks

SEEDS = range(12)


class KeyedAuthor(Author):
    """Adds keyed acquires and their retries, over enough time for keys to be forgotten."""

    def __init__(self, rng):
        super().__init__(rng)
        self.weights |= {
            self.acquire: 10,
            self.release: 30,
            self.time_out: 15,
            self.keyed: 40,
            self.keyed_again: 40,
            self.cancel_key: 15,
            self.open_for_key: 6,
            self.expire_session: 4,
            self.limit_counts: 5,
            self.recover: 0.3,
        }
        self.asked = []
        self.stamp_us = 0

    def times(self, index):
        self.stamp_us += self.rng.choices((0, 500_000, 3_000_000, 40_000_000), (30, 30, 20, 2))[0]
        return self.stamp_us, self.stamp_us + index

    def entry(self, index, *fixed):
        entry = super().entry(index, *fixed)
        self.model.end_entry()
        return entry

    def draw(self):
        rng = self.rng
        names = rng.sample(self.names, rng.choice((1, 1, 2)))
        claims = tuple((name, *rng.choice(self.mix)) for name in names)
        metadata = rng.choice((None, {"a": "1", "b": "é"}))
        terms = (rng.choice("oö"), rng.choice((300, 9_000)), rng.choice((0, 0, 9_000)), metadata)
        return (Op.ACQUIRE_KEYED, rng.randbytes(16), claims, *terms)

    def keyed(self):
        self.asked.append(self.draw())
        return self.asked[-1]

    def keyed_again(self):
        """Repeat a key: as it was, with its metadata in another order, or for something else."""
        if not self.asked:
            return self.keyed()
        *before, metadata = self.rng.choice(self.asked[-self.rng.choice((2, 10, 100)) :])
        if self.rng.random() < 0.1:
            return (*before[:2], *self.draw()[2:])
        return (*before, metadata and dict(self.rng.sample(list(metadata.items()), 2)))

    def cancel_key(self):
        _, *fields = self.rng.choice((self.keyed, self.keyed_again, self.keyed_again))()
        return (Op.CANCEL_KEYED, *fields)

    def open_for_key(self):
        """Do what a gateway does before version 12, for a new key or a known one."""
        _, nonce, *_ = self.rng.choice((self.keyed, self.keyed_again))()
        return (Op.OPEN_SESSION, nonce, limits.KEYED_TTL_MS)

    def expire_session(self):
        session_id, session = self.rng.choice(list(self.state.sessions.items()))
        return (Op.EXPIRE_SESSION, session_id, session.rev - self.rng.choice((0, 0, 1)))

    def limit_counts(self):
        name = self.rng.choice(("sessions_max", "waiters_per_resource_max"))
        return (
            Op.SET_SETTINGS,
            {name: self.rng.choice((4 if name == "sessions_max" else 1, 1_000, 1_000))},
        )

    def recover(self):
        return (Op.NEW_LIFE, 0, self.stamp_us + 2_000_000)


@contextmanager
def bounded_log(seed, length):
    """Yield a log, with pages so small that a few keys fill one."""
    bounds = {"PAGE_KEYS_MAX": (1, 3, 256)[seed % 3], "FORGOTTEN_PAGES_MAX": (2, 8)[seed % 2]}
    with (
        patch.multiple(keyed, **bounds),
        patch.object(limits, "STEPS_PER_COMMAND_MAX", (1, 500)[seed % 4 > 0]),
    ):
        author = KeyedAuthor(random.Random(seed))
        log = [author.entry(1, (Op.GENESIS, FIRST_TOKEN, 5_000), (Op.SET_VERSION, max(VERSIONS)))]
        yield log + [author.entry(index) for index in range(2, length + 1)]


@pytest.mark.parametrize("seed", SEEDS)
def test_keyed_answers_and_sizes_follow_the_model(seed):
    """Also on a table that was cloned, or loaded from a snapshot."""
    with bounded_log(seed, 200) as log:
        rng, table, checks = random.Random(seed), LockTable(), ModelChecks()
        for entry in log:
            checks.applied(table, entry[3], apply(table, entry))
            assert not any(nonce in table.sessions.by_nonce for nonce in checks.model.state.keyed)
            if rng.random() < 0.01:
                table = table.clone()
            if rng.random() < 0.02:
                table = load(list(iter(table.begin_snapshot().next_chunk, None)))
                compare_reads(table, checks.model, 100)
                assert reader.measure(table) == checks.model.size


@pytest.mark.parametrize("seed", SEEDS)
def test_snapshots_and_reloads_of_keyed_outcomes_change_no_result(seed):
    with bounded_log(seed, 200) as log:
        check_snapshots_and_reloads(log, random.Random(seed))


def test_the_keyed_logs_reach_every_outcome():
    """Otherwise the tests above could pass for want of cases."""
    outcomes, forgotten = set(), 0
    for seed in SEEDS:
        table = LockTable()
        with bounded_log(seed, 200) as log:
            for entry in log:
                for group, answers in zip(entry[3], apply(table, entry).answers, strict=True):
                    pairs = zip(group[2:], answers, strict=True)
                    outcomes |= {(request.code, outcome(answer)) for request, answer in pairs}
        forgotten += table.keyed.first

    assert {found for code, found in outcomes if code == Op.ACQUIRE_KEYED} >= {
        "OK", "OK again", "OFFERED again", "QUEUED", "HELD", "NOT_HELD", "TIMEOUT", "CANCELLED",
        "FORBIDDEN", "BAD_REQUEST", "waiters", "sessions", "table_size", "restore",
    }  # fmt: skip
    assert {found for code, found in outcomes if code == Op.CANCEL_KEYED} == {
        "CANCELLED", "FORBIDDEN", "BAD_REQUEST", "table_size",
    }  # fmt: skip
    assert (Op.OPEN_SESSION, "version") in outcomes
    assert forgotten > 100


def outcome(answer):
    name = Status(answer.status).name + (" again" if getattr(answer, "repeated", False) else "")
    return getattr(answer, "quota", None) or getattr(answer, "reason", name)
