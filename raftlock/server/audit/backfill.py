"""Fetches the audit segments that this node lacks from the other members, a part at a time, in the background.

It owns the thread, its pace, and its own short connections to the peer ports: the links of consensus carry none of it.
It must not know what a segment holds: `raftlock.audit.segments.backfill` says what to believe.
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

from raftlock.audit import AuditDamaged, Finished, Keep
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
from raftlock.audit.segments.retention import FETCHED, Kept
from raftlock.replica import handshake
from raftlock.replica.audit.jobs import FillJob
from raftlock.telemetry import logs
from raftlock.transport.blocking import connect, interrupt, receive
from raftlock.transport.frames import frame
from raftlock_wire import limits
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NodeId

log = logging.getLogger("raftlock.gaps")

LOOK_EVERY_S = 5.0
LOOK_EVERY_MAX_S = 600.0
"""After looks that filled nothing the next one is later, up to this: nobody has what is missing, for now."""
ASK_TIMEOUT_S = 2.0
DISK_FREE_MIN = 256 << 20
"""What a fetched segment leaves free on the disk at least: it must never be what fills it."""

type Ask = Callable[[int, int, int, int], Part]
"""(node, first, last, offset) to that part. Raises OSError or BadFrame for a node that gives no answer."""


class Standing(NamedTuple):
    """What the filler must know of its node now. Made on the loop, read by the thread."""

    kept: Kept
    others: Mapping[NodeId, str]
    """The other members and their peer addresses."""


class Spool:
    """The file that a segment is gathered in."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / FETCHED
        self._fd = -1

    def begin(self) -> None:
        """Empty it."""
        self.close()
        self._path.unlink(missing_ok=True)
        self._fd = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)

    def write(self, data: bytes) -> None:
        """Add to its end."""
        view = memoryview(data)
        while view:
            view = view[os.write(self._fd, view) :]

    def pread(self, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset`."""
        return os.pread(self._fd, size, offset)

    def end(self) -> None:
        """Make it durable."""
        os.fdatasync(self._fd)
        self.close()

    def drop(self) -> None:
        """Remove it."""
        self.close()
        self._path.unlink(missing_ok=True)

    def close(self) -> None:
        """Let go of the file."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def free_bytes(self) -> int:
        """Return what is free on its disk."""
        stat = os.statvfs(self._path.parent)
        return stat.f_bavail * stat.f_frsize


class Filler:
    """Fills gaps, a segment a step. One thread at a time may call it."""

    def __init__(
        self,
        directory: Path,
        *,
        cluster_id: str,
        keep: Keep,
        ask: Ask,
        fill: Callable[[int], Finished | None],
        rest: Callable[[int], None],
    ) -> None:
        """`fill` puts the spooled segment in its place; `rest` is told of bytes that were moved, and sets the pace."""
        self._files = Directory(directory)
        self._spool = Spool(directory)
        self._cluster_id = cluster_id
        self._keep = keep
        self._ask = ask
        self._fill = fill
        self._rest = rest
        self.filled = 0
        """Segments that came from other nodes, since the start of the process."""
        self.refused = 0
        """Segments that came and were not what the chain vouches for."""
        self.fetched_size = 0

    def step(self, standing: Standing) -> bool:
        """Fetch one segment. Return whether there may be more; False: nobody has what is missing, or nothing is."""
        if not standing.kept.gaps or not standing.others:
            return False
        try:
            for wanted in gaps_to_fill(self._files):
                for peer in random.sample(sorted(standing.others), len(standing.others)):
                    if self._from(peer, wanted, standing.kept):
                        return True
        except OSError:
            # The limits took a file away meanwhile, or this disk does not do it now. What must not be lost is written
            # by others, and they meet its errors too.
            return False
        except AuditDamaged as damage:
            logs.event(log, "audit_fetch_refused", level=logging.WARNING, why=str(damage))
        return False

    def _from(self, peer: NodeId, wanted: Wanted, kept: Kept) -> bool:
        """Fetch the last segment of a gap from a member. Return whether it is in its place."""
        try:
            part = self._ask(peer, 0, wanted.gap.last, 0)
            if not part.size:
                return False
            header = check_head(part, wanted, cluster_id=self._cluster_id)
            size = part.size
            if not self._has_room(header, size, kept) or not self._gather(
                peer, header, part, wanted
            ):
                return False
            check_blocks(self._spool.pread, header, size, rest=self._rest)
            self._spool.end()
        except AuditDamaged as damage:
            self.refused += 1
            self._spool.drop()
            logs.event(
                log, "audit_fetch_refused", level=logging.WARNING, peer=peer, why=str(damage)
            )
            return False
        except OSError, BadFrame:
            # It is away, or an older build that does not know the question, or this disk is full: later.
            self._spool.drop()
            return False
        finished = self._fill(wanted.gap.first)
        if finished is None:
            return False
        self.filled += 1
        logs.event(log, "audit_filled", first=finished.first, last=finished.last, peer=peer)
        return True

    def _has_room(self, header: Header, size: int, kept: Kept) -> bool:
        return self._spool.free_bytes() >= size + DISK_FREE_MIN and fits(
            self._files, header, size, held=kept.held, keep=self._keep
        )

    def _gather(self, peer: NodeId, header: Header, part: Part, wanted: Wanted) -> bool:
        """Write the whole file to the spool, from its first part on. Return whether all of it came."""
        size, offset = part.size, 0
        self._spool.begin()
        while True:
            data = part.data[: size - offset]
            self._spool.write(data)
            offset += len(data)
            self.fetched_size += len(data)
            self._rest(len(data))
            if offset == size:
                return True
            part = self._ask(peer, header.first, wanted.gap.last, offset)
            if part.size != size or not part.data:
                # It was deleted there meanwhile.
                self._spool.drop()
                return False


class Ending(Exception):
    """The node is being stopped."""


class GapFilling:
    """The thread. The loop calls start, stop and done; everything else is the thread's."""

    def __init__(
        self,
        directory: Path,
        *,
        who: Callable[[int, int, int], handshake.AuditAsk],
        cluster_id: str,
        keep: Keep,
        standing: Callable[[], Standing],
        submit: Callable[[FillJob], None],
        tls: Callable[[], ssl.SSLContext | None],
    ) -> None:
        """`who` makes a question in this node's name; `submit` gives the audit thread a job."""
        self._who = who
        self._standing = standing
        self._submit = submit
        self._tls = tls
        self._ending = threading.Event()
        self._results: queue.SimpleQueue[Finished | None] = queue.SimpleQueue()
        self._sock: socket.socket | None = None
        self._thread = threading.Thread(target=self._run, name="raftlock-gaps", daemon=True)
        self.filler = Filler(
            directory,
            cluster_id=cluster_id,
            keep=keep,
            ask=self._ask,
            fill=self._fill,
            rest=self._rest,
        )

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """End the thread."""
        self._ending.set()
        sock = self._sock
        if sock is not None:
            try:
                interrupt(sock)
            except OSError as error:
                # It was closed, or is not connected yet: a call ends by its timeout at the latest.
                if error.errno not in (errno.ENOTCONN, errno.EBADF):
                    raise
        if self._thread.is_alive():
            # A name server that does not answer may hold it for longer: no reason for the node not to end.
            self._thread.join(ASK_TIMEOUT_S)

    def done(self, result: Finished | None) -> None:
        """Learn what became of a FillJob."""
        self._results.put(result)

    # the thread

    def _run(self) -> None:
        wait_s = LOOK_EVERY_S
        try:
            while not self._ending.wait(wait_s * random.uniform(0.5, 1.0)):
                gaps = self._standing().kept.gaps
                more = False
                while self.filler.step(self._standing()):
                    more = True
                wait_s = LOOK_EVERY_S if more or not gaps else min(2 * wait_s, LOOK_EVERY_MAX_S)
        except Ending:
            return

    def _rest(self, size: int) -> None:
        if self._ending.wait(size / limits.AUDIT_FETCH_BYTES_PER_S):
            raise Ending

    def _fill(self, gap_first: int) -> Finished | None:
        self._submit(FillJob(gap_first))
        while not self._ending.is_set():
            try:
                return self._results.get(timeout=0.1)
            except queue.Empty:
                continue
        raise Ending

    def _ask(self, peer: int, first: int, last: int, offset: int) -> Part:
        if self._ending.is_set():
            raise Ending
        endpoint = self._standing().others.get(NodeId(peer))
        if endpoint is None:
            raise ConnectionError("the node is no longer a member")
        question = handshake.encode(self._who(first, last, offset)._replace(to_id=NodeId(peer)))
        with connect(endpoint, timeout_s=ASK_TIMEOUT_S, tls=self._tls()) as sock:
            self._sock = sock
            try:
                sock.sendall(frame(question))
                size = int.from_bytes(receive(sock, 4), "big")
                if size > 2 * limits.AUDIT_PART_SIZE_MAX:
                    raise BadFrame(f"the audit segment part of {size} bytes is too large")
                answer = handshake.decode(receive(sock, size))
            finally:
                self._sock = None
        if not isinstance(answer, handshake.AuditPart):
            raise BadFrame("the answer is not an audit segment part")
        return Part(*answer)
