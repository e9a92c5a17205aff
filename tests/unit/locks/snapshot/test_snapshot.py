"""Snapshots: the state at one index whatever goes on meanwhile, and a loader that takes nothing else."""

from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.locks import SETTINGS_SINCE, LockTable, UnknownVersion, open_sweeps
from raftlock.locks.snapshot import writer as snapshot
from raftlock.locks.snapshot.chunks import (
    CHANGED,
    END,
    HEAD,
    INCREMENT,
    LOCKS,
    NO_SESSION,
    ORDER,
    PACKED,
    QUEUE,
    SESSION,
    STEP_WORK,
)
from raftlock.locks.store.grants import number_of
from raftlock.locks.versions import INCREMENTS_SINCE
from raftlock_wire.codec import pack, unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.invariant import InvariantViolation
from raftlock_wire.messages import Op
from tests.model import logs
from tests.model.logs import apply, fresh, random_log
from tests.properties import examples
from tests.unit.locks.kit import Log, list_page

VERSIONS = st.sampled_from(sorted(LockTable().versions))
"""Each has a snapshot format of its own."""
NEIGHBOURS = ("n8", "n982", "n1150")
"""Names that lie in one bucket, which is one chunk."""


def load(chunks: list[bytes]) -> LockTable:
    """Return the table of a snapshot's chunks."""
    loader = LockTable.loader()
    for chunk in chunks:
        loader.feed(chunk)
    return loader.finish()


def chunks_of(table: LockTable) -> list[bytes]:
    """Return a whole snapshot."""
    stream = table.begin_snapshot()
    chunks = []
    while (chunk := stream.next_chunk()) is not None:
        chunks.append(chunk)
    return chunks


def content_of(chunks: list[bytes]) -> list[Any]:
    """Return what chunks hold, but for the order of the locks within one: that is no part of the state."""
    found: list[Any] = []
    for chunk in chunks:
        kind, *fields = unpack(chunk, array_count_max=1 << 24)
        if kind == PACKED:
            found.append(sorted(zip(*fields, strict=True)))
        else:
            found.append(sorted(*fields) if kind == LOCKS else chunk)
    return found


def full_table(version: int = INCREMENTS_SINCE) -> LockTable:
    """Return a table that holds at least one of everything a snapshot can hold."""
    log = Log(logged_renewal_ttl_ms=5_000, version=version)
    first, second, third, dead = (log.open() for _ in range(4))
    log.acquire(first, "own", metadata={"k": "v"})
    log.acquire(first, "logged", slot=1, ttl_ms=9_000)
    log.acquire(first, "tied", slot=2, ttl_ms=0)
    log.acquire(first, "cut", slot=3, ttl_ms=0)
    log.force("cut", log.token("cut"), now=False)
    log.queue(second, "own")
    log.queue(second, "offered", slot=1)
    log.acquire(second, "tied", slot=2)
    log.cancel(second, slot=3)
    log.acquire(third, "offered")
    log.queue(second, "offered", slot=4)
    log.linger()
    log.release("offered", log.token("offered"))
    log.queue(third, "offered", slot=5)
    log.do(Op.WAIT_TIMEOUT, third, 5, 1)
    log.acquire(dead, "left", ttl_ms=0)
    log.queue(dead, "tied", slot=1)
    log.close(dead)
    log.do(Op.SET_SETTINGS, {"sessions_max": 77})
    log.table.queues.pending_handoff["tied"] = None
    return log.table


@settings(max_examples=examples(60))
@given(
    seed=st.integers(0, 10_000),
    begun=st.integers(1, 80),
    slices=st.lists(st.integers(0, 6), min_size=1, max_size=40),
    version=VERSIONS,
    names=st.sampled_from([logs.NAMES, NEIGHBOURS]),
)
def test_snapshot_is_consistent_under_any_interleaving_with_commands(
    seed: int, begun: int, slices: list[int], version: int, names: tuple[str, ...]
) -> None:
    """Between two entries any number of chunks is taken: together they are those of the state where it was begun."""
    with patch.object(logs, "NAMES", names):
        log = random_log(seed, begun + len(slices))
    table = fresh(log[:begun])
    table.set_version(version)
    expected = table.digest()
    at_once = content_of(chunks_of(table.clone()))
    stream = table.begin_snapshot()
    chunks: list[bytes] = []
    for entry, count in zip(log[begun:], slices, strict=False):
        for _ in range(count):
            if (chunk := stream.next_chunk()) is not None:
                chunks.append(chunk)
        apply(table, entry)
    while (chunk := stream.next_chunk()) is not None:
        chunks.append(chunk)
    loaded = load(chunks)

    assert (loaded.applied_index, loaded.digest(), content_of(chunks)) == (begun, expected, at_once)


@settings(max_examples=examples(30))
@given(seed=st.integers(0, 10_000), length=st.integers(2, 120), version=VERSIONS)
def test_loaded_table_behaves_like_the_original(seed: int, length: int, version: int) -> None:
    """Counters and indexes are rebuilt: the rest of the log gives the same answers, effects and lists."""
    log = random_log(seed, length + 60)
    table = fresh(log[:length])
    table.set_version(version)
    loaded = load(chunks_of(table))
    differ: list[Any] = []
    for entry in log[length:]:
        one, other = apply(table, entry), apply(loaded, entry)
        differ += [n for n in type(one).__slots__ if getattr(one, n) != getattr(other, n)]
    counts = [
        (t.lock_count, t.waiter_count, t.session_count, t.grants.logged_count, open_sweeps(t))
        for t in (table, loaded)
    ]

    assert (differ, counts[0], list_page(table, 0, "", "", 99)) == (
        [],
        counts[1],
        list_page(loaded, 0, "", "", 99),
    )


@pytest.mark.parametrize(("version", "grants"), [(1, LOCKS), (INCREMENTS_SINCE, PACKED)])
def test_a_snapshot_holds_one_of_everything(version: int, grants: int) -> None:
    """Locks of each kind, queues, sessions with all outcomes, order and settings survive it."""
    table = full_table(version)
    chunks = chunks_of(table)

    loaded = load(chunks)

    kinds = {unpack(chunk, array_count_max=1 << 24)[0] for chunk in chunks}
    assert (loaded.digest(), kinds, loaded.settings, loaded.needs_clock) == (
        table.digest(),
        {HEAD, grants, QUEUE, SESSION, ORDER, END},
        table.settings,
        True,
    )


def test_a_retry_after_a_restart_gets_the_same_grant() -> None:
    """The slot's outcome is in the snapshot (R2)."""
    log = Log()
    session = log.open()
    granted = log.acquire(session, "r")

    log.table = load(chunks_of(log.table))

    assert (log.acquire(session, "r"), log.effects) == (granted, {})


@pytest.mark.parametrize("version", sorted(LockTable().versions))
def test_locks_that_change_meanwhile_are_saved_as_they_were(version: int) -> None:
    """Released, renewed, waited for, granted again or new: none of it shows in the snapshot."""
    log = Log(version=version)
    session = log.open()
    for slot, name in enumerate(("released", "renewed", "waited for", "granted again")):
        log.acquire(session, name, slot=slot)
    expected = chunks_of(log.table)
    stream = log.table.begin_snapshot()

    for name in ("released", "granted again"):
        log.release(name, log.token(name))
    log.renew("renewed", log.token("renewed"))
    log.queue(session, "waited for", slot=4)
    log.acquire(session, "granted again", slot=5)
    log.acquire(log.open(), "new")

    assert list(iter(stream.next_chunk, None)) == expected


def test_one_snapshot_at_a_time() -> None:
    """A second one would not be told what changes."""
    table = fresh(random_log(1, 20))
    table.begin_snapshot()

    with pytest.raises(InvariantViolation, match="one snapshot at a time"):
        table.begin_snapshot()


def test_the_next_snapshot_may_begin_when_one_is_complete() -> None:
    """The end of the stream frees the table for it."""
    table = fresh(random_log(1, 20))

    assert chunks_of(table) == chunks_of(table)


def test_a_clone_has_no_snapshot_under_way() -> None:
    """A copy is of the state, not of what is being made of it; the original goes on with it."""
    table = fresh(random_log(1, 20))
    stream = table.begin_snapshot()

    copy = table.clone()

    assert (copy.stream, table.stream) == (None, stream)


@pytest.mark.parametrize(
    "chunk",
    [
        b"",
        b"\xc1",
        pack(5),
        pack(()),
        pack({"a": 1}),
        pack((99,)),
        pack(("x", 1)),
        pack((HEAD,)),
        pack((HEAD, 1, 2)),
        pack((LOCKS,)),
        pack((LOCKS, [(1, 2)])),
        pack((LOCKS, 7)),
        pack((QUEUE, "r")),
        pack((QUEUE, "r", [()])),
        pack((SESSION, 1)),
        pack((LOCKS, [{"a": 0}])),
        pack((PACKED, ["r"])),
        pack((PACKED, 7, 7)),
        pack((PACKED, [], [])),
        pack((PACKED, ["r"], [])),
        pack((PACKED, ["r"], ["s"])),
        pack((PACKED, [1], [b""])),
        pack((CHANGED, ["r"], [])),
        pack((CHANGED, ["r"], [None])),
        pack((NO_SESSION, "1")),
        pack((INCREMENT, 1)),
        pack((ORDER, [])),
        pack((END, 1)),
        pack((LOCKS, [])) + b"\x00",
    ],
)
def test_malformed_chunk_is_refused(chunk: bytes) -> None:
    """A malformed chunk, such as one with a map where a lock belongs, raises a typed error even with valid checksums."""
    loader = LockTable.loader()
    loader.feed(chunks_of(full_table())[0])

    with pytest.raises((BadFrame, InvariantViolation)):
        loader.feed(chunk)


def test_a_stored_grant_that_is_malformed_is_refused_when_the_size_is_measured() -> None:
    """A snapshot of version 6 does not state its size, so its grants are decoded at the end."""
    head, *rest = chunks_of(full_table())

    with pytest.raises(BadFrame, match="invalid snapshot record"):
        load([head, pack((PACKED, ["r"], [b"\x01"])), *rest])


def test_only_non_default_settings_are_stored() -> None:
    """A build from before `audit_full` can load the snapshot until somebody chooses it."""
    log = Log()
    log.table.set_version(SETTINGS_SINCE)
    before = chunks_of(log.table)
    log.do(Op.CHANGE_SETTING, "audit_full", "refuse_acquires", "because")
    after = chunks_of(log.table)

    assert [b"audit_full" in b"".join(chunks) for chunks in (before, after)] == [False, True]
    assert load(after).settings == log.table.settings


def test_a_snapshot_of_another_format_is_refused() -> None:
    """A node that does not know the format does not start on it."""
    head = unpack(chunks_of(full_table())[0])

    with pytest.raises(InvariantViolation, match="known format"):
        LockTable.loader().feed(pack((HEAD, 99, *head[2:])))


def test_a_later_builds_snapshot_is_refused_for_its_version() -> None:
    """Its format may be a later one too, and the error about the version says which build to start."""
    _, _, *rest = unpack(chunks_of(full_table())[0])
    rest[3] = max(LockTable().versions) + 1

    with pytest.raises(UnknownVersion, match="start a build that supports it"):
        LockTable.loader().feed(pack((HEAD, 99, *rest)))


@pytest.mark.parametrize(
    ("damage", "what"),
    [
        (lambda chunks: chunks[:-1], "is complete"),
        (lambda chunks: chunks[1:], "begins with its head"),
        (lambda chunks: [*chunks, chunks[-1]], "follows the end"),
        (lambda chunks: [*chunks, chunks[0]], "follows the end"),
        (lambda chunks: [chunks[0], *chunks], "begins with its head"),
        (lambda chunks: [], "is complete"),
    ],
)
def test_a_snapshot_is_taken_whole_or_not_at_all(damage: Any, what: str) -> None:
    """Parts that are missing, doubled or behind the end are refused."""
    chunks = chunks_of(full_table())

    with pytest.raises(InvariantViolation, match=what):
        load(damage(chunks))


def long_table() -> Log:
    """Return a table with a queue that takes several steps, a session with many slots, and many small ones."""
    log = Log()
    holder, *waiting = (log.open() for _ in range(2 * STEP_WORK))
    log.acquire(holder, "long")
    for session in waiting[: STEP_WORK + 9]:
        log.queue(session, "long")
    for slot in range(1, STEP_WORK + 9):
        log.acquire(holder, f"r{slot}", slot=slot)
    return log


def test_no_turn_does_more_of_a_snapshot_than_a_step() -> None:
    """Sessions are small: bytes alone let one turn encode thousands. A long queue is one chunk, and made in several turns."""
    log = long_table()
    encoded: list[int] = [0]
    stream = log.table.begin_snapshot()
    chunks = []
    while (chunk := stream.next_step()) is not None:
        if not chunk:
            encoded.append(0)
            continue
        chunks.append(chunk)
        encoded[-1] += unpack(chunk, array_count_max=1 << 24)[0] == SESSION

    assert (len(encoded) >= 6, max(encoded) <= STEP_WORK) == (True, True)
    assert load(chunks).digest() == log.table.digest()


def test_changes_between_the_steps_of_a_chunk_are_excluded() -> None:
    """A queue that takes several turns is that of the snapshot's index, and so is every session behind it."""
    log = long_table()
    expected = log.table.digest()
    stream = log.table.begin_snapshot()
    chunks = []
    slot = 0
    while (chunk := stream.next_step()) is not None:
        chunks += [chunk] if chunk else []
        slot += 1
        log.acquire(1, f"r{slot}", slot=slot % STEP_WORK, n=slot + 9)
        log.cancel(2 + slot % STEP_WORK)

    assert load(chunks).digest() == expected


def test_a_session_with_many_locks_is_made_in_several_turns_and_as_it_was(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It may hold a million of them: encoded at once, they held a node up for 750 ms."""
    monkeypatch.setattr("raftlock.locks.snapshot.chunks.STEP_WORK", 10)
    monkeypatch.setattr(snapshot, "_BUCKET_WORK", 0)
    log, count = Log(), 320
    session = log.open()
    for n in range(count):
        log.acquire(session, f"r{n}", n=n + 1, ttl_ms=0)
    other = log.table.clone()
    stream = log.table.begin_snapshot()
    chunks = []
    turns = 0
    while (chunk := stream.next_step()) is not None:
        if chunk:
            chunks.append(chunk)
            continue
        turns += 1
        log.release(f"r{count - turns}", log.token(f"r{count - turns}"))
        log.acquire(session, f"s{turns}", slot=turns, ttl_ms=0)

    assert (turns, content_of(chunks) == content_of(chunks_of(other))) == (3, True)


def test_a_snapshot_holds_the_same_whatever_changes_meanwhile() -> None:
    """Nodes that save the same index have the same in each chunk, however their turns fell."""
    log = long_table()
    other = log.table.clone()
    stream = log.table.begin_snapshot()
    chunks = []
    while (chunk := stream.next_chunk()) is not None:
        chunks.append(chunk)
        log.cancel(2 + len(chunks) % STEP_WORK)

    assert content_of(chunks) == content_of(chunks_of(other))


@given(st.permutations(NEIGHBOURS), VERSIONS)
def test_digest_is_independent_of_order_within_a_bucket(order: list[str], version: int) -> None:
    """A snapshot does, and so does the table that is loaded from it: nodes are compared all the same."""
    log = Log()
    session = log.open()
    for slot, name in enumerate(NEIGHBOURS):
        log.acquire(session, name, slot=slot)
    log.table.set_version(version)
    expected = log.table.digest()
    bucket = log.table.grants.buckets[number_of(order[0])]
    for name in order:
        bucket[name] = bucket.pop(name)

    assert (log.table.digest(), load(chunks_of(log.table)).digest()) == (expected, expected)


def test_snapshot_starts_without_scanning_every_queue() -> None:
    """A hundred thousand of them would take 60 ms on all nodes at the same moment."""
    log = long_table()

    class Queues(dict[str, Any]):
        def __iter__(self) -> Any:
            raise AssertionError("all queues are looked at")

    log.table.queues.by_resource = Queues(log.table.queues.by_resource)

    assert log.table.begin_snapshot().next_chunk() is not None
