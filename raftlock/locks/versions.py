"""The state machine's versions: which commands each defines, and how the version in force is raised (decision 7).

It owns the table of versions that this build knows. The log holds only what the version in force defines. A later
version is a mapping of its own here: what it changes has another function, or asks for `table.version`. A version stays
as long as a log or a snapshot of it may have to be read.
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from raftlock.locks import handover
from raftlock.locks.commands import cluster
from raftlock.locks.commands import locks as commands
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks.applied import Applied
    from raftlock.locks.state_machine import LockTable

type Handler = Callable[["LockTable", tuple[Any, ...], str, str, "Applied"], tuple[Any, ...]]
type Versions = Mapping[int, Mapping[int, Handler]]
"""Version to the code of each command that it defines, and what carries it out."""


class UnknownCommand(Exception):
    """The log holds a command that the version in force does not define: the node stops, it never skips (decision 7)."""


class UnknownVersion(Exception):
    """The cluster's state machine is of a version that this build does not know: the node stops (decision 7)."""

    def __init__(self, *, version: int, index: int, known: list[int]) -> None:
        here = f"versions {known[0]} to {known[-1]}" if len(known) > 1 else f"version {known[0]}"
        super().__init__(
            f"the cluster uses state machine version {version} from index {index} on, but this build supports only {here}: "
            "start a build that supports it on the same data directory"
        )
        self.version, self.index, self.known = version, index, known


def set_version(
    table: LockTable,
    request: tuple[Any, ...],
    principal: str,
    address: str,
    applied: Applied,
) -> tuple[Any, ...]:
    """Raise the version from the next entry on; one that is not higher does nothing. Raise UnknownVersion."""
    del principal, address, applied
    version = request[2]
    if version > table.next_version:
        known(table.versions, version, index=table.applied_index)
        table.next_version = version
    return (0, int(Status.OK), True)


def known(versions: Versions, version: int, *, index: int) -> Mapping[int, Handler]:
    """Return the commands of a version. Raise UnknownVersion if this build does not know it."""
    found = versions.get(version)
    if found is None:
        raise UnknownVersion(version=version, index=index, known=sorted(versions))
    return found


COMMANDS: Mapping[int, Handler] = {
    Op.OPEN_SESSION: commands.open_session,
    Op.CLOSE_SESSION: commands.close_session,
    Op.ACQUIRE: commands.acquire,
    Op.CANCEL: commands.cancel,
    Op.CHANGE_TTL: commands.change_ttl,
    Op.RELEASE: commands.release,
    Op.FORCE_RELEASE: commands.force_release,
    Op.EXPIRE_LOCK: commands.expire_lock,
    Op.EXPIRE_SESSION: commands.expire_session,
    Op.WAIT_TIMEOUT: commands.wait_timeout,
    Op.SWEEP_SESSION: handover.sweep_session,
    Op.SWEEP_RESOURCE: handover.sweep_resource,
    Op.LOGGED_RENEW: commands.logged_renew,
    Op.GENESIS: cluster.genesis,
    Op.NEW_LIFE: cluster.new_life,
    Op.SET_SETTINGS: cluster.set_settings,
    Op.SET_VERSION: set_version,
    Op.REFUSALS: cluster.for_the_audit,
    Op.RENEWALS: cluster.for_the_audit,
    Op.MEMBER_CHANGE: cluster.for_the_audit,
}

_TELLING = {**COMMANDS, Op.RELEASE: commands.release_told}
_CHANGING_SETTINGS = {**_TELLING, Op.CHANGE_SETTING: cluster.change_setting}
_BOUNDED = {
    **_CHANGING_SETTINGS,
    Op.CANCEL: commands.cancel_bounded,
    Op.SET_SETTINGS: cluster.set_settings_sized,
    Op.SHORTEN_RECOVERY_WAIT: cluster.shorten_recovery_wait,
}

VERSIONS: Versions = {
    1: COMMANDS,
    2: COMMANDS,
    3: _TELLING,
    4: _CHANGING_SETTINGS,
    5: _CHANGING_SETTINGS,
    6: _CHANGING_SETTINGS,
    7: _BOUNDED,
}

SIZE_SINCE = 7
"""From this version on the table's size may be limited, and a snapshot states it."""
INCREMENTS_SINCE = 6
"""From this version on a snapshot may be the one before it and what has changed since."""
PACKED_SINCE = 5
"""From this version on a snapshot holds grants as buckets keep them: neither who saves nor who loads it looks into them."""
SETTINGS_SINCE = 4
"""From this version on clients may change settings."""
OWNERS_SINCE = 2
"""From this version on the records of the audit say whose lease a command named (`Applied.owners`)."""
