"""Schedules WAL writes, and holds back the messages that depend on them.

Only one write is in flight at a time, so only the last record can be torn; writes that arrive
meanwhile form the next record. Between writes, the log is sealed and its next segment is
preallocated, which is also how a full disk is detected.
"""

from collections import deque

from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.jobs.disk import PrepareJob, SealJob, WriteDone, WriteJob
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock.storage import Prepared
from raftlock_wire.entry import Write

SEAL_AFTER_US = 20_000
SLICE_EVERY_US = 100_000
"""The interval between preallocation slices while the log is busy, unless they fall behind.

A slice after every write would slow the disks of all nodes at the same time.
"""
ROOM_EVERY_US = 1_000_000
"""How often to check whether a full disk has space again."""


class LogWriter:
    """Tracks log writes as they go from queued to in flight to durable."""

    def __init__(self, scheduler: Scheduler, effects: Effects) -> None:
        self._effects = effects
        self._writes: list[Write] = []
        self._held: deque[tuple[int, PeerFrame]] = deque()
        self.since_us: int | None = None
        """When the write in flight began, or None if there is none."""
        self.durable = 0
        """All writes up to this number are durable."""
        self.room = True
        """Whether there is disk space to preallocate the next segment."""
        self._room_tried_us = 0
        self._out_of_space = False
        self._preparing = False
        self._sealed = True
        self._last_us = 0
        self._sealing = scheduler.task(self._seal, Stage.BACKGROUND)

    # Writes

    def write(self, write: Write, now_us: int) -> None:
        """Queue a write, and start it if none is in flight."""
        self._writes.append(write)
        if self.since_us is None:
            self._start(now_us)

    def _start(self, now_us: int) -> None:
        self._effects.jobs.append(WriteJob(tuple(self._writes)))
        self._writes.clear()
        self.since_us = now_us

    def written(self, done: WriteDone, now_us: int) -> None:
        """Handle the completion of the write in flight, and send the frames that waited for it."""
        self.durable = done.number
        self.since_us = None
        self._last_us = now_us
        self._sealed = False
        self._sealing.wake_at(now_us + SEAL_AFTER_US, SEAL_AFTER_US)
        # Start the next write before this turn issues any other job: a snapshot from a newer term
        # must not be installed before that term is durable.
        if self._writes:
            self._start(now_us)
        while self._held and self._held[0][0] <= self.durable:
            self._effects.peer_frames.append(self._held.popleft()[1])
        if done.is_prepared or self._out_of_space:
            return
        if done.is_behind or self._slice_is_due(now_us):
            self.prepare()

    @property
    def is_waited_for(self) -> bool:
        """Return whether a queued write or a held frame is waiting for the write in flight."""
        return bool(self._writes or self._held)

    # Messages that wait for a write

    def send(self, frame: PeerFrame, after_write: int) -> None:
        """Send a frame as soon as the write with this number is durable."""
        if after_write <= self.durable:
            self._effects.peer_frames.append(frame)
        else:
            self._held.append((after_write, frame))

    # Preallocation

    def prepare(self) -> None:
        """Issue a PrepareJob, unless one is in flight."""
        if not self._preparing:
            self._preparing = True
            self._effects.jobs.append(PrepareJob())

    def _slice_is_due(self, now_us: int) -> bool:
        # A sealed log is idle, so a slice delays no write.
        return self._sealed or not self.room or now_us - self._room_tried_us >= SLICE_EVERY_US

    def prepared(self, result: Prepared, now_us: int) -> None:
        """Handle the result of a PrepareJob, and issue the next one if it is due."""
        self._preparing = False
        self._out_of_space = result is Prepared.NO_ROOM
        self._room_tried_us = now_us
        if result in (Prepared.MORE, Prepared.BEHIND):
            # This does not prove that a full disk has space again. Each attempt starts over, and
            # its first slices may only reuse the space that the previous attempt released.
            if self.since_us is None and (result is Prepared.BEHIND or self._slice_is_due(now_us)):
                self.prepare()
            return
        room = result is Prepared.READY
        if room != self.room:
            self.room = room
            self._effects.notice("disk_has_room" if room else "disk_full")

    def retry_preallocation(self, now_us: int) -> None:
        """Retry preallocation on a full disk, if a retry is due."""
        if self._out_of_space and now_us - self._room_tried_us >= ROOM_EVERY_US:
            self.prepare()

    # Sealing

    def _seal(self, now_us: int) -> None:
        """Seal the log if it has been idle, so that later damage is not mistaken for a torn write."""
        if self._sealed or self.since_us is not None:
            return
        if now_us < self._last_us + SEAL_AFTER_US:
            self._sealing.wake_at(self._last_us + SEAL_AFTER_US, SEAL_AFTER_US)
        else:
            self._sealed = True
            self._effects.jobs.append(SealJob())
            self.prepare()

    def queue_lengths(self) -> dict[str, int]:
        """Return the length of each queue, by name."""
        return {"writes": len(self._writes), "messages_held_for_disk": len(self._held)}
