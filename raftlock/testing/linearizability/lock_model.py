"""The sequential specification of one lock, against which a resource's history is checked.

A state is the holder, its deadline and the largest token so far. Leases expire without an
operation, so most steps may also find the lock free, but only if the holder's deadline may have
passed. No step allows a lease to end before its client's own deadline (guarantees 3 and 10).
"""

from typing import NamedTuple

from raftlock.testing.linearizability.history import Operation, Outcome

FREE = 0


class LockState(NamedTuple):
    """One lock between two operations."""

    holder: int = FREE
    """The holder's token, or FREE."""
    deadline_ns: int = 0
    """Until when the holder may rely on the lock, or 0 if it was promised nothing."""
    token_max: int = 0
    not_before_ns: int = 0
    """When a lease was assumed to have expired. Later operations must take effect after this."""


NO_EFFECT = frozenset(
    ("BAD_REQUEST", "FORBIDDEN", "QUOTA_EXCEEDED", "UNAUTHENTICATED", "OVERLOADED", "NO_QUORUM")
)
"""Refusals that a client reports as final only when no attempt took effect (R4)."""


def has_no_effect(op: Operation) -> bool:
    """Return whether an operation neither changes nor reveals the lock's state."""
    if op.f == "cancel":
        # Its effect appears in the outcome of the acquire that it cancels.
        return True
    if op.outcome is Outcome.INFO:
        # An unanswered renewal promised nothing. An unanswered acquire matters only once its token
        # is observed.
        return op.f in ("acquire", "renew", "check", "get")
    if op.outcome is Outcome.FAIL and op.status in NO_EFFECT:
        return True
    if op.f == "acquire":
        return op.outcome is Outcome.FAIL and op.status != "HELD"
    return op.f == "get" and bool(op.asked.get("stale"))


def unheard_grants(op: Operation) -> int:
    """Return how many grants or offers an acquire may have received without its client learning of them.

    That is one for each request key that it abandoned, and one for its last key unless the response
    rules it out.
    """
    if op.f != "acquire":
        return 0
    ruled_out = op.outcome is Outcome.OK or (
        op.outcome is Outcome.FAIL and op.status in (*NO_EFFECT, "HELD")
    )
    return max(0, int(op.told.get("keys", 1)) - ruled_out)


def shown_token(op: Operation) -> int:
    """Return the token that a response shows to hold the lock, or 0."""
    if op.outcome is Outcome.INFO:
        return 0
    if op.f == "acquire":
        return op.token if op.outcome is Outcome.OK else op.holder_token
    if op.f == "get":
        return op.holder_token or int(op.told.get("token") or 0)
    return op.token if op.outcome is Outcome.OK else op.holder_token


def may_act_later(state: LockState, op: Operation) -> bool:
    """Return whether `op` names a token not yet granted, on which an earlier attempt of it may still act."""
    return op.f in ("release", "force_release", "change_ttl") and op.token > state.token_max


def step(state: LockState, op: Operation, known: frozenset[int]) -> tuple[LockState, ...]:
    """Return the possible states after `op`, or none if it is impossible in `state`.

    `known` holds the tokens of answered acquires. Any other token belongs to an acquire of unknown
    outcome or to an unaccepted offer, and may appear and disappear at any time.
    """
    if op.return_ns < state.not_before_ns:
        return ()
    found = _step(state, op, known)
    # If this operation began after that time, real-time order already implies the constraint.
    return tuple(s._replace(not_before_ns=0) if s.not_before_ns <= op.call_ns else s for s in found)


def _step(state: LockState, op: Operation, known: frozenset[int]) -> list[LockState]:
    if op.outcome is Outcome.INFO:
        return [state, *_unanswered(state, op)]
    match op.f:
        case "acquire" if op.outcome is Outcome.OK:
            return [
                LockState(op.token, op.deadline_ns, op.token, s.not_before_ns)
                for s in _free(state, op)
                if op.token > s.token_max
            ]
        case "acquire":
            # Token 0 means that nobody holds the lock, but a handover to the queue is pending.
            return _shows(state, op, op.holder_token, known) if op.holder_token else [state]
        case "get":
            shown = shown_token(op)
            return _shows(state, op, shown, known) if shown else _free(state, op)
        case "force_release" if op.outcome is Outcome.OK:
            held = _shows(state, op, op.token, known)
            return [_freed(s) for s in held] if op.asked.get("now") else held
        case "release" if op.outcome is Outcome.OK:
            return [_freed(s) for s in _shows(state, op, op.token, known)]
        case "release" | "force_release":
            # An earlier attempt whose answer was lost may have released it.
            at_once = op.f == "release" or op.asked.get("now")
            if at_once and state.holder == op.token and op.told.get("attempts", 2) > 1:
                return [_freed(state)]
            return _not_held(state, op, known)
        case "change_ttl" if op.outcome is Outcome.OK:
            return [
                s._replace(deadline_ns=op.deadline_ns) for s in _shows(state, op, op.token, known)
            ]
        case "change_ttl" if op.status == "NOT_HELD" and state.holder == op.token:
            # An earlier attempt whose answer was lost may have shortened the lease, which then ended.
            return _not_held(_shortened(state, op), op, known)
        case _ if op.outcome is Outcome.OK or op.status in ("ENDING", "HELD"):
            held = _shows(state, op, op.token, known)
            return [s._replace(deadline_ns=max(s.deadline_ns, op.deadline_ns)) for s in held]
        case _:
            return _not_held(state, op, known)


def _unanswered(state: LockState, op: Operation) -> list[LockState]:
    if state.holder != op.token:
        return []
    if op.f == "release" or (op.f == "force_release" and op.asked.get("now")):
        return [_freed(state)]
    return [_shortened(state, op)] if op.f == "change_ttl" else []


def _shortened(state: LockState, change: Operation) -> LockState:
    """Apply a TTL change from the time it was sent (L8), less the client's margin of 1% and 5 ms
    (guarantee 10).
    """
    ttl_ns = int(change.asked.get("ttl_ms") or 0) * 1_000_000
    counts_until_ns = change.call_ns + ttl_ns - ttl_ns // 100 - 5_000_000
    return state._replace(deadline_ns=min(state.deadline_ns, counts_until_ns))


def _freed(state: LockState) -> LockState:
    return state._replace(holder=FREE, deadline_ns=0)


def _free(state: LockState, op: Operation) -> list[LockState]:
    """Return the state in which the lock is free during `op`, or none if its holder still relies on it."""
    if state.holder == FREE:
        return [state]
    if op.return_ns < state.deadline_ns:
        return []
    ended = max(state.not_before_ns, state.deadline_ns)
    return [LockState(FREE, 0, state.token_max, ended)]


def _shows(state: LockState, op: Operation, token: int, known: frozenset[int]) -> list[LockState]:
    """Return the state in which `token` holds the lock."""
    if state.holder == token:
        return [state]
    if token in known or token <= state.token_max:
        return []
    return [s._replace(holder=token, token_max=token) for s in _free(state, op)]


def _not_held(state: LockState, op: Operation, known: frozenset[int]) -> list[LockState]:
    """Return the states in which the token that `op` names is not the holder, and any that it reports is."""
    without = _free(state, op) if state.holder == int(op.asked.get("token") or 0) else [state]
    if not op.holder_token:
        return without
    return [shown for s in without for shown in _shows(s, op, op.holder_token, known)]
