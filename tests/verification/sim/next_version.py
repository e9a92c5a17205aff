"""A fictitious next state machine version, used only to test upgrades.

It adds one command and changes one rule. Both affect the state, so nodes that switch at different
indexes diverge.
"""

from typing import ClassVar

from raftlock.locks import VERSIONS, Versions
from raftlock.locks.commands.sessions import open_session
from raftlock.locks.context import Context
from raftlock.locks.state import State
from raftlock.locks.state_machine import Commands
from raftlock_wire.answers import Answer
from raftlock_wire.requests import OpenSession, Request

NEXT = max(VERSIONS) + 1
PASS_OVER = 63


class PassOver(Request, tag=PASS_OVER):
    """The new command, which skips one fencing token."""

    code: ClassVar[int] = PASS_OVER


def _open_session(state: State, request: OpenSession, context: Context) -> Answer:
    """The changed rule: skip one session id after each new session."""
    before = state.session_counter
    answer = open_session(state, request, context)
    state.session_counter += state.session_counter - before
    return answer


def _pass_over(state: State, _request: PassOver, _context: Context) -> Answer:
    state.token += 1
    return Answer(id=0)


WITH_NEXT: Versions = {
    **VERSIONS,
    NEXT: Commands(
        {**VERSIONS[NEXT - 1].handlers, OpenSession: _open_session, PassOver: _pass_over}
    ),
}
"""The versions that a build of the next release supports."""
