"""Measurements that need a real clock or socket: turns, event loop stalls, traffic and disk latency.

The replica keeps its own counters, and `samples` turns both into metrics.
"""

import asyncio
import re
import time
from typing import Any

from raftlock.replica.jobs.disk import Job, JobRunner, SaveSnapshotJob, WriteJob
from raftlock.storage import Store
from raftlock.telemetry.counters import Counters
from raftlock.telemetry.histogram import DURATION_US, Histogram
from raftlock.telemetry.metrics import CLIENT_REASONS, PEER_REASONS
from raftlock_wire.ids import NodeId

WATCH_EVERY_S = 0.05


class Traffic:
    """Frames and bytes in one direction."""

    __slots__ = ("bytes", "frames")

    def __init__(self) -> None:
        self.frames = 0
        self.bytes = 0

    def add(self, size: int) -> None:
        """Count a frame."""
        self.frames += 1
        self.bytes += size


class Meter:
    """A node's counters and histograms since it started."""

    def __init__(self) -> None:
        self.turns = Histogram(DURATION_US)
        self.stalls = Histogram(DURATION_US)
        self.longest_stall_us = 0
        self.from_clients = Traffic()
        self.to_clients = Traffic()
        self.from_peers = Traffic()
        self.to_peers = Traffic()
        self.connections_accepted = 0
        self.connections_refused = 0
        self.clients_refused = dict.fromkeys(CLIENT_REASONS, 0)
        self.peers_refused = dict.fromkeys(PEER_REASONS, 0)
        self.refused_by: dict[NodeId, int] = {}
        """How often each peer has refused this node's hello."""
        self.notices: dict[str, int] = {}
        """Counts of the replica's events (elected, stepped_down, leader, snapshot_saved, ...) by name."""
        self.snapshot_size = 0
        self.snapshots = Histogram(DURATION_US)
        self._watch: asyncio.TimerHandle | None = None

    def turn(self, began_us: int, ended_us: int, counters: Counters | None) -> None:
        """Record a turn, including the time spent sending its output."""
        took_us = ended_us - began_us
        self.turns.observe(took_us)
        # The stall timer sees only the part of a stall after its deadline, which can be 50 ms less.
        self.longest_stall_us = max(self.longest_stall_us, took_us)
        if counters is not None and counters.answered_since:
            counters.turn_ended(ended_us)

    @property
    def frames_received(self) -> int:
        """Return the number of frames received from clients and peers. Thread-safe."""
        return self.from_clients.frames + self.from_peers.frames

    def notice(self, event: str) -> None:
        """Count an event of the replica."""
        self.notices[event] = self.notices.get(event, 0) + 1

    def snapshot_saved(self, size: int, took_us: int) -> None:
        """Record a snapshot on the loop, where it is counted, so that every scrape is consistent."""
        self.snapshot_size = size
        self.snapshots.observe(took_us)

    def watch(self, loop: asyncio.AbstractEventLoop) -> None:
        """Measure every 50 ms how late the event loop runs. Each timer starts from now, so a stall counts once."""
        due = loop.time() + WATCH_EVERY_S

        def measure() -> None:
            late_us = max(0, int((loop.time() - due) * 1e6))
            self.stalls.observe(late_us)
            self.longest_stall_us = max(self.longest_stall_us, late_us)
            self.watch(loop)

        self._watch = loop.call_at(due, measure)

    def stop(self) -> None:
        """Stop measuring stalls."""
        if self._watch is not None:
            self._watch.cancel()


class TimedRunner(JobRunner):
    """Runs and times disk jobs. Only the disk thread writes the measurements; the event loop reads them."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.syncs = Histogram(DURATION_US)
        self.written_bytes = 0
        self.others: dict[str, Histogram] = {}
        """By the job's name: seal, prepare, save_snapshot, compact, ..."""
        self.snapshot_took_us = 0
        """The duration of the latest snapshot. The next cannot begin before the loop has seen its end."""
        self._snapshot_began_ns = 0

    def run(self, job: Job) -> Any:
        """Run and time one job."""
        began_ns = time.monotonic_ns()
        result = super().run(job)
        took_us = (time.monotonic_ns() - began_ns) // 1_000
        if isinstance(job, WriteJob):
            self.syncs.observe(took_us)
            self.written_bytes += sum([len(e.data) for write in job.writes for e in write.entries])
            return result
        name = job_name(job)
        histogram = self.others.get(name)
        if histogram is None:
            # Replace the dict instead of mutating it: the event loop may be iterating over it.
            histogram = Histogram(DURATION_US)
            self.others = {**self.others, name: histogram}
        histogram.observe(took_us)
        if isinstance(job, SaveSnapshotJob):
            if job.first is not None:
                self._snapshot_began_ns = began_ns
            if job.last:
                self.snapshot_took_us = (time.monotonic_ns() - self._snapshot_began_ns) // 1_000
        return result


def job_name(job: Job) -> str:
    """Return a job's metric label: SaveSnapshotJob becomes save_snapshot."""
    words = re.findall("[A-Z][a-z]*", type(job).__name__.removesuffix("Job"))
    return "_".join(words).lower()
