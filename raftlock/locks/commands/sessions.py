"""Opening and ending sessions."""

from raftlock.locks.commands.acquire import TABLE_SIZE
from raftlock.locks.context import Applied, Context
from raftlock.locks.state import State
from raftlock.locks.store.session import Session
from raftlock_wire.answers import (
    Answer,
    Forbidden,
    Overloaded,
    QuotaExceeded,
    SessionExpired,
    SessionOpened,
)
from raftlock_wire.effects import Effect
from raftlock_wire.requests import CloseSession, ExpireSession, OpenSession

KEYED_RETRY_MS = 50


def open_session(state: State, request: OpenSession, context: Context) -> Answer:
    """Open a session. A retry has the same nonce, and gets the same session."""
    session = state.sessions.get(state.sessions.by_nonce.get(request.nonce, 0))
    if session is None:
        if request.nonce in state.keyed.by_nonce:
            # A gateway chose a session for this key before ACQUIRE_KEYED was in force, and a retry
            # has overtaken it. In a session the key would be acquired a second time.
            return Overloaded(id=request.id, retry_after_ms=KEYED_RETRY_MS, reason="version")
        if state.session_count >= state.settings.sessions_max:
            return QuotaExceeded(id=request.id, quota="sessions", limit=state.settings.sessions_max)
        if state.is_full:
            return QuotaExceeded(
                id=request.id, final=False, quota=TABLE_SIZE, limit=state.size_limit
            )
        session = create(state, request.nonce, request.ttl_ms, context)
    elif session.principal != context.principal:
        return Forbidden(id=request.id, why="the session is another principal's")
    return SessionOpened(
        id=request.id, session=session.session_id, ttl_ms=session.ttl_ms, count=session.event_count
    )


def create(state: State, nonce: bytes, ttl_ms: int, context: Context) -> Session:
    """Add a session of the sender."""
    state.session_counter += 1
    session = Session(
        session_id=state.session_counter,
        nonce=nonce,
        ttl_ms=ttl_ms,
        rev=state.applied_index,
        principal=context.principal,
        address=context.address,
    )
    state.sessions.add(session)
    context.applied.sessions_opened.append((session.session_id, session.ttl_ms))
    return session


def close_session(state: State, request: CloseSession, context: Context) -> Answer:
    """End a session at its client's request."""
    session = state.sessions.live(request.session)
    if session is None:
        return SessionExpired(id=request.id)
    _end(state, session, context.applied)
    return Answer(id=request.id)


def expire_session(state: State, request: ExpireSession, context: Context) -> Answer:
    """End a session, if its rev is still the one that the leader found due (L2)."""
    session = state.sessions.live(request.session)
    if session is not None and session.rev == request.rev:
        _end(state, session, context.applied)
    return Answer(id=0)


def _end(state: State, session: Session, applied: Applied) -> None:
    """End a session and all its locks in one step. Sweeps then hand the locks over."""
    state.sessions.end(session)
    applied.sessions_ended.append(session.session_id)
    applied.note(Effect.SESSION_ENDED, session.session_id, session.principal, session.address)
    state.sessions.forget_if_swept(session)
