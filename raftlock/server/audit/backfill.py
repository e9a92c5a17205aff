"""Fetches missing audit segments from the other members, in the background and at a limited rate.

Each part travels on a short-lived connection of its own, so backfill never delays Raft's messages. Segments are
verified against the hash chain (`raftlock.audit.segments.backfill`), so peers need not be trusted.
"""

import errno
import logging
import os
import queue
import random
import socket
import ssl
import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from raftlock.audit import AuditDamaged, Finished, RetentionPolicy
from raftlock.audit.segments.backfill import (
    Part,
    Wanted,
    check_blocks,
    check_head,
    fits,
    gaps_to_fill,
)
from raftlock.audit.segments.format import Header
from raftlock.audit.segments.reader import Directory
from raftlock.audit.segments.retention import FETCHED, AuditUsage
from raftlock.replica import handshake
from raftlock.replica.audit.jobs import FillJob
from raftlock.telemetry import logs
from raftlock.transport.blocking import connect, interrupt, receive
from raftlock.transport.frames import frame
from raftlock_wire import limits
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NodeId

log = logging.getLogger("raftlock.gaps")

POLL_EVERY_S = 5.0
POLL_EVERY_MAX_S = 600.0
"""The polling interval doubles up to this while no member has the missing segments."""
ASK_TIMEOUT_S = 2.0
DISK_FREE_MIN = 256 << 20
"""Backfill always leaves this much disk space free."""

type Ask = Callable[[int, int, int, int], Part]
"""Fetches a part, given (node, first, last, offset). Raises OSError or BadFrame if the node does not answer."""


class BackfillView(NamedTuple):
    """The node's state as backfill needs it. Produced on the event loop and read by the backfill thread."""

    kept: AuditUsage
    others: Mapping[NodeId, str]
    """The other members and their peer addresses."""


class Spool:
    """The temporary file that a segment is downloaded to."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / FETCHED
        self._fd = -1

    def begin(self) -> None:
        """Start with an empty file."""
        self.close()
        self._path.unlink(missing_ok=True)
        self._fd = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)

    def write(self, data: bytes) -> None:
        """Append to the file."""
        view = memoryview(data)
        while view:
            view = view[os.write(self._fd, view) :]

    def pread(self, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset`."""
        return os.pread(self._fd, size, offset)

    def end(self) -> None:
        """Sync and close the file."""
        os.fdatasync(self._fd)
        self.close()

    def drop(self) -> None:
        """Delete the file."""
        self.close()
        self._path.unlink(missing_ok=True)

    def close(self) -> None:
        """Close the file, if it is open."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def free_bytes(self) -> int:
        """Return the free space on the file's disk."""
        stat = os.statvfs(self._path.parent)
        return stat.f_bavail * stat.f_frsize


class Backfiller:
    """Fills gaps in the audit log, one segment per step. Not thread-safe."""

    def __init__(
        self,
        directory: Path,
        *,
        cluster_id: str,
        keep: RetentionPolicy,
        ask: Ask,
        fill: Callable[[int], Finished | None],
        throttle: Callable[[int], None],
    ) -> None:
        """`fill` installs the downloaded segment. `throttle` is given each transfer's size and sleeps to limit the
        rate.
        """
        self._files = Directory(directory)
        self._spool = Spool(directory)
        self._cluster_id = cluster_id
        self._keep = keep
        self._ask = ask
        self._fill = fill
        self._throttle = throttle
        self.filled = 0
        """Segments installed since the process started."""
        self.refused = 0
        """Segments that failed verification against the hash chain."""
        self.fetched_size = 0

    def step(self, view: BackfillView) -> bool:
        """Fetch one segment. Return False if nothing is missing or no member has it."""
        if not view.kept.gaps or not view.others:
            return False
        try:
            for wanted in gaps_to_fill(self._files):
                for peer in random.sample(sorted(view.others), len(view.others)):
                    if self._fetch_from(peer, wanted, view.kept):
                        return True
        except OSError:
            # Retention deleted a file meanwhile, or the disk is failing. Backfill is optional: the writers of essential
            # data will meet a disk error too, and report it.
            return False
        except AuditDamaged as damage:
            logs.event(log, "audit_fetch_refused", level=logging.WARNING, why=str(damage))
        return False

    def _fetch_from(self, peer: NodeId, wanted: Wanted, kept: AuditUsage) -> bool:
        """Fetch the last segment of a gap from a member. Return whether it was installed."""
        try:
            part = self._ask(peer, 0, wanted.gap.last, 0)
            if not part.size:
                return False
            header = check_head(part, wanted, cluster_id=self._cluster_id)
            size = part.size
            if not self._has_room(header, size, kept) or not self._download(
                peer, header, part, wanted
            ):
                return False
            check_blocks(self._spool.pread, header, size, rest=self._throttle)
            self._spool.end()
        except AuditDamaged as damage:
            self.refused += 1
            self._spool.drop()
            logs.event(
                log, "audit_fetch_refused", level=logging.WARNING, peer=peer, why=str(damage)
            )
            return False
        except OSError, BadFrame:
            # The peer is down or too old to know this request, or our disk is full. A later step retries.
            self._spool.drop()
            return False
        finished = self._fill(wanted.gap.first)
        if finished is None:
            return False
        self.filled += 1
        logs.event(log, "audit_filled", first=finished.first, last=finished.last, peer=peer)
        return True

    def _has_room(self, header: Header, size: int, kept: AuditUsage) -> bool:
        return self._spool.free_bytes() >= size + DISK_FREE_MIN and fits(
            self._files, header, size, held=kept.held, keep=self._keep
        )

    def _download(self, peer: NodeId, header: Header, part: Part, wanted: Wanted) -> bool:
        """Download a segment to the spool, starting with the given part. Return whether it is complete."""
        size, offset = part.size, 0
        self._spool.begin()
        while True:
            data = part.data[: size - offset]
            self._spool.write(data)
            offset += len(data)
            self.fetched_size += len(data)
            self._throttle(len(data))
            if offset == size:
                return True
            part = self._ask(peer, header.first, wanted.gap.last, offset)
            if part.size != size or not part.data:
                # The peer deleted the segment meanwhile.
                self._spool.drop()
                return False


class Stopped(Exception):
    """Unwinds the backfill thread when the node stops."""


class BackfillThread:
    """Runs a `Backfiller` on a thread. The event loop calls only `start`, `stop` and `done`."""

    def __init__(
        self,
        directory: Path,
        *,
        make_request: Callable[[int, int, int], handshake.AuditAsk],
        cluster_id: str,
        keep: RetentionPolicy,
        view: Callable[[], BackfillView],
        submit: Callable[[FillJob], None],
        tls: Callable[[], ssl.SSLContext | None],
    ) -> None:
        """`make_request` builds a request in this node's name. `submit` queues a job for the audit thread."""
        self._make_request = make_request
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
            ask=self._ask,
            fill=self._fill,
            throttle=self._throttle,
        )

    def start(self) -> None:
        """Start the thread."""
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
        wait_s = POLL_EVERY_S
        try:
            while not self._stopping.wait(wait_s * random.uniform(0.5, 1.0)):
                gaps = self._view().kept.gaps
                more = False
                while self.filler.step(self._view()):
                    more = True
                wait_s = POLL_EVERY_S if more or not gaps else min(2 * wait_s, POLL_EVERY_MAX_S)
        except Stopped:
            return

    def _throttle(self, size: int) -> None:
        if self._stopping.wait(size / limits.AUDIT_FETCH_BYTES_PER_S):
            raise Stopped

    def _fill(self, gap_first: int) -> Finished | None:
        self._submit(FillJob(gap_first))
        while not self._stopping.is_set():
            try:
                return self._results.get(timeout=0.1)
            except queue.Empty:
                continue
        raise Stopped

    def _ask(self, peer: int, first: int, last: int, offset: int) -> Part:
        if self._stopping.is_set():
            raise Stopped
        endpoint = self._view().others.get(NodeId(peer))
        if endpoint is None:
            raise ConnectionError("the node is no longer a member")
        request = handshake.encode(
            self._make_request(first, last, offset)._replace(to_id=NodeId(peer))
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
