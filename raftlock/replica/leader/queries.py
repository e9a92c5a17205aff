"""Answers from the lock table to requests that are not logged."""

from collections.abc import Sequence

from raftlock.locks import AUTO, SIZE_SINCE, LockTable, listing, setting_problem
from raftlock.locks.versions import FEW_SESSIONS_MAX, KEY_SHARES_SINCE, MANY_SESSIONS_SINCE
from raftlock.replica.leases.deadlines import Deadlines
from raftlock_wire.answers import (
    Answer,
    BadRequest,
    Forbidden,
    LockFound,
    LockInfo,
    LockPage,
    Refused,
    SessionAlive,
    SessionExpired,
    SessionOpened,
)
from raftlock_wire.requests import (
    Attach,
    ChangeSetting,
    Describe,
    Get,
    KeepAlive,
    List,
    ListWithin,
    Request,
)


def session_answer(table: LockTable, request: KeepAlive | Attach, principal: str) -> Answer:
    """Answer a keep-alive or an attach. The latter needs the session's nonce and principal (R8)."""
    session = table.session(request.session)
    if session is None or session.ended:
        return SessionExpired(id=request.id)
    if isinstance(request, KeepAlive):
        return SessionAlive(id=request.id, count=session.event_count)
    if session.nonce != request.nonce:
        return Forbidden(id=request.id, why="the nonce is not this session's")
    if session.principal != principal:
        return Forbidden(id=request.id, why="the session is another principal's")
    return SessionOpened(
        id=request.id, session=request.session, ttl_ms=session.ttl_ms, count=session.event_count
    )


def admin_refusal(table: LockTable, request: Request) -> Answer | None:
    """Return the refusal of a request of the ADMIN route, or None if it may be logged."""
    is_known = type(request) in table.versions[table.version].handlers
    if isinstance(request, ChangeSetting):
        if found := setting_problem(request.setting, request.value):
            field, problem = found
            return BadRequest(id=request.id, field=field, problem=problem)
        if request.setting == "table_size_max":
            is_known = table.version >= SIZE_SINCE
        elif request.setting in ("key_space_size_max", "key_value_size_max"):
            is_known = table.version >= KEY_SHARES_SINCE
        elif request.setting == "sessions_max" and int(request.value) > FEW_SESSIONS_MAX:
            is_known = table.version >= MANY_SESSIONS_SINCE
    if is_known:
        return None
    # A member that does not know a command would stop when it applies it.
    why = "a member runs a build that does not support this, or was upgraded only just now"
    return Refused(id=request.id, cause="version", why=why)


def settings_of(table: LockTable, *, audit_full: str) -> dict[str, int | str]:
    """Return the cluster's settings. `audit_full` is the policy that was chosen at bootstrap."""
    values = {"audit_full": audit_full, **table.settings.by_name}
    if table.version >= SIZE_SINCE:
        values["table_size_max"] = table.settings.table_size_max or AUTO
    if table.version >= KEY_SHARES_SINCE:
        values["key_space_size_max"] = table.settings.key_space_limit
        values["key_value_size_max"] = table.settings.key_value_limit
    return values


def read_answer(
    table: LockTable,
    request: Get | Describe | List,
    *,
    age_ms: int,
    leases: Deadlines | None,
    now_us: int,
) -> Answer:
    """Answer a read. Only a leader has the `leases` that say when a lock expires."""
    answer: Answer
    locks: Sequence[LockInfo]
    if isinstance(request, Get):
        lock = listing.get(table, request.resource)
        locks = [] if lock is None else [lock]
        answer = LockFound(id=request.id, age_ms=age_ms, lock=lock)
    elif isinstance(request, Describe):
        answer = description = listing.describe(table, request, age_ms)
        locks = description.locks
    else:
        within = request.prefixes if type(request) is ListWithin else ("",)
        locks, cursor = listing.list_page(
            table, request.by, request.what, request.cursor, request.limit, within
        )
        answer = LockPage(id=request.id, age_ms=age_ms, locks=locks, cursor=cursor)
    if leases is not None:
        for info in locks:
            info.expires_in_ms = leases.shown_ms(table, info.resource, info.token, now_us)
    return answer
