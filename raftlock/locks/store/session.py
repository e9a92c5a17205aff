"""One session: a client process's registration, with its slots, locks and waiting acquires."""

from collections.abc import Callable, MutableMapping
from typing import Any

from msgspec import Struct, field

from raftlock.locks.model import Outcome, Waiter
from raftlock.locks.store.size import SESSION_SIZE
from raftlock.locks.store.token_index import TokenIndex
from raftlock_wire.limits import SLOTS_MAX


class Session(Struct, kw_only=True, eq=False):
    """The mappings are dicts, except for overlays while a snapshot is reading those dicts."""

    session_id: int
    nonce: bytes
    ttl_ms: int
    rev: int
    principal: str
    address: str
    event_count: int = 0
    """How many things others have done to it, so that its client notices a missed event (L9)."""
    ended: bool = False
    slots: MutableMapping[int, Outcome] = field(default_factory=dict)
    slots_max: int = SLOTS_MAX
    """Slots from this one on are closed to the session, whatever the setting becomes."""
    size: int = SESSION_SIZE
    """Its share of the table's size, with its slots."""
    locks: MutableMapping[int, str] = field(default_factory=dict)
    """Token to resource of the locks and offers that live with the session, in token order."""
    detached: MutableMapping[int, str] = field(default_factory=dict)
    """The same for locks that were cut out of it and are not over yet, in the order of the cuts."""
    waiting: MutableMapping[int, str] = field(default_factory=dict)
    """Slot to resource of its acquires in queues."""
    index: TokenIndex | None = None
    """Made by the first list of this session. It is not part of the replicated state."""

    def waiter(self, slot: int) -> Waiter:
        """Return the acquire of a slot that is `waiting`."""
        waiter = self.slots[slot].of
        assert isinstance(waiter, Waiter)
        return waiter

    def count_event(self) -> int:
        """Count one more event, and return the new count."""
        self.event_count += 1
        return self.event_count

    def replace_mappings(self, by: Callable[[Any], MutableMapping[int, Any]]) -> None:
        """Replace each mapping by what `by` makes of it."""
        self.slots, self.locks = by(self.slots), by(self.locks)
        self.detached, self.waiting = by(self.detached), by(self.waiting)
