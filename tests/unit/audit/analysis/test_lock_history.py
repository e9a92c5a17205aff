"""The story of a lock agrees with a twin that only looks at the table after each command."""

import random
from dataclasses import dataclass, field
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from raftlock.audit import Recorded
from raftlock.audit.analysis.lock_history import Episode, Holding, LockHistory, Waiting
from raftlock.audit.analysis.report import Tally
from raftlock.audit.query.rows import iso, rows_of
from raftlock.audit.segments.format import decode_records, encode_record
from raftlock.audit.segments.results import encode_results
from raftlock.locks import Grant, LockTable
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, Term
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from tests.model.logs import NAMES, genesis, random_command

WHY = {
    Op.RELEASE: "released", Op.EXPIRE_LOCK: "expired", Op.FORCE_RELEASE: "forced", Op.CANCEL: "cancelled",
    Op.WAIT_TIMEOUT: "timed_out",
}  # fmt: skip


@dataclass
class Twin:
    """Knows no records: it compares the table before a command with the table after it."""

    name: str
    told: list[tuple[Any, ...]] = field(default_factory=list)
    grant: Grant | None = None
    offered: str | None = None
    since: str | None = None
    waiting: dict[tuple[int, int, int], str] = field(default_factory=dict)

    def look(self, table: LockTable, request: tuple[Any, ...], time: str) -> None:
        """See what a command changed."""
        grant = table.grants.get(self.name)
        waiting = {(w.session, w.slot, w.n) for w in table.queues.by_resource.get(self.name, ())}
        # An offer is to a waiter of before: whoever left the queue for it did not just stop waiting.
        to = (grant.session, grant.slot, grant.n) if grant is not None else None
        for key in [key for key in self.waiting if key not in waiting and key != to]:
            self.told.append((key, self.waiting.pop(key), time, self._why_waiter(request, key)))
        if self.grant is not None and (grant is None or grant.token != self.grant.token):
            if request[0] == Op.RELEASE:
                self.since = self.since or self.offered
            self.told.append((*self._holding(), time, self._why(request)))
            self.grant = None
        if grant is not None and self.grant is None:
            self.offered = time if grant.offer else None
            self.since = None if grant.offer else time
            if to is not None:
                self.waiting.pop(to, None)
        if grant is not None and self.since is None and not grant.offer:
            self.since = self.offered
        self.grant = grant
        for key in waiting - self.waiting.keys():
            self.waiting[key] = time

    def _holding(self) -> tuple[Any, ...]:
        assert self.grant is not None
        # What was cut out of its session runs out by itself; nobody asked for that ttl, and no record has it.
        ttl_ms = 0 if self.grant.detached else self.grant.ttl_ms
        return self.grant.token, self.grant.owner, ttl_ms, self.offered, self.since

    def _why(self, request: tuple[Any, ...]) -> str:
        if self.since is None and request[0] == Op.EXPIRE_LOCK:
            return "not_taken_up"
        return WHY.get(request[0], "session_ended")

    def _why_waiter(self, request: tuple[Any, ...], key: tuple[int, int, int]) -> str:
        if request[0] in (Op.ACQUIRE, Op.CANCEL, Op.WAIT_TIMEOUT) and request[2:4] == key[:2]:
            return WHY.get(request[0], "given_up")
        return "session_ended"

    def end(self) -> list[tuple[Any, ...]]:
        """Return everything, with what is not over."""
        if self.grant is not None:
            self.told.append((*self._holding(), None, ""))
        return self.told + [(key, since, None, "") for key, since in self.waiting.items()]


def told(episode: Episode) -> tuple[Any, ...]:
    """Return a chapter in the twin's words."""
    if isinstance(episode, Holding):
        c = episode
        assert c.accepted == (c.since is not None)
        return (c.token, c.owner, c.ttl_ms or 0, c.offered, c.since, c.until, c.end)
    w: Waiting = episode
    return ((w.session, w.slot, w.n), w.since, w.until, w.end)


def rows_through_the_recorder(entry: Entry, table: LockTable, groups: Any) -> list[dict[str, Any]]:
    """Apply, record, and read the record back."""
    applied = table.apply(entry.index, entry.stamp_us, entry.wall_us, groups)
    results = encode_results(applied)
    recorded = Recorded(entry, results, 1, table.version)
    [record] = decode_records(encode_record(recorded), file="x", offset=0)
    return list(rows_of(record))


@given(seed=st.integers(0, 1 << 32), length=st.integers(1, 150))
def test_history_matches_the_reference_model(seed: int, length: int) -> None:
    """The audit history of three locks matches a reference model: holders, times, TTLs, waiters, and why each ended.

    In particular each wait ends for the right reason, and a grant is listed after the release that allowed it.
    """
    rng, table = random.Random(seed), LockTable()
    twins = [Twin(name) for name in NAMES]
    rows: list[dict[str, Any]] = []
    sessions: list[int] = []
    numbers: dict[tuple[int, int], int] = {}
    for index in range(1, length + 1):
        if index == 1:
            groups = genesis(logged_renewal_ttl_ms=5_000)[3]
        else:
            groups = (("", "host", random_command(rng, table, sessions, numbers)),)
        wall_us = 1_795_600_000_000_000 + index * 1_000
        entry = Entry(
            Index(index), Term(1), EntryKind.BATCH, index * 1_000, wall_us, pack_own(groups)
        )
        new = rows_through_the_recorder(entry, table, groups)
        sessions += [
            row["session"] for row in new if row["operation"] == "open_session" and row["session"]
        ]
        rows += new
        for twin in twins:
            twin.look(table, groups[0][2].fields(), iso(wall_us))

    for twin in twins:
        story = LockHistory().episodes(row for row in rows if row.get("resource") == twin.name)
        assert sorted(map(told, story), key=repr) == sorted(twin.end(), key=repr)


def _row(operation: str, second: int, **fields: Any) -> dict[str, Any]:
    time = f"2026-11-25T10:00:{second:02d}.000000Z"
    return {"operation": operation, "status": "OK", "time": time, "resource": "r", **fields}


def test_partial_history_is_marked() -> None:
    """The end of a grant whose beginning is not there has no beginning, and keeps its owner."""
    expire = _row("expire", 1, token=7, owner="o", session=1, reason="its time passed")

    [episode] = LockHistory().episodes([expire])

    assert isinstance(episode, Holding)
    assert (episode.owner, episode.since, episode.until, episode.end) == (
        "o", None, expire["time"], "expired",
    )  # fmt: skip


def _refused(second: int, token: int, owner: str) -> dict[str, Any]:
    return _row("acquire", second, status="HELD", held_by=owner, held_by_token=token)


def test_refusal_names_the_holder() -> None:
    """Where the grant is older than the first record, and nothing ends it, it is told with those it kept out."""
    [episode] = LockHistory().episodes([_refused(1, 7, "ann"), _refused(2, 7, "ann")])

    assert episode == Holding(token=7, owner="ann", refused=2)


def test_a_late_retry_brings_no_holder_back() -> None:
    """It is told who held the lock when it came first: that hold is over, whether its end is there or not."""
    over = [_row("release", 1, token=7, owner="ann"), _refused(2, 7, "ann"), _refused(3, 6, "eve")]
    older = [_refused(1, 7, "ann"), _refused(2, 8, "bob"), _refused(3, 7, "ann")]

    told_of = [[(c.owner, c.end) for c in LockHistory().episodes(rows)] for rows in (over, older)]

    assert told_of == [[("ann", "released")], [("ann", "unknown"), ("bob", "")]]


def test_a_hole_in_the_records_loses_no_holder() -> None:
    """Where the end of one and the beginning of the next are missing, the first ended somehow, and the next is told."""
    rows = [
        _row("acquire", 1, token=7, owner="ann", session=1, slot=0, n=1),
        _row("release", 4, token=9, owner="bob"),
    ]
    tally = Tally()
    tally.add(rows)
    tally.finish()

    told_of = [(c.owner, c.end) for c in LockHistory().episodes(rows)]

    assert told_of == [("ann", "unknown"), ("bob", "released")]
    assert (tally.still_held, tally.holds) == (0, [])


def test_a_forced_end_says_who_when_and_why() -> None:
    """An administrator's `at_expiry`, and the expiry that follows it, are one chapter."""
    grant = {"token": 7, "owner": "o", "session": 1}
    rows = [
        _row("acquire", 1, **grant, slot=0, n=1, ttl_ms=9_000, address="a:1"),
        _row("force_release", 2, token=7, reason="drain", when="at_expiry", principal="root", address="b:2"),
        _row("expire", 3, **grant, reason="its time passed without a renewal"),
    ]  # fmt: skip

    [episode] = LockHistory().episodes(rows)

    assert isinstance(episode, Holding)
    assert episode.forced is not None
    assert (episode.end, episode.forced.by, episode.forced.reason, episode.forced.when) == (
        "expired", "root", "drain", "at_expiry",
    )  # fmt: skip


def test_overlapping_grant_reveals_missing_records() -> None:
    """A grant that begins while another is held: the end of that one is unknown, and it is not made up."""
    rows = [_row("acquire", s, token=s, owner="o", session=1, slot=0, n=s) for s in (1, 2)]

    assert [episode.end for episode in LockHistory().episodes(rows)] == ["unknown", ""]


def test_history_shows_renewal_counts() -> None:
    """Those of a hold's change and of its end add up; a count of another token is not this hold's."""
    base = {"resource": "r", "status": "OK", "time": "2026-11-25T09:46:40.000000Z", "token": 5}
    rows: list[dict[str, Any]] = [
        {**base, "operation": "acquire", "owner": "ann", "ttl_ms": 5_000},
        {**base, "operation": "change_ttl", "ttl_ms": 6_000, "renewals": 3},
        {**base, "operation": "release", "status": "NOT_HELD", "token": 4, "renewals": 9},
        {**base, "operation": "renew"},
        {**base, "operation": "release", "renewals": 2},
    ]

    [hold] = LockHistory().episodes(rows)

    assert isinstance(hold, Holding)
    assert hold.renewals == 6
