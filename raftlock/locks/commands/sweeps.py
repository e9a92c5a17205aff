"""Sweeps: logged commands that continue, in bounded steps, what one command could not finish."""

from collections.abc import Collection, Iterable
from itertools import chain, islice

from raftlock.locks import granting
from raftlock.locks.context import Context
from raftlock.locks.state import State
from raftlock_wire import limits
from raftlock_wire.answers import Answer
from raftlock_wire.messages import Transition
from raftlock_wire.requests import SweepResource, SweepSession
from raftlock_wire.status import Status

type Sweep = SweepSession | SweepResource
type Swept = int | str
"""The id of an ended session, or a resource whose queue is still to be served."""

SWEEP_STEPS_AT_ONCE = 500
"""Steps of the sweeps that a leader proposes together. Other clients wait while they are applied."""


def sweep_session(state: State, request: SweepSession, context: Context) -> Answer:
    """Hand over an ended session's locks in token order, and then withdraw its waiters."""
    session = state.sessions.to_change(request.session)
    if session is None or not session.ended:
        return Answer(id=0)
    steps, applied = limits.STEPS_PER_COMMAND_MAX, context.applied
    # Listed in one pass: each new iterator of a dict skips all the entries deleted from its front.
    for token, resource in list(islice(session.locks.items(), steps)):
        if not granting.may_step(state, applied, steps):
            break
        grant = state.grants.get(resource, token)
        assert grant is not None, "a session's locks are current grants"
        steps = granting.revoke(state, grant, Transition.SESSION_ENDED, applied, steps)
    for slot in list(islice(session.waiting, max(steps, 0))):
        # Serving the queues of an earlier one may have removed it.
        if granting.may_step(state, applied, steps) and slot in session.waiting:
            steps = granting.withdraw(state, session, slot, Status.SESSION_EXPIRED, applied, steps)
    state.sessions.forget_if_swept(session)
    return Answer(id=0)


def sweep_resource(state: State, request: SweepResource, context: Context) -> Answer:
    """Go on serving a queue for which an earlier command had no steps left."""
    if request.resource in state.queues.pending_handoff:
        granting.hand_over(state, [request.resource], context.applied, limits.STEPS_PER_COMMAND_MAX)
    return Answer(id=0)


def open_sweeps(state: State, begun: Collection[Swept] = ()) -> list[Sweep]:
    """Return the next sweeps that the state calls for, oldest first.

    Those that have `begun` come last, in that order, so that a large one holds up no other.
    """
    found: list[Sweep] = []
    steps = 0
    every: Iterable[Swept] = chain(state.sessions.ending, state.queues.pending_handoff)
    for swept in chain((one for one in every if one not in begun), begun):
        if steps >= SWEEP_STEPS_AT_ONCE:
            break
        steps += sweep_steps(state, swept)
        found.append(SweepSession(0, swept) if isinstance(swept, int) else SweepResource(0, swept))
    return found


def sweep_steps(state: State, swept: Swept) -> int:
    """Return about how many steps the next sweep of an ended session or of a queue takes."""
    if isinstance(swept, str):
        left = state.queues.length(swept)
    else:
        session = state.sessions.get(swept)
        assert session is not None
        left = len(session.locks) + len(session.waiting)
    return min(limits.STEPS_PER_COMMAND_MAX, max(1, left))
