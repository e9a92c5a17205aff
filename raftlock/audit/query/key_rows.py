"""The columns of rows about the key space. No row has a value, since values may be secrets."""

from collections.abc import Sequence
from typing import Any

from raftlock_wire import requests as r
from raftlock_wire.effects import Effect
from raftlock_wire.keys import parts_of
from raftlock_wire.status import Status

type Row = dict[str, Any]

OPERATIONS = {
    int(Effect.KEY_PUT): "put",
    int(Effect.KEY_DELETED): "delete",
    int(Effect.KEY_LEASE_ENDED): "lease_end",
}
LEASE_EXPIRED = "its lease expired"
LEASE_REVOKED = "its lease was revoked"

_REASONS: dict[type[r.Request], str] = {r.ExpireLock: LEASE_EXPIRED, r.RevokeLease: LEASE_REVOKED}


def _key_text(key: bytes) -> str:
    return key.decode(errors="backslashreplace")


def _lease_text(lease: int) -> str:
    """Return a lease id in hexadecimal, as in the keys of etcd's locks. JSON would round a number."""
    return f"{lease:x}"


def command_columns(request: r.KeyRequest, status: int, fields: Sequence[Any]) -> Row:
    """Return what a command asked for, and what came of it."""
    row: Row = {"problem": ": ".join(map(str, fields))} if status != Status.OK else {}
    match request:
        case r.WriteKeys():
            if first := next(parts_of(request.operation), None):
                row["resource"] = _key_text(first.key)
            if status == Status.OK:
                row["revision"], row["succeeded"] = fields
        case r.GrantLease():
            lease = fields[1] if status == Status.OK else request.lease
            row |= {"lease": _lease_text(lease), "ttl_ms": request.ttl_ms}
        case r.RevokeLease():
            row["lease"] = _lease_text(request.lease)
        case r.CompactKeys():
            row["revision"] = request.revision
    return row


def effect_row(request: r.Request, code: int, *fields: Any) -> Row:
    """Return the row of a change. A key's `token` is its create revision."""
    row: Row = {"operation": OPERATIONS[code], "status": "OK"}
    if code == Effect.KEY_LEASE_ENDED:
        lease, row["token"], row["principal"], row["address"] = fields
    else:
        key, row["token"], row["revision"], lease = fields
        row["resource"] = _key_text(key)
    if lease:
        row["lease"] = _lease_text(lease)
    if type(request) in _REASONS:
        row["reason"] = _REASONS[type(request)]
    return row
