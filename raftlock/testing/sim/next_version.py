"""A fictitious next state machine version, used only to test upgrades.

It adds one command and changes one rule. Both affect the state, so nodes that switch at different
indexes diverge.
"""

from typing import TYPE_CHECKING, Any

from raftlock.locks import VERSIONS, Versions
from raftlock.locks.commands import locks as commands
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks import Applied, LockTable

NEXT = max(VERSIONS) + 1
PASS_OVER = 63
"""[63, 0]: the new command, which skips one fencing token."""


def _open_session(
    table: LockTable, request: tuple[Any, ...], principal: str, address: str, applied: Applied
) -> tuple[Any, ...]:
    """The changed rule: skip one session id after each new session."""
    before = table.session_counter
    answer = commands.open_session(table, request, principal, address, applied)
    table.session_counter += table.session_counter - before
    return answer


def _pass_over(
    table: LockTable, request: tuple[Any, ...], principal: str, address: str, applied: Applied
) -> tuple[Any, ...]:
    del request, principal, address, applied
    table.token += 1
    return (0, int(Status.OK), True)


WITH_NEXT: Versions = {
    **VERSIONS,
    NEXT: {**VERSIONS[NEXT - 1], Op.OPEN_SESSION: _open_session, PASS_OVER: _pass_over},
}
"""The versions that a build of the next release supports."""
