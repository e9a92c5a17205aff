"""The threads of a node's audit: one records, one reads for clients and members, one fetches what this node lacks.

It owns the threads and who is told of what they did. It must not know what they do.
"""

import asyncio
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.audit.segments.backfill import Part
from raftlock.replica import handshake
from raftlock.replica.audit.jobs import AuditJob, AuditRunner, FillJob, FitJob
from raftlock.replica.audit.query_jobs import PartJob, RecordsJob, RecordsRead
from raftlock.replica.effects import Effects
from raftlock.replica.replica import Replica
from raftlock.server.audit.backfill import GapFilling, Standing
from raftlock.server.audit.disk_budget import spare_size
from raftlock.server.audit.query_thread import records_thread
from raftlock.server.runtime.disk_thread import DiskThread
from raftlock.transport.connections import Connection
from raftlock_wire import limits
from raftlock_wire.ids import NO_NODE

if TYPE_CHECKING:
    from raftlock.server.node import Node

FIT_EVERY_S = 0.25
"""The disk is measured this often, also while nothing is recorded: others may fill it, or free it."""


class AuditThreads:
    """What runs beside a node's replica for the audit. Everything is called on the loop."""

    def __init__(self, node: Node, replica: Replica) -> None:
        self._node = node
        self._replica = replica
        self._asked: deque[Connection] = deque()
        """Members that wait for a part, in the order of the jobs."""
        store, config = node.store, node.config
        self._stopped = False
        self._audit: DiskThread[AuditJob] | None = None
        self.gaps: GapFilling | None = None
        directory = None
        audit = store.audit
        if audit is not None:
            directory = config.data_dir / AUDIT_DIRECTORY
            self._audit = DiskThread(
                AuditRunner(audit), name="raftlock-audit", done=self._done, failed=node.fail
            )
            assert store.cluster_id is not None
            cluster_id = store.cluster_id
            self.gaps = GapFilling(
                directory,
                who=lambda first, last, offset: handshake.AuditAsk(
                    store.node_id, store.incarnation, NO_NODE, cluster_id, first, last, offset
                ),
                cluster_id=cluster_id,
                keep=audit.keep,
                standing=lambda: Standing(audit.kept, node.peer_addresses),
                submit=self._audit.submit,
                tls=node.certificates.to_members,
            )
        self._records = records_thread(
            directory, came=lambda: node.meter.frames_came, done=self._read, failed=node.fail
        )

    def start(self) -> None:
        """Start what does not run yet."""
        if self._audit is not None:
            self._audit.start()
            self._fit()
        if self.gaps is not None:
            self.gaps.start()

    def _fit(self) -> None:
        if self._audit is not None and not self._stopped:
            self._audit.submit(FitJob(partial(spare_size, self._node.config)))

    def submit(self, effects: Effects) -> None:
        """Have done what a turn wants."""
        for audit_job in effects.audit_jobs:
            assert self._audit is not None
            self._audit.submit(audit_job)
        for records_job in effects.record_jobs:
            self._records.submit(records_job)

    def stop(self, *, finish: bool) -> None:
        """End the threads. `finish`: after what was given to them."""
        self._stopped = True
        if self.gaps is not None:
            self.gaps.stop()
        for thread in (self._audit, self._records):
            if thread is not None and finish:
                thread.stop()

    def asked(self, connection: Connection, ask: handshake.AuditAsk) -> bool:
        """Have a part read for a member. Return false where too many wait."""
        if len(self._asked) >= limits.AUDIT_PARTS_MAX:
            return False
        self._asked.append(connection)
        self._records.submit(PartJob(ask.first, ask.last, ask.offset))
        return True

    def _done(self, job: AuditJob, result: Any) -> None:
        if isinstance(job, FillJob):
            assert self.gaps is not None
            self.gaps.done(result)
            return
        if isinstance(job, FitJob):
            # Only once this one is done, so that they do not pile up behind a slow disk.
            asyncio.get_running_loop().call_later(FIT_EVERY_S, self._fit)
        self._replica.audit_job_done(job, result)
        # Nearly all of them change nothing that a turn would act on, and the next turn takes them.
        if self._replica.wants_audit_jobs:
            self._node.wake()

    def _read(self, _: RecordsJob | PartJob, read: RecordsRead | Part) -> None:
        if isinstance(read, Part):
            connection = self._asked.popleft()
            connection.send(handshake.encode(handshake.AuditPart(*read)))
            connection.close()
            return
        self._replica.admission.records.done(read)
        self._node.wake()
