"""Runs backfill in the background and at a limited rate.

Each part travels on a short-lived connection of its own, so backfill never delays Raft's messages.
"""

import errno
import queue
import random
import socket
import ssl
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from raftlock.audit import Finished, RetentionPolicy
from raftlock.audit.segments.backfill import Part
from raftlock.replica import handshake
from raftlock.replica.jobs.audit import FillJob, FillOpenJob
from raftlock.server.audit.backfill import Backfiller, BackfillView
from raftlock.transport.blocking import connect, interrupt, receive
from raftlock.transport.frames import frame
from raftlock_wire import limits
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NodeId

POLL_EVERY_S = 0.5
RETRY_AFTER_MAX_S = 600.0
"""The pause between attempts doubles up to this while no member has what is missing."""
RETRY_NEEDED_AFTER_MAX_S = 60.0
"""The limit while a member may have it, since its removal may be waiting."""
ASK_TIMEOUT_S = 2.0


class Stopped(Exception):
    """Unwinds the backfill thread when the node stops."""


class BackfillThread:
    """Runs a `Backfiller` on a thread. The event loop calls only `start`, `stop` and `done`."""

    def __init__(
        self,
        directory: Path,
        *,
        node_id: NodeId,
        incarnation: str,
        cluster_id: str,
        keep: RetentionPolicy,
        view: Callable[[], BackfillView],
        submit: Callable[[FillJob | FillOpenJob], None],
        tls: Callable[[], ssl.SSLContext | None],
    ) -> None:
        """`submit` queues a job for the audit thread."""
        self._node_id, self._incarnation, self._cluster_id = node_id, incarnation, cluster_id
        self._view = view
        self._submit = submit
        self._tls = tls
        self._stopping = threading.Event()
        self._results: queue.SimpleQueue[Finished | None] = queue.SimpleQueue()
        self._sock: socket.socket | None = None
        self._thread = threading.Thread(target=self._run, name="raftlock-gaps", daemon=True)
        self.filler = Backfiller(
            directory,
            cluster_id=cluster_id,
            keep=keep,
            ask=partial(self._ask, handshake.AuditAsk),
            ask_block=partial(self._ask, handshake.AuditBlockAsk),
            fill=self._fill,
            throttle=self._throttle,
        )

    def start(self) -> None:
        """Start the thread. A node that lacks nothing says so at once, which takes no I/O."""
        view = self._view()
        if not (view.kept.gaps or view.missing_from):
            self.filler.step(view)
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread, interrupting any transfer."""
        self._stopping.set()
        sock = self._sock
        if sock is not None:
            try:
                interrupt(sock)
            except OSError as error:
                # The socket is closed or still connecting, and then its timeout ends the attempt.
                if error.errno not in (errno.ENOTCONN, errno.EBADF):
                    raise
        if self._thread.is_alive():
            # An unresponsive DNS server can block the thread for longer, which must not delay shutdown.
            self._thread.join(ASK_TIMEOUT_S)

    def done(self, result: Finished | None) -> None:
        """Hand the result of a FillJob to the thread."""
        self._results.put(result)

    # On the backfill thread

    def _run(self) -> None:
        filler, pause_s, due_s = self.filler, 0.0, 0.0
        try:
            while not self._stopping.wait(POLL_EVERY_S * random.uniform(0.5, 1.0)):
                if time.monotonic() < due_s and self._view().situation == filler.situation:
                    continue
                while filler.step(self._view()):
                    pass
                pause_max_s = RETRY_NEEDED_AFTER_MAX_S if filler.needs.peers else RETRY_AFTER_MAX_S
                pause_s = min(2 * pause_s, pause_max_s) if filler.failures > 1 else POLL_EVERY_S
                due_s = time.monotonic() + pause_s
        except Stopped:
            return

    def _throttle(self, size: int) -> None:
        if self._stopping.wait(size / limits.AUDIT_FETCH_BYTES_PER_S):
            raise Stopped

    def _fill(self, job: FillJob | FillOpenJob) -> Finished | None:
        self._submit(job)
        while not self._stopping.is_set():
            try:
                return self._results.get(timeout=0.1)
            except queue.Empty:
                continue
        raise Stopped

    def _ask(
        self,
        kind: type[handshake.AuditAsk | handshake.AuditBlockAsk],
        peer: NodeId,
        first: int,
        which: int,
        offset: int,
    ) -> Part:
        if self._stopping.is_set():
            raise Stopped
        endpoint = self._view().others.get(peer)
        if endpoint is None:
            raise ConnectionError("the node is no longer a member")
        request = handshake.encode(
            kind(self._node_id, self._incarnation, peer, self._cluster_id, first, which, offset)
        )
        with connect(endpoint, timeout_s=ASK_TIMEOUT_S, tls=self._tls()) as sock:
            self._sock = sock
            try:
                sock.sendall(frame(request))
                size = int.from_bytes(receive(sock, 4), "big")
                if size > 2 * limits.AUDIT_PART_SIZE_MAX:
                    raise BadFrame(f"the audit segment part of {size} bytes is too large")
                answer = handshake.decode(receive(sock, size))
            finally:
                self._sock = None
        if not isinstance(answer, handshake.AuditPart):
            raise BadFrame("the answer is not an audit segment part")
        return Part(*answer)
