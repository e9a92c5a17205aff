"""The calls of all callers on one link, of which each tenant gets a fair share."""

from raftlock.client.core.retry import Call, Calls, Request, Rng
from raftlock.replica.clients.fair_queue import FairQueue
from raftlock_wire.link import Sender

WINDOW = 1_024
"""Attempts in flight. Further calls wait here, where a flood delays only its own tenant."""
WEIGHT_SIZE = 8 << 10
"""A request counts as one more for each this many bytes, so the window also bounds the unsent bytes."""
SILENT_US = 1_000_000


class FairCalls(Calls):
    """Its outbox holds (sender, request)."""

    def __init__(self, rng: Rng) -> None:
        super().__init__(rng)
        self._queue: FairQueue[tuple[str, bool, str], Call] = FairQueue()
        self._queued: set[Call] = set()
        self._excess = 0
        """What the attempts in flight weigh beyond one each. It only falls in `refill`."""
        self.cut_off_us: int | None = None
        """When the connection was lost or fell silent, unless a node has been heard since."""

    def heard(self, now_us: int) -> None:
        """Record that something was received."""
        super().heard(now_us)
        self.cut_off_us = None

    def hold_back(self, *, holds: bool) -> None:
        """Stop or resume sending attempts, while another node is sought."""
        super().hold_back(holds=holds)
        if holds and self.cut_off_us is None:
            self.cut_off_us = self.now_us

    def lost_connection(self, now_us: int) -> None:
        """Handle a lost connection."""
        super().lost_connection(now_us)
        if self.cut_off_us is None:
            self.cut_off_us = now_us

    def _put(self, sender: Sender | None, request: Request) -> None:
        self.outbox.append((sender, request))

    def _can_send(self, call: Call) -> bool:
        return call not in self._queued and super()._can_send(call)

    def _send_if_due(self, call: Call, now_us: int) -> None:
        if call.sender is None or (
            len(self._attempts) + self._excess < WINDOW and not self._queued
        ):
            self._send(call, now_us)
        elif not call.request_id and call.due_us <= now_us and self._can_send(call):
            # A tenant's holders form a group of their own, or its flood would cost it its locks.
            group = call.sender.principal, call.is_urgent
            self._queue.add((*group, call.sender.address.rpartition(":")[0]), call, 1, group)
            self._queued.add(call)

    def _send(self, call: Call, now_us: int) -> None:
        attempts = call.attempts
        super()._send_if_due(call, now_us)
        if call.attempts > attempts:
            self._excess += call.weight - 1

    def _unanswered(self, call: Call, now_us: int) -> None:
        if call.request_id or call.sender is None:
            super()._unanswered(call, now_us)
        else:
            # It was not on the lost connection, so even a write that allows one attempt may still be sent.
            call.due_us = now_us

    @property
    def is_silent(self) -> bool:
        """Whether the node has not even answered the probes that follow an unanswered request."""
        return self.now_us - self._heard_us >= SILENT_US

    @property
    def has_room(self) -> bool:
        """Whether another call would be sent at once."""
        return self.connected and len(self._attempts) + self._excess < WINDOW and not self._queued

    def refill(self, now_us: int) -> None:
        """Send waiting calls while the window has room."""
        if self._excess:
            self._excess = sum([call.weight - 1 for call in self._attempts.values()])
        while self._queued and len(self._attempts) + self._excess < WINDOW:
            source, call = self._queue.take(1)
            self._queue.charge(source, call.weight)
            self._queued.remove(call)
            if not call.over:
                self._send(call, now_us)
                self._reschedule(call)
