"""The timer keys of waiting acquires (R5)."""

from raftlock_wire.limits import SLOTS_MAX

_TILE = 16


def wait_key(session: int, slot: int) -> int:
    """Return the key of a session's slot.

    A page of timers covers 16 sessions by 16 slots. Waits therefore share pages both when many
    sessions wait in their first slot and when one session waits in many.
    """
    block, offset = divmod(session, _TILE)
    return (block * SLOTS_MAX + slot) * _TILE + offset
