"""Commands of the cluster itself: its first entry, its life after a restore, its settings, and what only the audit reads.

It must not know of clients or their locks, but for ending them all after a restore.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from raftlock_wire import limits
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks.applied import Applied
    from raftlock.locks.state_machine import LockTable

type Request = tuple[Any, ...]
type Answer = tuple[Any, ...]

AUTO = "auto"
"""The value of `table_size_max` that leaves the limit to the leader. It is stored as 0."""

CHANGEABLE: Mapping[str, range | tuple[str, ...]] = {
    "audit_full": limits.AUDIT_FULL_CHOICES,
    "sessions_max": range(1, limits.SESSIONS_MAX + 1),
    "slots_max": range(1, limits.SLOTS_MAX + 1),
    "table_size_max": range(limits.TABLE_SIZE_MIN, limits.NUMBER_MAX + 1),
    "waiters_per_resource_max": range(limits.WAITERS_PER_RESOURCE_MAX + 1),
}
"""The settings that an administrator may change, and their values. A new one, or a value of another kind, needs a new
version of the state machine: a member that does not know it could not apply the change (decision 7).
"""
_COUNTS = frozenset({"sessions_max", "slots_max", "waiters_per_resource_max"})
_SIZES = frozenset({"table_size_max", "table_size_max_auto"})


def genesis(
    table: LockTable, request: Request, principal: str, address: str, applied: Applied
) -> Answer:
    """Start the token counter (T1) and fix what is chosen at bootstrap; a second one does nothing."""
    del principal, address, applied
    _, _, token, logged_renewal_ttl_ms = request
    if not table.initialised:
        table.initialised = True
        table.token = token
        table.settings = table.settings._replace(logged_renewal_ttl_ms=logged_renewal_ttl_ms)
    return (0, int(Status.OK), True)


def new_life(
    table: LockTable, request: Request, principal: str, address: str, applied: Applied
) -> Answer:
    """End everything after a restore, in one step, and refuse acquires until old grants are over (T2)."""
    del principal, address, applied
    _, _, token_floor, refuse_until_us = request
    fresh = type(table)()
    table.token = max(table.token + 1, table.wall_us, token_floor)
    table.refuse_until_us = refuse_until_us
    table.buckets, table.queues, table.handing_on = fresh.buckets, fresh.queues, fresh.handing_on
    table.sessions, table.nonces, table.ending = fresh.sessions, fresh.nonces, fresh.ending
    table.index, table.young, table.filter = fresh.index, fresh.young, fresh.filter
    table.nursery.clear()
    table.lock_count = table.waiter_count = table.session_count = table.logged_count = 0
    table.size = 0
    table.stream = table.changes = None
    return (0, int(Status.OK), True)


def shorten_recovery_wait(
    table: LockTable, request: Request, principal: str, address: str, applied: Applied
) -> Answer:
    """Let the wait after a recovery end at most `remaining_ms` from now (T2). It never grows, so a duplicate does nothing."""
    del principal, address, applied
    _, request_id, remaining_ms, _ = request
    table.refuse_until_us = min(table.refuse_until_us, table.stamp_us + remaining_ms * 1_000)
    return (request_id, int(Status.OK), True, table.refuses_ms)


def set_settings(
    table: LockTable, request: Request, principal: str, address: str, applied: Applied
) -> Answer:
    """Change replicated limits by their names; logged_renewal_ttl_ms is fixed at bootstrap (L6)."""
    del principal, address, applied
    return _set_settings(table, request, _COUNTS)


def set_settings_sized(
    table: LockTable, request: Request, principal: str, address: str, applied: Applied
) -> Answer:
    """Change replicated limits as `set_settings` does, including those on the table's size."""
    del principal, address, applied
    return _set_settings(table, request, _COUNTS | _SIZES)


def _set_settings(table: LockTable, request: Request, known: frozenset[str]) -> Answer:
    changes = request[2]
    unknown = sorted(set(changes) - known)
    if unknown:
        why = f"{unknown[0]} is none of {', '.join(sorted(known))}"
        return (request[1], int(Status.BAD_REQUEST), True, "settings", why)
    table.settings = table.settings._replace(**changes)
    return (request[1], int(Status.OK), True)


def change_setting(
    table: LockTable, request: Request, principal: str, address: str, applied: Applied
) -> Answer:
    """Change one setting, for an administrator. The leader has checked the value (`setting_problem`)."""
    del principal, address, applied
    _, request_id, name, text, _ = request
    value: Any = text
    if type(CHANGEABLE[name]) is range:
        value = 0 if text == AUTO else int(text)
    table.settings = table.settings._replace(**{name: value})
    return (request_id, int(Status.OK), True)


def setting_problem(name: str, text: str) -> tuple[str, str] | None:
    """Return the field that is wrong with a change of a setting, and why; None: nothing is."""
    if name == "logged_renewal_ttl_ms":
        return "setting", f"{name} is fixed at bootstrap and cannot be changed"
    if name == "table_size_max_auto":
        return (
            "setting",
            f"{name} is derived from the members' memory: set table_size_max to override it",
        )
    allowed = CHANGEABLE.get(name)
    if allowed is None:
        return "setting", f"{name} is none of {', '.join(sorted(CHANGEABLE))}"
    if type(allowed) is range:
        fits = text.isascii() and text.isdecimal() and int(text) in allowed
        what = f"a number from {allowed[0]} to {allowed[-1]}"
        if name == "table_size_max":
            fits, what = fits or text == AUTO, f"{AUTO} or {what} (bytes)"
    else:
        fits, what = text in allowed, f"one of {', '.join(map(str, allowed))}"
    return None if fits else ("value", f"{name}: {text} is not {what}")


def for_the_audit(
    table: LockTable, request: Request, principal: str, address: str, applied: Applied
) -> Answer:
    """Change nothing: what was counted outside of the log is there for the audit alone."""
    del table, request, principal, address, applied
    return (0, int(Status.OK), True)
