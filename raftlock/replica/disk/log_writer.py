"""The log on its way to the disk: one write at a time, what waits for it, and the room ahead of it.

It owns the writes that wait and the one under way, the frames held until theirs is durable, when the log is sealed, and
whether there is room for its next segment (decisions 10 to 12). It must not know what is written, nor who leads.
"""

from collections import deque

from raftlock.replica.disk.jobs import PrepareJob, SealJob, WriteDone, WriteJob
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.storage import Prepared
from raftlock_wire.entry import Write

SEAL_AFTER_US = 20_000
SLICE_EVERY_US = 100_000
"""While the log is being written, slices are so far apart, unless they fall behind it. With one between any two writes,
preallocating a segment would occupy the disk for half a second, on all nodes at once."""
ROOM_EVERY_US = 1_000_000
"""While the disk is full, whether it still is is tried so often."""


class LogWriter:
    """The writes of the log, as the replica sees them: asked for, under way, durable."""

    def __init__(self, effects: Effects) -> None:
        self._effects = effects
        self._writes: list[Write] = []
        self._held: deque[tuple[int, PeerFrame]] = deque()
        self.since_us: int | None = None
        """When the write began that is under way; None: none is."""
        self.durable = 0
        """All writes up to this number are durable."""
        self.room = True
        """Whether the next segment of the log can be preallocated (decision 12)."""
        self._room_tried_us = 0
        self._found_none = False
        self._preparing = False
        self._sealed = True
        self._last_us = 0

    # writes

    def write(self, write: Write, now_us: int) -> None:
        """Write this after what was asked for before."""
        self._writes.append(write)
        if self.since_us is None:
            self._start(now_us)

    def _start(self, now_us: int) -> None:
        # One write at a time (decision 10): what comes meanwhile is the next record.
        self._effects.jobs.append(WriteJob(tuple(self._writes)))
        self._writes.clear()
        self.since_us = now_us

    def written(self, done: WriteDone, now_us: int) -> None:
        """Learn that the write under way is durable."""
        self.durable = done.number
        self.since_us = None
        self._last_us = now_us
        self._sealed = False
        # At once, before anything that later jobs of this turn lead to: a snapshot of a newer term must not be
        # installed before that term is durable.
        if self._writes:
            self._start(now_us)
        if done.is_prepared or self._found_none:
            return
        if done.is_behind or self._slice_is_due(now_us):
            self.prepare()

    @property
    def is_waited_for(self) -> bool:
        """Return whether a write, or a frame, waits for the end of the write that is under way."""
        return bool(self._writes or self._held)

    # what must not leave before a write is durable

    def send(self, frame: PeerFrame, after_write: int) -> None:
        """Send a frame as soon as the write with this number is durable."""
        if after_write <= self.durable:
            self._effects.peer_frames.append(frame)
        else:
            self._held.append((after_write, frame))

    def let_go(self) -> None:
        """Send the frames that waited for what is durable by now."""
        while self._held and self._held[0][0] <= self.durable:
            self._effects.peer_frames.append(self._held.popleft()[1])

    # the next segment

    def prepare(self) -> None:
        """Let a slice of the next segment be preallocated, or one of old files be freed: one at a time between the writes."""
        if not self._preparing:
            self._preparing = True
            self._effects.jobs.append(PrepareJob())

    def _slice_is_due(self, now_us: int) -> bool:
        # A sealed log rests: nobody waits for the disk.
        return self._sealed or not self.room or now_us - self._room_tried_us >= SLICE_EVERY_US

    def prepared(self, result: Prepared, now_us: int) -> None:
        """Learn whether there was room for a slice of the next segment, and go on if the next one is due."""
        self._preparing = False
        self._found_none = result is Prepared.NO_ROOM
        self._room_tried_us = now_us
        if result in (Prepared.MORE, Prepared.BEHIND):
            # Says nothing of a disk that was full: each try begins anew, and its first slices may only be the room that
            # the try before has given back.
            if self.since_us is None and (result is Prepared.BEHIND or self._slice_is_due(now_us)):
                self.prepare()
            return
        room = result is Prepared.READY
        if room != self.room:
            self.room = room
            self._effects.notice("disk_has_room" if room else "disk_full")

    def try_room(self, now_us: int) -> None:
        """Try a disk again that was full."""
        if self._found_none and now_us - self._room_tried_us >= ROOM_EVERY_US:
            self.prepare()

    # the seal

    def seal(self, now_us: int) -> None:
        """Seal the log when nothing was written for a while (decision 10)."""
        if not self._sealed and self.since_us is None and now_us - self._last_us >= SEAL_AFTER_US:
            self._sealed = True
            self._effects.jobs.append(SealJob())
            self.prepare()

    @property
    def wake_us(self) -> int | None:
        """Return when the log is to be sealed; None if it is, or will be later by what comes first."""
        # While a write is under way there is nothing to seal. The turn that learns of its end says when; this time may have
        # passed.
        if self._sealed or self.since_us is not None:
            return None
        return self._last_us + SEAL_AFTER_US

    def queue_lengths(self) -> dict[str, int]:
        """Return how much waits where."""
        return {"writes": len(self._writes), "messages_held_for_disk": len(self._held)}
