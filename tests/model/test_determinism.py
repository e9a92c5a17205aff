"""Apply is a function of (state, entry): hash seeds, grouping, snapshots and copies change nothing."""

import os
import subprocess
import sys
from itertools import chain

import pytest

from raftlock.locks import VERSIONS, Applied, LockTable, open_sweeps
from raftlock_wire.own import pack_own
from raftlock_wire.requests import CloseSession
from tests.model.logs import apply, fresh, genesis, random_log

DIGEST = """
from tests.model.claim_logs import claim_log
from tests.model.logs import fresh, random_log
print(fresh(random_log(5, 400)).digest().hex(), fresh(claim_log(5, 200), version=1).digest().hex())
"""


def load(chunks: list[bytes]) -> LockTable:
    """Return the table of a snapshot's chunks."""
    loader = LockTable.loader()
    for chunk in chunks:
        loader.feed(chunk)
    return loader.finish()


def results(applied: Applied) -> dict[str, object]:
    """Return everything that an entry did."""
    return {name: getattr(applied, name) for name in Applied.__slots__}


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
def test_random_log_covers_every_command(seed: int) -> None:
    """Over a few hundred entries every kind of command takes effect."""
    table = fresh()
    statuses: set[tuple[int, int]] = set()
    events: set[int] = set()
    for entry in random_log(seed, 600):
        applied = apply(table, entry)
        for group, answers in zip(entry[3], applied.answers, strict=True):
            statuses |= {
                (r.code, a.status) for r, a in zip(group[2:], answers, strict=True) if r.code < 32
            }
        events |= {event.code for event in applied.events}

    assert (len(statuses) > 18, events) == (True, {1, 2, 3, 4})


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.slow
def test_snapshot_at_every_index_matches_the_state(seed: int) -> None:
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


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("version", sorted(VERSIONS))
@pytest.mark.parametrize("logged_ttl_ms", [0, 5_000])
def test_a_snapshot_in_progress_changes_no_result(
    seed: int, version: int, logged_ttl_ms: int
) -> None:
    """Nodes take snapshots at different times, so any difference would make them diverge."""
    log = [genesis(logged_renewal_ttl_ms=logged_ttl_ms), *random_log(seed, 300)[1:]]
    idle, saving = fresh(version=version), fresh(version=version)
    for entry in log:
        (saving.stream or saving.begin_snapshot()).next_chunk()

        assert results(apply(saving, entry)) == results(apply(idle, entry))

    assert saving.digest() == idle.digest()


@pytest.mark.parametrize("seed", range(4))
def test_grouping_changes_no_answer(seed: int) -> None:
    """Commands give the same answers, events and state in one group as in a group each."""
    together, apart = fresh(), fresh()
    for index, stamp_us, wall_us, groups in random_log(seed, 300):
        split = [(*group[:2], request) for group in groups for request in group[2:]]

        one = together.apply(index, stamp_us, wall_us, groups)
        other = apart.apply(index, stamp_us, wall_us, split)

        assert list(chain(*one.answers)) == list(chain(*other.answers))
        assert (one.events, one.ended, one.owners) == (other.events, other.ended, other.owners)

    assert together.digest() == apart.digest()


@pytest.mark.parametrize("version", sorted(VERSIONS))
def test_decoded_entry_applies_like_its_commands(version: int) -> None:
    """Encoding loses nothing, for any command of a random log."""
    direct, decoding = fresh(version=version), fresh(version=version)
    for index, stamp_us, wall_us, groups in random_log(2, 300):
        decoded = decoding.apply(index, stamp_us, wall_us, decoding.decode(pack_own(groups)))

        assert results(decoded) == results(direct.apply(index, stamp_us, wall_us, groups))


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


def test_counters_match_the_table_content() -> None:
    """The counters that are kept are what counting gives, at every index."""
    table = fresh()
    wrong = []
    for entry in random_log(3, 800):
        apply(table, entry)
        counted = (
            len(list(table.grants)),
            sum(1 for _ in table.iter_waiters()),
            sum(not session.ended for session in table.sessions),
            sum(map(table.grants.is_logged, table.grants)),
        )
        kept = (
            table.lock_count,
            table.waiter_count,
            table.session_count,
            table.grants.logged_count,
        )
        if counted != kept:
            wrong.append((entry[0], counted, kept))

    assert wrong == []


def test_sweeps_clean_up_after_ended_sessions() -> None:
    """When all sessions are closed and every open Sweep is applied, no lock in a session and no waiter is left."""
    log = random_log(11, 500)
    table = fresh(log)
    index = len(log)
    for session in list(table.sessions.by_nonce.values()):
        index += 1
        request = CloseSession(1, session)
        apply(table, (index, index * 1_000, table.wall_us, (("", "", request),)))
    while sweeps := open_sweeps(table):
        index += 1
        apply(table, (index, index * 1_000, table.wall_us, (("", "", *sweeps),)))
    in_session = [grant for grant in table.grants if not grant.ttl_ms]
    left = list(table.sessions)

    assert (in_session, table.waiter_count, left, table.sessions.ending) == ([], 0, [], {})
