"""Client frames that have arrived and are not decoded yet.

A turn handles a bounded amount of them. Each principal gets a fair share of that, which its
connections share in turn. A client that floods the node therefore delays itself, and hardly anybody else.
"""

import re
from collections.abc import Callable

from raftlock.replica.admission.backlog import Backlog, Frame
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.tenants.tenants import Tenants
from raftlock_wire import limits
from raftlock_wire.requests import KeepAlive, KeepLease, Renew

type Handler = Callable[[ClientConnection, bytes], int]
"""Handles a payload, and returns the work that it took."""

_RENEWALS = re.compile(
    rb"(?:[\x91-\x9f]|\xdc..)[\x90-\x9f][%s]"
    % re.escape(bytes([Renew.code, KeepAlive.code, KeepLease.code])),
    re.DOTALL,
)
"""How a frame begins whose first request renews a lease or a session: two array headers and a code."""


class Inbox:
    """A bounded queue of frames, in order for each connection."""

    def __init__(self) -> None:
        self.size = 0
        """Bytes of all frames that wait, including those that wait for a leader."""
        self.tenants = Tenants()
        self.overflow: list[tuple[ClientConnection, bytes]] = []
        """Frames that arrived while the inbox was full, and must be refused."""
        self.held_back: list[tuple[ClientConnection, Frame]] = []
        """Frames that wait until this node, a new leader, serves."""
        self.backlog = Backlog()
        self._arrived: list[tuple[ClientConnection, Frame]] = []
        self._dropped: set[ClientConnection] = set()
        """Connections whose frames are ignored until the end of the turn."""

    def add(self, origin: ClientConnection, payload: bytes, since_us: int) -> None:
        """Queue a frame that has arrived after this time on the lease clock."""
        size = len(payload) + limits.FRAME_KEPT_SIZE
        if not origin.tenant.is_recent:
            self._find_tenant(origin)
        tenant = origin.tenant
        # Neither a connection nor a tenant may hold more than is free, so room remains for others.
        own_size = origin.waiting_size + (tenant.size if tenant.has_rivals else 0)
        if self.size + size + own_size > limits.WAITING_SIZE_MAX:
            self.overflow.append((origin, payload))
            return
        self.size += size
        origin.waiting_size += size
        tenant.size += size
        self._arrived.append((origin, (payload, since_us)))

    def _find_tenant(self, origin: ClientConnection) -> None:
        tenant = self.tenants.of(origin.principal)
        if tenant is not origin.tenant:
            origin.join(tenant)
            # Frames that came with the hello must not stay in the group of anonymous clients.
            for frame in self.backlog.drop(origin):
                self._queue(origin, frame)

    def _queue(self, origin: ClientConnection, frame: Frame) -> None:
        # A tenant's holders form a group of their own. Otherwise a renewal would wait for a round of
        # all its connections, and thousands that flood would cost it its own locks.
        is_holder = origin not in self.backlog and _RENEWALS.match(frame[0]) is not None
        self.backlog.add(origin, frame, limits.TURN_SHARE, (origin.tenant, is_holder))

    def charge(self, origin: ClientConnection, size: int) -> None:
        """Count bytes of a connection as waiting, or with a negative size, as waiting no longer."""
        self.size += size
        origin.waiting_size += size
        origin.tenant.size += size

    def drop(self, origin: ClientConnection) -> None:
        """Discard the frames of a connection that can no longer be answered."""
        self._dropped.add(origin)
        frames = self.backlog.drop(origin)
        self.charge(origin, -sum(len(payload) + limits.FRAME_KEPT_SIZE for payload, _ in frames))

    def release_held_back(self) -> None:
        """Queue the frames that were held back, ahead of those that arrived after them."""
        later = [self.backlog.take(limits.TURN_SHARE) for _ in range(len(self.backlog))]
        self._arrived[:0] = [*self.held_back, *later]
        self.held_back = []

    def elected(self, stamp_us: int) -> None:
        """Date all frames to the election: they precede every deadline of the new leader (L7)."""
        self.release_held_back()
        self._arrived = [(origin, (payload, stamp_us)) for origin, (payload, _) in self._arrived]

    def handled_until_us(self, stamp_us: int) -> int:
        """Return the time up to which every frame has been handled."""
        return self.backlog.oldest_us if self.backlog.count else stamp_us

    def drain(self, handler: Handler, *, holds_back: bool) -> None:
        """Handle one turn's worth of frames. With `holds_back`, handle nothing but hellos."""
        arrived, self._arrived = self._arrived, []
        backlog = self.backlog
        if not backlog.count and self._fits_turn(arrived):
            for origin, frame in arrived:
                self._handle(origin, frame, handler, holds_back)
            return
        for origin, frame in arrived:
            self._queue(origin, frame)
        work_left = limits.TURN_WORK_MAX
        while backlog.count and work_left > 0:
            origin, frame = backlog.take(limits.TURN_SHARE)
            work = self._handle(origin, frame, handler, holds_back)
            backlog.charge(origin, work)
            work_left -= work

    def _fits_turn(self, arrived: list[tuple[ClientConnection, Frame]]) -> bool:
        """Return whether the frames are so few, and so evenly spread, that order does not matter."""
        count = len(arrived)
        if count > limits.TURN_FRAMES_FEW or self.size > limits.TURN_SIZE_FEW:
            return False
        if count <= limits.TURN_FRAMES_OF_ANYONE:
            return True
        return 2 * len({origin for origin, _ in arrived}) > count

    def _handle(
        self, origin: ClientConnection, frame: Frame, handler: Handler, holds_back: bool
    ) -> int:
        if holds_back and (origin.greeted or not origin.local):
            self.held_back.append((origin, frame))
            return 0
        payload, _ = frame
        size = len(payload) + limits.FRAME_KEPT_SIZE
        self.size -= size
        origin.waiting_size -= size
        origin.tenant.size -= size
        if not origin.tenant.is_recent:
            self._find_tenant(origin)
        return 0 if origin in self._dropped else handler(origin, payload)

    def end_turn(self) -> None:
        """Forget the dropped connections, none of whose frames are left."""
        self._dropped.clear()
