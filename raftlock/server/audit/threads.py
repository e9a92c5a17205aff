"""The audit's threads: one records, one reads for clients and peers, and one backfills missing segments."""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from raftlock.audit import AUDIT_DIRECTORY, AuditLog
from raftlock.audit.segments.backfill import Part
from raftlock.audit.segments.reader import Directory
from raftlock.replica import handshake
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.audit import AuditJob, AuditRunner, FillJob, FillOpenJob, FitJob
from raftlock.replica.jobs.queries import (
    BlockJob,
    PartJob,
    QueryJob,
    RecordsRead,
    RecordsRunner,
)
from raftlock.replica.peer_messages import AUDIT_NEEDS_SINCE
from raftlock.replica.replica import Replica
from raftlock.server.audit.backfill import BackfillView
from raftlock.server.audit.backfill_thread import BackfillThread
from raftlock.server.audit.disk_budget import spare_size
from raftlock.server.config.load import ServerConfig
from raftlock.server.data_dir import DataDir
from raftlock.server.meter import Meter
from raftlock.server.net.certificates import Certificates
from raftlock.server.runtime.disk_thread import DiskThread
from raftlock.transport.connections import Connection
from raftlock_wire import limits
from raftlock_wire.ids import NodeId

FIT_EVERY_S = 0.25
"""How often disk space is checked, even while nothing is recorded: other programs may use or free it."""
SLICE_S = 0.000_2
REST = 3
"""While the node is busy, the query thread sleeps this many times as long as it worked."""
PAGE_S = 0.5
"""A page is cut short after this long, because a client abandons an attempt after two seconds."""


def paced(
    frames_received: Callable[[], int],
    *,
    clock: Callable[[], float] = time.perf_counter,
    rest: Callable[[float], None] = time.sleep,
) -> Callable[[], bool]:
    """Return a callback to run after each record, which sleeps between slices and says whether the page has time left.

    A query competes with the event loop for the GIL, which changes hands promptly only when its holder gives it up. So
    the thread works for one slice, and then sleeps if `frames_received` shows that the loop had input. The loop waits
    at most for a slice or for one entry to be decoded, and an idle node reads at full speed.
    """
    began = clock()
    until = began + PAGE_S
    seen = frames_received()

    def has_time() -> bool:
        nonlocal began, seen
        now = clock()
        if now - began >= SLICE_S:
            before, seen = seen, frames_received()
            rest(REST * (now - began) if seen != before else 0)
            began = now = clock()
        return now < until

    return has_time


def start_query_thread(
    directory: Path | None,
    *,
    frames_received: Callable[[], int],
    done: Callable[[QueryJob, RecordsRead | Part], None],
    failed: Callable[[BaseException], None],
) -> DiskThread[QueryJob]:
    """Start the thread that reads audit records. `directory` is None if the audit is off."""
    runner = RecordsRunner(
        None if directory is None else Directory(directory), pace=partial(paced, frames_received)
    )
    thread = DiskThread(runner, name="raftlock-records", done=done, failed=failed)
    thread.start()
    return thread


class AuditHost(Protocol):
    """What the audit's threads need from the node."""

    meter: Meter
    certificates: Certificates

    @property
    def config(self) -> ServerConfig:
        """Return the node's configuration."""

    @property
    def store(self) -> DataDir:
        """Return the data directory."""

    @property
    def peer_addresses(self) -> dict[NodeId, str]:
        """Return the address of every peer. Must be thread-safe."""

    def wake(self) -> None:
        """Schedule a turn."""

    def fail(self, error: BaseException) -> None:
        """Stop the node with an error."""


class AuditThreads:
    """Runs the replica's audit jobs and returns their results to it. The public methods are called on the event loop."""

    def __init__(self, node: AuditHost, replica: Replica) -> None:
        self._node = node
        self._replica = replica
        self._asked: deque[Connection] = deque()
        """Peers that are waiting for a segment part, in the order of their jobs."""
        store, config = node.store, node.config
        self._stopped = False
        self._audit: DiskThread[AuditJob] | None = None
        self.backfill: BackfillThread | None = None
        directory = None
        audit = store.audit
        if audit is not None:
            directory = config.data_dir / AUDIT_DIRECTORY
            self._audit = DiskThread(
                AuditRunner(audit), name="raftlock-audit", done=self._done, failed=node.fail
            )
            assert store.cluster_id is not None
            self.backfill = BackfillThread(
                directory,
                node_id=store.node_id,
                incarnation=store.incarnation,
                cluster_id=store.cluster_id,
                keep=audit.keep,
                view=partial(self._view, audit),
                submit=self._audit.submit,
                tls=node.certificates.to_members,
            )
        self._records = start_query_thread(
            directory,
            frames_received=lambda: node.meter.frames_received,
            done=self._read,
            failed=node.fail,
        )

    def _view(self, audit: AuditLog) -> BackfillView:
        """Runs on the backfill thread, and reads only attributes that are replaced as a whole."""
        others, versions = self._node.peer_addresses, self._replica.versions
        return BackfillView(
            installed_index=audit.installed_index,
            lacking=audit.lacking,
            missing_from=audit.missing_from,
            kept=audit.kept,
            others=others,
            older=frozenset(p for p in others if versions.last_announced(p) < AUDIT_NEEDS_SINCE),
            shipped=self._replica.recorder.shipped_spans or (),
        )

    def start(self) -> None:
        """Start recording and backfill. The query thread is already running."""
        if self.backfill is not None:
            self.backfill.start()
        if self._audit is not None:
            self._audit.start()
            self._fit()

    def _fit(self) -> None:
        if self.backfill is not None:
            self._replica.audit_copies.found = self.backfill.filler.needs
        if self._audit is not None and not self._stopped:
            self._audit.submit(FitJob(partial(spare_size, self._node.config)))

    def submit(self, effects: Effects) -> None:
        """Queue the audit jobs of a turn."""
        for audit_job in effects.audit_jobs:
            assert self._audit is not None
            self._audit.submit(audit_job)
        for records_job in effects.record_jobs:
            self._records.submit(records_job)

    def stop(self, *, finish: bool) -> None:
        """Stop the threads. With `finish`, wait for their queued jobs."""
        self._stopped = True
        if self.backfill is not None:
            self.backfill.stop()
        for thread in (self._audit, self._records):
            if thread is not None and finish:
                thread.stop()

    def asked(self, connection: Connection, ask: handshake.AuditRequest) -> bool:
        """Queue the read of a segment part for a peer. Return False if too many are queued."""
        if len(self._asked) >= limits.AUDIT_PARTS_MAX:
            return False
        self._asked.append(connection)
        if isinstance(ask, handshake.AuditAsk):
            self._records.submit(PartJob(ask.first, ask.last, ask.offset))
        else:
            self._records.submit(BlockJob(ask.first, ask.number, ask.offset))
        return True

    def _done(self, job: AuditJob, result: Any) -> None:
        if isinstance(job, FillJob | FillOpenJob):
            assert self.backfill is not None
            self.backfill.done(result)
            return
        if isinstance(job, FitJob):
            # Scheduled only now, so that these jobs cannot pile up behind a slow disk.
            asyncio.get_running_loop().call_later(FIT_EVERY_S, self._fit)
        self._replica.audit_job_done(job, result)
        # Most results need no action, and can wait for the next turn.
        if self._replica.wants_audit_jobs:
            self._node.wake()

    def _read(self, _: QueryJob, read: RecordsRead | Part) -> None:
        if isinstance(read, Part):
            connection = self._asked.popleft()
            connection.send(handshake.encode(handshake.AuditPart(*read)))
            connection.close()
            return
        self._replica.audit_queries.done(read)
        self._node.wake()
