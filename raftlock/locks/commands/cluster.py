"""Commands about the cluster itself: its first entry, recovery, settings and versions."""

from collections.abc import Mapping
from typing import Any

from raftlock.locks.commands.keys import keep_unleased
from raftlock.locks.context import Context
from raftlock.locks.state import State
from raftlock.locks.versions import KEYS_SINCE, SIZE_SINCE
from raftlock_wire import limits
from raftlock_wire.answers import Answer, BadRequest, RecoveryWait
from raftlock_wire.requests import (
    ChangeSetting,
    Genesis,
    Recover,
    Request,
    SetSettings,
    SetVersion,
    ShortenRecoveryWait,
)

AUTO = "auto"
"""The value of `table_size_max` that leaves the limit to the leader. It is stored as 0."""

CHANGEABLE: Mapping[str, range | tuple[str, ...]] = {
    "audit_full": limits.AUDIT_FULL_CHOICES,
    "key_space_size_max": range(limits.TABLE_SIZE_MIN, limits.KEY_SPACE_SIZE_MAX + 1),
    "key_value_size_max": range(limits.KEY_SIZE_MAX, limits.KEY_VALUE_SIZE_MAX + 1),
    "sessions_max": range(1, limits.SESSIONS_MAX + 1),
    "slots_max": range(1, limits.SLOTS_MAX + 1),
    "table_size_max": range(limits.TABLE_SIZE_MIN, limits.NUMBER_MAX + 1),
    "waiters_per_resource_max": range(limits.WAITERS_PER_RESOURCE_MAX + 1),
}
"""The settings that an administrator may change, and their values. Adding to them needs a new
version of the state machine, since an older member could not apply the change."""
_COUNTS = frozenset({"sessions_max", "slots_max", "waiters_per_resource_max"})
_SIZES = frozenset({"table_size_max", "table_size_max_auto"})


def genesis(state: State, request: Genesis, _: Context) -> Answer:
    """Start the token counter (T1), and fix the bootstrap settings. A second one does nothing."""
    if not state.initialised:
        state.initialised = True
        state.token = request.token
        state.configure(
            state.settings._replace(logged_renewal_ttl_ms=request.logged_renewal_ttl_ms)
        )
    return Answer(id=0)


def recover(state: State, request: Recover, context: Context) -> Answer:
    """End every lock, lease and session, and refuse new ones until the old ones are over (T2)."""
    state.token = max(state.token + 1, state.wall_us, request.token_floor)
    state.refuse_until_us = request.refuse_until_us
    keys, runs = state.keys, state.runs.copy()
    state.clear()
    state.runs.replace(runs)
    context.session = None
    if state.version >= KEYS_SINCE:
        keep_unleased(state, keys)
    return Answer(id=0)


def shorten_recovery_wait(state: State, request: ShortenRecoveryWait, _: Context) -> Answer:
    """Bring the end of the wait after a recovery forward (T2). A duplicate cannot prolong it."""
    until_us = state.stamp_us + request.remaining_ms * 1_000
    state.refuse_until_us = min(state.refuse_until_us, until_us)
    return RecoveryWait(id=request.id, remaining_ms=state.refuses_ms)


def set_version(state: State, request: SetVersion, _: Context) -> Answer:
    """Raise the version from the next entry on. It is never lowered."""
    state.next_version = max(state.next_version, request.version)
    return Answer(id=0)


def set_settings(state: State, request: SetSettings, _: Context) -> Answer:
    """Change limits on the leader's own initiative."""
    known = _COUNTS | _SIZES if state.version >= SIZE_SINCE else _COUNTS
    if unknown := sorted(request.settings.keys() - known):
        problem = f"{unknown[0]} is none of {', '.join(sorted(known))}"
        return BadRequest(id=request.id, field="settings", problem=problem)
    changes: dict[str, Any] = request.settings
    state.configure(state.settings._replace(**changes))
    return Answer(id=request.id)


def change_setting(state: State, request: ChangeSetting, _: Context) -> Answer:
    """Change one setting for an administrator. The leader has checked it with `setting_problem`."""
    value: Any = request.value
    if type(CHANGEABLE[request.setting]) is range:
        value = 0 if value == AUTO else int(value)
    state.configure(state.settings._replace(**{request.setting: value}))
    return Answer(id=request.id)


def setting_problem(name: str, text: str) -> tuple[str, str] | None:
    """Return the field that is wrong with a change of a setting, and why, or None."""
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


def audit_only(_state: State, _request: Request, _context: Context) -> Answer:
    """Change nothing: the command is in the log only so that the audit records it."""
    return Answer(id=0)
