"""Turns the audit log's entries into rows with named columns.

An entry holds commands and their results as they were logged. Names exist only on the reading side.
Whatever concerns several resources has one row for each, which does not name the others.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

from raftlock.audit.query import key_rows
from raftlock.audit.segments.format import Record
from raftlock.audit.segments.results import decode_results
from raftlock.locks import VERSIONS, operations
from raftlock_wire import requests as r
from raftlock_wire.cycles import in_words
from raftlock_wire.effects import Effect
from raftlock_wire.entry import EntryKind
from raftlock_wire.errors import BadFrame
from raftlock_wire.membership import decode_membership
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Row = dict[str, Any]
type Wanted = Callable[[str], bool]
"""Says whether the rows of a resource are needed."""
type _Fields = Sequence[Any]

_TIMERS = (
    r.ExpireLock,
    r.ExpireSession,
    r.WaitTimeout,
    r.SweepSession,
    r.SweepResource,
    r.EndDeadlock,
)
"""Commands that are shown by their effects alone. One that had none is normally not shown."""
_ACQUIRES = (r.Acquire, r.AcquireClaims, r.AcquireKeyed)
_ONE_ROW = frozenset({r.Acquire, r.Release})
"""The common commands. Without effects, each has one row, about the resource that it names."""

_REASONS: dict[type[r.Request], str] = {
    r.ExpireLock: "its time passed without a renewal",
    r.ExpireSession: "its session was not kept alive",
    r.SweepSession: "its session ended",
    r.SweepResource: "its session ended",
    r.Acquire: "its session ended",
    r.AcquireClaims: "its session ended",
    r.AcquireKeyed: "its session ended",
    r.WaitTimeout: "its wait was over",
    r.EndDeadlock: "it was in a deadlock",
    r.Cancel: "it was cancelled",
    r.CancelKeyed: "it was cancelled",
    r.CloseSession: "its client closed it",
}
"""Why a command ended a grant, a wait or a session."""

_SHOWN_AS = {
    Op.LOGGED_RENEW: Op.RENEW,
    Op.ACQUIRE_CLAIMS: Op.ACQUIRE,
    Op.ACQUIRE_KEYED: Op.ACQUIRE,
    Op.CANCEL_KEYED: Op.CANCEL,
    Op.SHARD_GENESIS: Op.GENESIS,
}
_NAMES = {int(op): _SHOWN_AS.get(op, op).name.lower() for op in Op}
_STATUSES = {int(status): status.name for status in Status}
_SHOWN = {
    kind: (_NAMES[kind.code], op.audit.split())
    for kind, op in operations.OPERATIONS.items()
    if op.handler
}
"""The operation and the columns of each logged command."""
_DERIVED = frozenset(
    {r.ChangeMetadata, r.ForceRelease, r.Recover, r.ChangeSetting, r.ShortenRecoveryWait}
    | {r.ShardGenesis, r.SetShards, r.ReplaceShard}
)
_OK = int(Status.OK)
_EFFECTS = ("session_end", "expire", "end", "grant", "offer", "timeout", "wait_end", "deadlock")
_WITH_PROBLEM = frozenset(
    {Status.FORBIDDEN, Status.BAD_REQUEST, Status.QUOTA_EXCEEDED, Status.OVERLOADED, Status.REFUSED}
)

TIMERS = tuple(sorted(_NAMES[kind.code] for kind in _TIMERS))
"""Operations that are shown only with `everything`, and are not shipped."""
OPERATIONS = tuple(
    sorted(
        {_NAMES[kind.code] for kind in _SHOWN if kind not in (*_TIMERS, r.MemberChange)}
        | {_NAMES[kind.code] for kind in r.MemberRequest.__subclasses__()}
        | {*_EFFECTS, *key_rows.OPERATIONS.values(), "membership", "members"}
    )
)
"""Every other operation that a row may have."""


_decode_groups = VERSIONS[max(VERSIONS)].decode
"""The latest version of the state machine has the commands of all earlier ones."""
_MALFORMED = (
    ArithmeticError, AttributeError, LookupError, OSError, RecursionError, TypeError, ValueError,
)  # fmt: skip


def iso(wall_us: int) -> str:
    """Return a time in UTC, to the microsecond."""
    return f"{_iso_second(wall_us // 1_000_000)}.{wall_us % 1_000_000:06d}Z"


@lru_cache(maxsize=1)
def _iso_second(wall_s: int) -> str:
    return f"{datetime.fromtimestamp(wall_s, UTC):%Y-%m-%dT%H:%M:%S}"


def rows_of(
    record: Record, *, everything: bool = False, wanted: Wanted | None = None
) -> Iterator[Row]:
    """Yield the rows of an entry, in the order of events. Raise BadFrame if it is malformed.

    No field is None. `everything` adds the leader's timers that had no effect, which shifts the
    `position` of later rows. Rows that are not `wanted` may be left out, which shifts nothing.
    """
    entry = record.entry
    try:
        if entry.kind is EntryKind.BATCH:
            yield from _Batch(entry.index, iso(entry.wall_us), everything).rows(record, wanted)
        elif entry.kind is EntryKind.MEMBERSHIP:
            members = [
                {"id": m.node_id, "peer": m.peer_address, "learner": m.learner}
                for m in decode_membership(entry.data).members
            ]
            place: Row = {"index": entry.index, "position": 0, "time": iso(entry.wall_us)}
            yield place | {"operation": "membership", "status": "OK", "members": members}
    except _MALFORMED as error:
        raise BadFrame(f"entry {entry.index} is malformed: {error}") from error


class _Batch:
    """The state of reading one entry. `_ROWS` says which method makes the rows of a command."""

    def __init__(self, index: int, time: str, everything: bool) -> None:
        self._index, self._time, self._everything = index, time, everything
        self._principal = self._address = ""
        """The sender of the present command."""
        self._owners: deque[str] | None = None
        self._current: set[int] = set()
        """The tokens whose rev this entry has set so far."""
        self._renewals: dict[int, int] = {}
        """The counts of unlogged renewals that no row has shown yet, by token."""

    def rows(self, record: Record, wanted: Wanted | None) -> Iterator[Row]:
        """Yield the entry's rows."""
        groups = _decode_groups(record.entry.data)
        answers, effects, owners = decode_results(record.results, groups, self._index)
        self._owners = deque(owners) if owners else None
        caused: dict[tuple[int, int], list[_Fields]] = {}
        for code, group, at, *fields in effects:
            caused.setdefault((group, at), []).append((code, *fields))
        position, renewals = 0, self._renewals
        for number, group in enumerate(groups):
            self._principal, self._address, *requests = group
            given = answers[number]
            if len(given) != len(requests):
                raise ValueError(f"{len(given)} answers for {len(requests)} requests")
            for at, request in enumerate(requests):
                its_effects = caused.get((number, at), ()) if caused else ()
                kind = type(request)
                if (
                    wanted
                    and kind in _ONE_ROW
                    and not (its_effects or renewals or wanted(request.resource))
                ):
                    position += 1
                    if kind is r.Release and self._owners and given[at][1] == _OK:
                        self._owners.popleft()
                    continue
                rows = _ROWS[kind](self, request, given[at], its_effects)
                if renewals and isinstance(request, r.LeaseRequest) and request.token in renewals:
                    _add_renewals(rows, request.token, renewals)
                for row in rows:
                    row["position"] = position
                    position += 1
                    yield row
        for token, count in renewals.items():
            # Their expiry found nothing to end, because the lease was renewed meanwhile.
            row = {"operation": "renewals", "status": "OK", "token": token, "renewals": count}
            yield self._with_location(row) | {"position": position}
            position += 1

    def acquire(
        self, request: r.AnyAcquire, answer: _Fields, effects: Sequence[_Fields]
    ) -> list[Row]:
        """Return the rows of an acquire."""
        status = answer[1]
        row = {
            "index": self._index,
            "position": 0,
            "time": self._time,
            "operation": "acquire",
            "status": _STATUSES[status],
            "resource": request.resource,
            "owner": request.owner,
            "session": request.session,
            "slot": request.slot,
            "n": request.n,
            "ttl_ms": request.ttl_ms,
            "wait_ms": request.wait_ms,
        }
        if not request.ttl_ms:
            del row["ttl_ms"]
        if request.metadata:
            row["metadata"] = request.metadata
        if status == _OK:
            token, rev = answer[4:6]
            row["token"] = token
            # A retry gets the outcome of the first attempt, not a second grant (R2).
            if rev != self._index or token in self._current:
                row["repeated"] = True
            self._current.add(token)
        else:
            row |= _not_granted(status, answer[3:])
        row["principal"] = self._principal
        row["address"] = self._address
        rows = [row]
        if type(request) is not r.Acquire:
            rows = _for_each_name(row, [(c.resource, c.weight, c.limit) for c in request.claims])
        # An acquire first clears away dead holders and its slot's earlier wait.
        return self._effect_rows(request, effects) + rows if effects else rows

    def lease_request(
        self, request: r.LeaseRequest, answer: _Fields, effects: Sequence[_Fields]
    ) -> list[Row]:
        """Return the rows of a command that names a grant: one for each of the grant's names."""
        kind = type(request)
        if kind is r.LoggedRenew:
            answer = (0, answer[0], True, *answer[1:])
        row = self._command(request, answer)
        row["principal"] = self._principal
        row["address"] = self._address
        if answer[1] == _OK:
            if self._owners is not None:
                row["owner"] = self._owners.popleft()
            if kind is r.BeginRun:
                due, start_us = answer[3:]
                row |= {"period": iso(start_us), "skipped": not due}
            if kind is r.LoggedRenew or kind is r.ChangeTtl:
                self._current.add(request.token)
        if not request.resource:
            # The lease is one of the key space.
            row = {name: row[name] for name in row if name not in ("resource", "owner")}
        if not effects:
            return [row]
        claims = [claim for code, *rest in effects if code == Effect.CLAIMS for claim in rest[0]]
        return _for_each_name(row, claims) + self._effect_rows(request, effects)

    def key_request(
        self, request: r.KeyRequest, answer: _Fields, effects: Sequence[_Fields]
    ) -> list[Row]:
        """Return the rows of a command of the key space. A write is shown by its changes, if any."""
        sender = {"principal": self._principal, "address": self._address}
        rows = self._effect_rows(request, effects)
        if rows and isinstance(request, r.WriteKeys):
            return [row | sender for row in rows]
        _, status, _, *fields = answer
        row = {"operation": _NAMES[request.code], "status": _STATUSES[status]}
        row |= key_rows.command_columns(request, status, fields)
        return [self._with_location(row | sender), *rows]

    def timer(self, request: r.Request, answer: _Fields, effects: Sequence[_Fields]) -> list[Row]:
        """Return the rows of one of `_TIMERS`."""
        rows = self._effect_rows(request, effects)
        return [self._command(request, answer)] if self._everything and not rows else rows

    def other(self, request: r.Request, answer: _Fields, effects: Sequence[_Fields]) -> list[Row]:
        """Return the rows of a command that needs only its line in the table of operations."""
        row = self._command(request, answer)
        row |= {"principal": self._principal, "address": self._address}
        return [row, *self._effect_rows(request, effects)]

    def refusals(self, request: r.Refusals, *_: _Fields) -> list[Row]:
        """Return a row for each count."""
        return list(map(self._with_location, _refusals(request)))

    def member_change(self, request: r.MemberChange, *_: _Fields) -> list[Row]:
        """Return the row of the request that this command reports."""
        return [self._with_location(_member_change(request))]

    def renewal_counts(self, request: r.RenewalCounts, *_: _Fields) -> list[Row]:
        """Keep the counts for the rows of later commands."""
        self._renewals.update(request.counts)
        return []

    def _command(self, request: r.Request, answer: _Fields) -> Row:
        """Return what a command asked for, by the table of operations, and how it was answered."""
        kind, status = type(request), answer[1]
        operation, columns = _SHOWN[kind]
        row = {
            "index": self._index,
            "position": 0,
            "time": self._time,
            "operation": operation,
            "status": _STATUSES[status],
        }
        if kind is r.OpenSession and status == _OK:
            row["session"] = answer[3]
        for name in columns:
            row[name] = getattr(request, name)
        if kind in _DERIVED:
            _add_derived(row, request)
        if status != _OK:
            row |= _refused(status, answer[3:])
        return row

    def _effect_rows(self, request: r.Request, effects: Sequence[_Fields]) -> list[Row]:
        self._current.update(one[2] for one in effects if one[0] == Effect.GRANTED)
        return [
            self._with_location(_effect(request, *one))
            for one in effects
            if one[0] != Effect.CLAIMS
        ]

    def _with_location(self, row: Row) -> Row:
        return {"index": self._index, "position": 0, "time": self._time, **row}


def _method_for(kind: type[r.Request]) -> Callable[..., list[Row]]:
    methods: dict[Any, Callable[..., list[Row]]] = {
        _TIMERS: _Batch.timer,
        _ACQUIRES: _Batch.acquire,
        r.LeaseRequest: _Batch.lease_request,
        r.KeyRequest: _Batch.key_request,
        r.Refusals: _Batch.refusals,
        r.MemberChange: _Batch.member_change,
        r.RenewalCounts: _Batch.renewal_counts,
        r.Request: _Batch.other,
    }
    return next(method for kinds, method in methods.items() if issubclass(kind, kinds))


_ROWS = {kind: _method_for(kind) for kind in _SHOWN}


def _for_each_name(row: Row, claims: Sequence[_Fields]) -> list[Row]:
    """Return a command's row once for each claim, given as (resource, weight, limit)."""
    if not claims:
        return [row]
    if len(claims) > 1:
        row["names"] = len(claims)
    # A refusal is about one of the names, and says nothing of who holds the others.
    blocker: Row = {
        column: row.pop(column) for column in ("held_by", "held_by_token") if column in row
    }
    return [
        {
            **row,
            "resource": resource,
            **claim_columns(*terms),
            **(blocker if resource == row["resource"] else {}),
        }
        for resource, *terms in claims
    ]


def claim_columns(weight: int = 1, limit: int = 1) -> Row:
    """Return the columns of a claim. An exclusive one has none."""
    if limit == 1:
        return {}
    return {"weight": weight, "limit": limit} if limit else {"shared": True}


def _add_renewals(rows: list[Row], token: int, renewals: dict[int, int]) -> None:
    """Move the count of a lease's unlogged renewals to the first row about each of its names."""
    firsts = {row.get("resource"): row for row in reversed(rows) if row.get("token") == token}
    for row in firsts.values():
        row["renewals"] = renewals[token]
    if firsts:
        del renewals[token]


def _add_derived(row: Row, request: r.Request) -> None:
    """Add the columns of one of `_DERIVED` that are not simply its fields."""
    match request:
        case r.ChangeMetadata():
            row["metadata"] = request.metadata or {}
        case r.ForceRelease():
            row["when"] = "now" if request.now else "at_expiry"
        case r.Recover(refuse_until_us=0):
            row["reason"] = "old leases need not be over (--accept-overlap)"
        case r.ChangeSetting():
            row |= {"settings": {request.setting: request.value}, "reason": row.pop("reason")}
        case r.ShortenRecoveryWait():
            row |= {"wait_ms": request.remaining_ms, "reason": row.pop("reason")}
        case r.ShardGenesis():
            row["settings"] = {"shard": request.shard, "shard_count": request.count}
        case r.SetShards():
            clusters = ",".join(shard.cluster_id for shard in request.shards)
            row["settings"] = {"set_id": request.set_id, "clusters": clusters}
        case r.ReplaceShard():
            ids = {"old_cluster_id": request.old_cluster_id, "cluster_id": request.new_cluster_id}
            row |= {"settings": {"shard": request.shard, **ids}, "reason": row.pop("reason")}


def _refused(status: int, fields: _Fields) -> Row:
    """Return the columns of an answer other than OK."""
    if status in _WITH_PROBLEM:
        return {"problem": ": ".join(map(str, fields))}
    return _held_by_token(fields[0]) if status == Status.NOT_HELD else {}


def _not_granted(status: int, fields: _Fields) -> Row:
    """Return the columns of an acquire's answer other than OK, whose first field is a count."""
    match status:
        case Status.HELD:
            _, owner, token, _, *resource = fields
            blocker = {"resource": resource[0]} if resource else {}
            return {"held_by": owner, **_held_by_token(token), **blocker}
        case Status.QUEUED:
            _, place, *session = fields
            return {"place": place, "session": session[0]} if session else {"place": place}
        case Status.OFFERED | Status.ENDING:
            _, token, *_ = fields
            return {"token": token}
        case Status.NOT_HELD:
            return _held_by_token(fields[1])
    return _refused(status, fields)


def _held_by_token(token: int) -> Row:
    return {"held_by_token": token} if token else {}


def _refusals(request: r.Refusals) -> Iterator[Row]:
    for status, reason, principal, address, count in request.counts:
        row: Row = {"operation": "refusals", "status": Status(status).name, "reason": reason}
        row |= {"principal": principal, "address": address}
        yield {**row, "count": count, "since": iso(request.since_us), "node": request.node}


def _member_change(change: r.MemberChange) -> Row:
    row: Row = {"operation": _NAMES[change.asked], "status": _STATUSES[change.status]}
    row |= {"node": change.node_id, "principal": change.principal, "address": change.address}
    optional = {"problem": change.why, "reason": change.reason}
    return row | {column: text for column, text in optional.items() if text}


def _effect(request: r.Request, code: int, *fields: Any) -> Row:
    """Return the row of something that a command caused."""
    if code in key_rows.OPERATIONS:
        return key_rows.effect_row(request, code, *fields)
    if isinstance(request, r.ForceRelease):
        reason = f"forced: {request.reason}"
    else:
        reason = _REASONS.get(type(request), "")
    if code in (Effect.GRANTED, Effect.OFFERED):
        operation = "grant" if code == Effect.GRANTED else "offer"
        return _row(operation, "resource token owner session slot n", fields)
    if code == Effect.DEADLOCK:
        *waiter, cycle = fields
        return _row("deadlock", "resource owner session slot n", waiter) | {
            "cycle": in_words(cycle)
        }
    if code == Effect.SESSION_ENDED:
        row = _row("session_end", "session principal address", fields)
    elif code == Effect.ENDED:
        operation = "expire" if isinstance(request, r.ExpireLock) else "end"
        row = _row(operation, "resource token owner session", fields)
    else:
        row = _row("wait_end", "resource owner session slot n", fields)
        reason = _why_dequeued(request, row)
        if reason == _REASONS[r.WaitTimeout]:
            row["operation"] = "timeout"
    return row | {"reason": reason}


def _row(operation: str, columns: str, values: Sequence[Any]) -> Row:
    """Return the row of an effect. Values beyond the columns are those of a claim."""
    names = columns.split()
    named = dict(zip(names, values[: len(names)], strict=True))
    return {"operation": operation, "status": "OK", **named, **claim_columns(*values[len(names) :])}


def _why_dequeued(request: r.Request, row: Row) -> str:
    """Return why a wait ended: by a command of its slot, or else because its session had ended."""
    if isinstance(request, r.CancelKeyed) and (row["owner"], row["slot"]) == (request.owner, 0):
        # It does not state its session.
        return _REASONS[r.CancelKeyed]
    named = request.cycle[0] if isinstance(request, r.EndDeadlock) else request
    if not isinstance(named, (*_ACQUIRES, r.Cancel, r.WaitTimeout, r.Edge)):
        return "its session ended"
    if (named.session, named.slot) != (row["session"], row["slot"]):
        return "its session ended"
    is_replaced = isinstance(request, _ACQUIRES)
    return "a later acquire took its place" if is_replaced else _REASONS[type(request)]
