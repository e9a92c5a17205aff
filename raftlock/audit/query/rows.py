"""Turns the audit log's entries into rows with named columns.

An entry holds commands and their results as they were logged. Names exist only on the reading side.
Whatever concerns several resources has one row for each, which does not name the others.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Any

from raftlock.audit.query import key_rows
from raftlock.audit.segments.format import Record, decode_groups
from raftlock.audit.segments.results import decode_results
from raftlock.locks import operations
from raftlock_wire import requests as r
from raftlock_wire.cycles import in_words
from raftlock_wire.effects import Effect
from raftlock_wire.entry import EntryKind
from raftlock_wire.errors import BadFrame
from raftlock_wire.membership import decode_membership
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Row = dict[str, Any]

_TIMERS = (
    r.ExpireLock,
    r.ExpireSession,
    r.WaitTimeout,
    r.SweepSession,
    r.SweepResource,
    r.EndDeadlock,
)
"""Commands that are shown by their effects alone. One that had none is normally not shown."""
_ACQUIRES = (r.Acquire, r.AcquireClaims)

_REASONS: dict[type[r.Request], str] = {
    r.ExpireLock: "its time passed without a renewal",
    r.ExpireSession: "its session was not kept alive",
    r.SweepSession: "its session ended",
    r.SweepResource: "its session ended",
    r.Acquire: "its session ended",
    r.AcquireClaims: "its session ended",
    r.WaitTimeout: "its wait was over",
    r.EndDeadlock: "it was in a deadlock",
    r.Cancel: "it was cancelled",
    r.CloseSession: "its client closed it",
}
"""Why a command ended a grant, a wait or a session."""

_SHOWN_AS = {Op.LOGGED_RENEW: Op.RENEW, Op.ACQUIRE_CLAIMS: Op.ACQUIRE}
_NAMES = {int(op): _SHOWN_AS.get(op, op).name.lower() for op in Op}
_STATUSES = {int(status): status.name for status in Status}
_COLUMNS = {kind: op.audit.split() for kind, op in operations.OPERATIONS.items() if op.handler}
_EFFECTS = ("session_end", "expire", "end", "offer", "timeout", "wait_end", "deadlock")
_WITH_PROBLEM = frozenset(
    {Status.FORBIDDEN, Status.BAD_REQUEST, Status.QUOTA_EXCEEDED, Status.OVERLOADED}
)

TIMERS = tuple(sorted(_NAMES[kind.code] for kind in _TIMERS))
"""Operations that are shown only with `everything`, and are not shipped."""
OPERATIONS = tuple(
    sorted(
        {_NAMES[kind.code] for kind in _COLUMNS if kind not in (*_TIMERS, r.MemberChange)}
        | {_NAMES[kind.code] for kind in r.MemberRequest.__subclasses__()}
        | {*_EFFECTS, *key_rows.OPERATIONS.values(), "membership"}
    )
)
"""Every other operation that a row may have."""


def iso(wall_us: int) -> str:
    """Return a time in UTC, to the microsecond."""
    whole = datetime.fromtimestamp(wall_us // 1_000_000, UTC)
    return f"{whole:%Y-%m-%dT%H:%M:%S}.{wall_us % 1_000_000:06d}Z"


def rows_of(record: Record, *, everything: bool = False) -> Iterator[Row]:
    """Yield the rows of an entry, in the order of events. Raise BadFrame if it is malformed.

    `everything` adds the leader's timers that had no effect.
    """
    entry = record.entry
    try:
        base: Row = {"index": entry.index, "time": iso(entry.wall_us)}
        if entry.kind is EntryKind.MEMBERSHIP:
            members = [
                {"id": m.node_id, "peer": m.peer_address, "learner": m.learner}
                for m in decode_membership(entry.data).members
            ]
            yield {**base, "operation": "membership", "status": "OK", "members": members}
        elif entry.kind is EntryKind.BATCH:
            yield from (base | row for row in _batch_rows(record, everything=everything))
    except (ArithmeticError, LookupError, OSError, TypeError, ValueError) as error:
        raise BadFrame(f"entry {entry.index} is malformed: {error}") from error


def _batch_rows(record: Record, *, everything: bool) -> Iterator[Row]:
    index, groups = record.entry.index, decode_groups(record.entry.data)
    answers, effects, owners = decode_results(record.results, groups, index)
    next_owners = deque(owners)
    caused: dict[tuple[int, int], list[Sequence[Any]]] = {}
    for code, group, position, *fields in effects:
        caused.setdefault((group, position), []).append((code, *fields))
    current: set[int] = set()
    renewals: dict[int, int] = {}
    for number, (group, given) in enumerate(zip(groups, answers, strict=True)):
        principal, address, *requests = group
        pairs = zip(map(r.from_fields, requests), given, strict=True)
        for position, (request, answer) in enumerate(pairs):
            if isinstance(request, r.Refusals):
                yield from _refusals(request)
                continue
            if isinstance(request, r.MemberChange):
                yield _member_change(request)
                continue
            if isinstance(request, r.RenewalCounts):
                renewals.update(request.counts)
                continue
            its_effects = caused.get((number, position), ())
            rows = [_effect(request, *one) for one in its_effects if one[0] != Effect.CLAIMS]
            if isinstance(request, _TIMERS):
                if everything and not rows:
                    rows = [_command(request, answer, index, current)]
            elif rows and isinstance(request, r.WriteKeys):
                rows = [row | {"principal": principal, "address": address} for row in rows]
            else:
                row = _command(request, answer, index, current)
                row["principal"], row["address"] = principal, address
                if owners and isinstance(request, r.LeaseRequest) and row["status"] == "OK":
                    row["owner"] = next_owners.popleft()
                if isinstance(request, r.LoggedRenew) and not request.resource:
                    row = {name: row[name] for name in row if name not in ("resource", "owner")}
                own = _for_each_name(row, request, its_effects)
                # An acquire first clears away dead holders and its slot's earlier wait.
                rows = rows + own if isinstance(request, _ACQUIRES) else own + rows
            if renewals and isinstance(request, r.LeaseRequest) and request.token in renewals:
                _add_renewals(rows, request.token, renewals)
            yield from rows
    for token, count in renewals.items():
        # Their expiry found nothing to end, because the lease was renewed meanwhile.
        yield {"operation": "renewals", "status": "OK", "token": token, "renewals": count}


def _for_each_name(row: Row, request: r.Request, effects: Sequence[Sequence[Any]]) -> list[Row]:
    """Return a command's row once for each claim of the acquire, or of the grant that it names."""
    if isinstance(request, r.AcquireClaims):
        claims = [(claim.resource, claim.weight, claim.limit) for claim in request.claims]
    else:
        claims = [claim for code, *rest in effects if code == Effect.CLAIMS for claim in rest[0]]
    if not claims:
        return [row]
    if len(claims) > 1:
        row["names"] = len(claims)
    # A refusal is about one of the names, and says nothing of who holds the others.
    obstacle: Row = {
        column: row.pop(column) for column in ("held_by", "held_by_token") if column in row
    }
    return [
        {
            **row,
            "resource": resource,
            **claim_columns(*terms),
            **(obstacle if resource == row["resource"] else {}),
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


def _command(request: r.Request, answer: Sequence[Any], index: int, current: set[int]) -> Row:
    """Return the row of a command. `current` has the tokens whose rev this entry has set so far."""
    if isinstance(request, r.LoggedRenew):
        status, *fields = answer
    else:
        _, status, _, *fields = answer
    row: Row = {"operation": _NAMES[request.code], "status": _STATUSES[status]}
    if isinstance(request, r.KeyRequest):
        return row | key_rows.command_columns(request, status, fields)
    if isinstance(request, r.OpenSession):
        row["session"] = fields[0] if status == Status.OK else None
    row |= _asked(request)
    if status in _WITH_PROBLEM:
        row["problem"] = ": ".join(map(str, fields))
    elif status == Status.NOT_HELD:
        row["held_by_token"] = fields[1 if isinstance(request, _ACQUIRES) else 0] or None
    elif isinstance(request, _ACQUIRES):
        row |= _acquired(status, fields, index, current)
    elif status == Status.OK and isinstance(request, r.LoggedRenew | r.ChangeTtl):
        current.add(request.token)
    return row


def _asked(request: r.Request) -> Row:
    """Return the columns that the table of operations lists, and those derived from other fields."""
    row = {name: getattr(request, name) for name in _COLUMNS[type(request)]}
    match request:
        case r.Acquire() | r.AcquireClaims():
            row["ttl_ms"] = request.ttl_ms or None
            if not request.metadata:
                del row["metadata"]
        case r.ChangeMetadata():
            row["metadata"] = request.metadata or {}
        case r.ForceRelease():
            row["when"] = "now" if request.now else "at_expiry"
        case r.Recover(refuse_until_us=0):
            row["reason"] = "old leases need not be over (--accept-overlap)"
        case r.ChangeSetting():
            return {"settings": {request.setting: request.value}, **row}
        case r.ShortenRecoveryWait():
            return {"wait_ms": request.remaining_ms, **row}
    return row


def _acquired(status: int, fields: list[Any], index: int, current: set[int]) -> Row:
    match status:
        case Status.OK:
            _, token, rev = fields
            # A retry gets the outcome of the first attempt, not a second grant (R2).
            is_retry = rev != index or token in current
            current.add(token)
            return {"token": token, "repeated": True} if is_retry else {"token": token}
        case Status.OFFERED | Status.ENDING:
            _, token, *_ = fields
            return {"token": token}
        case Status.HELD:
            _, owner, token, _, *resource = fields
            in_the_way = {"resource": resource[0]} if resource else {}
            return {"held_by": owner, "held_by_token": token or None, **in_the_way}
        case Status.QUEUED:
            _, place = fields
            return {"place": place}
    return {}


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
    if code == Effect.OFFERED:
        return _row("offer", "resource token owner session slot n", fields)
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
    named = request.cycle[0] if isinstance(request, r.EndDeadlock) else request
    if not isinstance(named, (*_ACQUIRES, r.Cancel, r.WaitTimeout, r.Edge)):
        return "its session ended"
    if (named.session, named.slot) != (row["session"], row["slot"]):
        return "its session ended"
    is_replaced = isinstance(request, _ACQUIRES)
    return "a later acquire took its place" if is_replaced else _REASONS[type(request)]
