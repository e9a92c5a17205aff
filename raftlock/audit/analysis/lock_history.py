"""The history of one lock: who held it, who waited, and why each grant or wait ended.

Rows are consumed in log order, and each episode is yielded as soon as it ends, so only the current
holders and waiters are kept in memory. An episode that began before the first row has no start time.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from datetime import datetime

from raftlock.audit.query.rows import Row

RELEASED = "released"
EXPIRED = "expired"
FORCED = "forced"
CANCELLED = "cancelled"
SESSION_ENDED = "session_ended"
TIMED_OUT = "timed_out"
DEADLOCK = "deadlock"
GIVEN_UP = "given_up"
"""A later acquire took the waiter's slot."""
NOT_ACCEPTED = "not_taken_up"
"""The waiter did not accept the offer (by renewing it) in time."""
UNKNOWN = "unknown"
"""A later grant appeared without this one's end: records are missing, or the cluster was recovered.
"""
OPEN = ""
"""Still in progress at the last record."""

CHANGES_MAX = 20
"""The forcings, and the other changes, that a hold lists: the earliest ones and the latest."""

_ENDS = {
    "its session ended": SESSION_ENDED,
    "its client closed it": SESSION_ENDED,
    "it was cancelled": CANCELLED,
    "its wait was over": TIMED_OUT,
    "it was in a deadlock": DEADLOCK,
    "a later acquire took its place": GIVEN_UP,
}


@dataclass(slots=True, kw_only=True)
class Force:
    """An administrator's forced release of a grant."""

    time: str
    by: str
    address: str
    reason: str
    when: str


@dataclass(slots=True, kw_only=True)
class Change:
    """A new TTL or new metadata."""

    time: str
    ttl_ms: int | None = None
    metadata: dict[str, str] | None = None


@dataclass(slots=True, kw_only=True)
class Claimed:
    """What was claimed of this resource. Nothing is set for one exclusive lock."""

    shared: bool | None = None
    weight: int | None = None
    limit: int | None = None
    names: int | None = None
    """How many resources were claimed together, if several."""

    @property
    def is_exclusive(self) -> bool:
        return not (self.shared or self.limit)

    def read_claim(self, row: Row) -> None:
        """Take the claim from a row of this grant or wait."""
        self.shared, self.weight, self.limit = map(row.get, ("shared", "weight", "limit"))
        self.names = row.get("names") or self.names


@dataclass(slots=True, kw_only=True)
class Holding(Claimed):
    """One grant, from its beginning to its end."""

    token: int
    owner: str | None = None
    session: int | None = None
    principal: str | None = None
    address: str | None = None
    ttl_ms: int | None = None
    offered: str | None = None
    """When it was offered to a waiter."""
    since: str | None = None
    """When the hold began; None if before the first record, or for an unconfirmed offer."""
    accepted: bool = True
    """False for an offer that was neither renewed nor released. It may still have been in use."""
    until: str | None = None
    waited_ms: float | None = None
    """Its time in the queue; None if it did not wait, or was queued before the first record."""
    end: str = OPEN
    reason: str = ""
    ended_by: str | None = None
    """The address of the client that released or force-released it."""
    forcings: list[Force] = field(default_factory=list)
    changes: list[Change] = field(default_factory=list)
    omitted: int = 0
    """Forcings and changes beyond CHANGES_MAX."""
    renewals: int = 0
    """A lower bound: logged renewals, plus those that a leader counted and reported."""
    refused: int = 0
    """Acquires refused with HELD while this was the oldest grant."""
    metadata: dict[str, str] | None = None
    """What its metadata was last changed to, if it was changed."""
    period: str | None = None
    """The start of the period, if it was taken for a job that runs once in each."""
    skipped: bool | None = None
    exit_code: int | None = None
    """The job's, or the negated signal that ended it. None if it was not reported."""

    @property
    def forced(self) -> Force | None:
        """Return the forcing that ended the hold, or else the one that blocked its renewals."""
        ending = (force for force in self.forcings if force.when == "now")
        return next(ending, self.forcings[0] if self.forcings else None)

    def note[Event](self, events: list[Event], event: Event) -> None:
        """Append to `forcings` or `changes`."""
        if len(events) == CHANGES_MAX:
            events.pop()
            self.omitted += 1
        events.append(event)

    def accept(self) -> None:
        """Count an offer as a hold from its start, since older clients start work on it at once."""
        if not self.accepted:
            self.accepted, self.since = True, self.offered


@dataclass(slots=True, kw_only=True)
class Waiting(Claimed):
    """A wait that ended without a grant or an offer, or is still in progress."""

    owner: str | None
    session: int
    slot: int
    n: int
    since: str | None = None
    until: str | None = None
    end: str = OPEN
    reason: str = ""
    address: str | None = None
    ttl_ms: int | None = None
    """The requested TTL."""
    cycle: str | None = None
    """The deadlock that ended it, in words."""


type Episode = Holding | Waiting

_HOLDER_OPERATIONS = frozenset(
    {"renew", "change_ttl", "change_metadata", "force_release", "release", "expire", "end"}
    | {"begin_run", "finish_run"}
)


class LockHistory:
    """Turns the rows of one resource into episodes."""

    def __init__(self) -> None:
        self._held: dict[int, Holding] = {}
        """The open grants, by token."""
        self._exclusive = 0
        """The token of the last grant that is known to be exclusive."""
        self._newest = 0
        """The largest token so far."""
        self._waiting: dict[tuple[int, int, int], Waiting] = {}

    def episodes(self, rows: Iterable[Row]) -> Iterator[Episode]:
        """Yield each episode when it ends, and finally those still in progress."""
        for row in rows:
            if row["status"] == "OK" and row["operation"] in _HOLDER_OPERATIONS:
                if row["token"] not in self._held:
                    # It began before the first record, or its record is missing.
                    yield from self._begin(Holding(token=row["token"], owner=row.get("owner")), row)
                self._held[row["token"]].read_claim(row)
            if row.get("renewals") and row["token"] in self._held:
                self._held[row["token"]].renewals += row["renewals"]
            handler = _HANDLERS.get(row["operation"])
            if handler is not None:
                yield from handler(self, row)
        yield from self._held.values()
        yield from self._waiting.values()

    def _acquire(self, row: Row) -> Iterator[Episode]:
        status = row["status"]
        if status == "OK" and not row.get("repeated"):
            yield from self._grant(row, Holding(token=row["token"], since=row["time"]))
        elif status == "QUEUED":
            key = _key(row)
            if key not in self._waiting:
                self._waiting[key] = waiting = _waiting(row)
                waiting.since, waiting.address = row["time"], row.get("address")
                waiting.ttl_ms = row.get("ttl_ms")
                waiting.read_claim(row)
        elif status == "HELD":
            yield from self._refuse(row.get("held_by_token") or 0, row.get("held_by"))

    def _refuse(self, token: int, owner: str | None) -> Iterator[Episode]:
        if token > self._newest:
            # The holder's grant precedes the first record, or its record is missing.
            yield from self._begin(Holding(token=token, owner=owner), None)
        # A retried acquire repeats its original answer, which may name an earlier holder.
        if token in self._held:
            self._held[token].refused += 1

    def _served(self, row: Row) -> Iterator[Episode]:
        waited = self._waiting.pop(_key(row), None)
        if row["operation"] == "grant":
            grant = Holding(token=row["token"], since=row["time"])
        else:
            grant = Holding(token=row["token"], offered=row["time"], accepted=False)
        if waited is not None:
            grant.address, grant.ttl_ms = waited.address, waited.ttl_ms
            grant.names = waited.names
            if waited.since is not None:
                grant.waited_ms = milliseconds(waited.since, row["time"])
        yield from self._grant(row, grant)

    def _grant(self, row: Row, grant: Holding) -> Iterator[Episode]:
        grant.owner, grant.session = row.get("owner"), row.get("session")
        grant.principal = row.get("principal")
        grant.ttl_ms = grant.ttl_ms or row.get("ttl_ms")
        grant.address = grant.address or row.get("address")
        yield from self._begin(grant, row)

    def _begin(self, grant: Holding, row: Row | None) -> Iterator[Episode]:
        """Open a grant, whose claim a row may tell. Those that cannot be held beside it are over."""
        if row is not None:
            grant.read_claim(row)
        is_exclusive = row is not None and grant.is_exclusive
        if row is None:
            # A refusal names the oldest holder.
            ended = [token for token, one in self._held.items() if one.is_exclusive]
        else:
            ended = list(self._held) if is_exclusive else [self._exclusive]
        for token in ended:
            if displaced := self._held.pop(token, None):
                displaced.end = UNKNOWN
                yield displaced
        self._held[grant.token] = grant
        self._exclusive = grant.token if is_exclusive else 0
        self._newest = max(self._newest, grant.token)

    def _grant_of(self, row: Row) -> Holding:
        return self._held[row["token"]]

    def _renew(self, row: Row) -> Iterator[Episode]:
        if row["status"] == "OK":
            grant = self._grant_of(row)
            if grant.accepted:
                grant.renewals += 1
            grant.accept()
        yield from ()

    def _change_ttl(self, row: Row) -> Iterator[Episode]:
        if row["status"] == "OK":
            grant = self._grant_of(row)
            grant.ttl_ms = row.get("ttl_ms")
            grant.note(grant.changes, Change(time=row["time"], ttl_ms=grant.ttl_ms))
        yield from ()

    def _change_metadata(self, row: Row) -> Iterator[Episode]:
        if row["status"] == "OK":
            grant = self._grant_of(row)
            grant.metadata = row.get("metadata", {})
            grant.note(grant.changes, Change(time=row["time"], metadata=grant.metadata))
        yield from ()

    def _begin_run(self, row: Row) -> Iterator[Episode]:
        if row["status"] == "OK" and (grant := self._grant_of(row)).exit_code is None:
            grant.period, grant.skipped = row["period"], row["skipped"]
        yield from ()

    def _finish_run(self, row: Row) -> Iterator[Episode]:
        if row["status"] == "OK" and (grant := self._grant_of(row)).exit_code != 0:
            grant.exit_code = row["exit_code"]
        yield from ()

    def _force(self, row: Row) -> Iterator[Episode]:
        if row["status"] == "OK":
            force = Force(
                time=row["time"],
                by=row.get("principal") or "",
                address=row.get("address") or "",
                reason=row.get("reason") or "",
                when=row.get("when") or "",
            )
            grant = self._grant_of(row)
            grant.note(grant.forcings, force)
        yield from ()

    def _release(self, row: Row) -> Iterator[Episode]:
        if row["status"] == "OK":
            grant = self._grant_of(row)
            grant.ended_by = row.get("address")
            grant.accept()
            yield from self._finish(row, RELEASED)

    def _expire(self, row: Row) -> Iterator[Episode]:
        yield from self._finish(row, EXPIRED if self._grant_of(row).accepted else NOT_ACCEPTED)

    def _end(self, row: Row) -> Iterator[Episode]:
        reason = row.get("reason", "")
        forced = self._grant_of(row).forced
        if reason.startswith("forced: ") and forced is not None:
            self._grant_of(row).ended_by = forced.address
        yield from self._finish(row, _ENDS.get(reason, FORCED))

    def _finish(self, row: Row, end: str) -> Iterator[Episode]:
        grant = self._grant_of(row)
        grant.until, grant.end, grant.reason = row["time"], end, row.get("reason", "")
        grant.owner = grant.owner or row.get("owner")
        del self._held[grant.token]
        yield grant

    def _deadlock(self, row: Row) -> Iterator[Episode]:
        self._waiting.setdefault(_key(row), _waiting(row)).cycle = row.get("cycle")
        yield from ()

    def _wait_end(self, row: Row) -> Iterator[Episode]:
        waiting = self._waiting.pop(_key(row), None) or _waiting(row)
        waiting.until, waiting.reason = row["time"], row.get("reason", "")
        waiting.end = _ENDS.get(waiting.reason, UNKNOWN)
        yield waiting


_HANDLERS: dict[str, Callable[[LockHistory, Row], Iterator[Episode]]] = {
    "acquire": LockHistory._acquire,
    "grant": LockHistory._served,
    "offer": LockHistory._served,
    "renew": LockHistory._renew,
    "change_ttl": LockHistory._change_ttl,
    "change_metadata": LockHistory._change_metadata,
    "begin_run": LockHistory._begin_run,
    "finish_run": LockHistory._finish_run,
    "deadlock": LockHistory._deadlock,
    "force_release": LockHistory._force,
    "release": LockHistory._release,
    "expire": LockHistory._expire,
    "end": LockHistory._end,
    "timeout": LockHistory._wait_end,
    "wait_end": LockHistory._wait_end,
}


def milliseconds(since: str, until: str) -> float:
    """Return the milliseconds between two row timestamps."""
    delta = datetime.fromisoformat(until) - datetime.fromisoformat(since)
    return delta.total_seconds() * 1_000


def _key(row: Row) -> tuple[int, int, int]:
    return row["session"], row["slot"], row["n"]


def _waiting(row: Row) -> Waiting:
    return Waiting(owner=row.get("owner"), session=row["session"], slot=row["slot"], n=row["n"])
