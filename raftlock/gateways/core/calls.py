"""The calls of all callers on one link, of which each tenant gets a fair share."""

from raftlock.client.core.retry import Call, Calls, Request, Rng
from raftlock.replica.clients.fair_queue import FairQueue
from raftlock_wire.link import Sender

WINDOW = 1_024
"""Attempts in flight. Further calls wait here, where a flood delays only its own tenant."""


class FairCalls(Calls):
    """Its outbox holds (sender, request)."""

    def __init__(self, rng: Rng) -> None:
        super().__init__(rng)
        self._queue: FairQueue[tuple[str, bool, str], Call] = FairQueue()
        self._queued: set[Call] = set()

    def _put(self, sender: Sender | None, request: Request) -> None:
        self.outbox.append((sender, request))

    def _can_send(self, call: Call) -> bool:
        return call not in self._queued and super()._can_send(call)

    def _send_if_due(self, call: Call, now_us: int) -> None:
        if call.sender is None or (len(self._attempts) < WINDOW and not self._queued):
            super()._send_if_due(call, now_us)
        elif not call.request_id and call.due_us <= now_us and self._can_send(call):
            # A tenant's holders form a group of their own, or its flood would cost it its locks.
            group = call.sender.principal, call.is_urgent
            self._queue.add((*group, call.sender.address.rpartition(":")[0]), call, 1, group)
            self._queued.add(call)

    @property
    def has_room(self) -> bool:
        """Whether another call would be sent at once."""
        return self.connected and len(self._attempts) < WINDOW and not self._queued

    def refill(self, now_us: int) -> None:
        """Send waiting calls while the window has room."""
        while self._queued and len(self._attempts) < WINDOW:
            source, call = self._queue.take(1)
            self._queue.charge(source, 1)
            self._queued.remove(call)
            if not call.over:
                super()._send_if_due(call, now_us)
                self._reschedule(call)
