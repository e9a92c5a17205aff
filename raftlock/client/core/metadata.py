"""Changing the metadata of a held lock.

Each change has a serial, and the server ignores one that is not above the grant's. A delayed
duplicate therefore cannot undo a later change.
"""

from raftlock.client.core.handles import Handle
from raftlock.client.core.leases import Leases
from raftlock.client.core.retry import Call, Calls, Result, must_retry
from raftlock_wire.answers import Answer, MetadataSerial
from raftlock_wire.messages import Op
from raftlock_wire.status import Status


def change_metadata(
    calls: Calls,
    leases: Leases,
    handle: Handle,
    metadata: dict[str, str] | None,
    until_us: int,
    done: Result,
) -> None:
    """Send a change. `done` gets an error or the response: HELD if a later change has replaced it."""
    serial = handle.serial = handle.serial + 1

    def answered(_call: Call, answer: Answer, _sent_us: int) -> bool:
        nonlocal serial
        if must_retry(answer):
            return False
        is_used = answer.status == Status.HELD
        if is_used and isinstance(answer, MetadataSerial) and serial == handle.serial:
            # This is the handle's latest change, so another process has used the token.
            serial = handle.serial = answer.serial + 1
            return False
        if answer.status == Status.NOT_HELD:
            leases.not_held(handle, answer)
        done(answer)
        return True

    calls.bounded(
        lambda i: (int(Op.CHANGE_METADATA), i, handle.resource, handle.token, serial, metadata),
        answered,
        until_us,
        done,
        calls.now_us,
    )
