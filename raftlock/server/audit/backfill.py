"""Fetches missing audit records from the other members, and finds out which members this node still needs.

Whatever is fetched is verified against the hash chain (`raftlock.audit.segments.backfill`), so peers need not be trusted.
"""

import logging
import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from raftlock.audit import AuditDamaged, Finished, RetentionPolicy
from raftlock.audit.segments.backfill import (
    GapToFill,
    Part,
    check_blocks,
    check_head,
    file_size_max,
    fits,
    gaps_to_fill,
    is_shipped,
    read_block,
)
from raftlock.audit.segments.format import (
    HEADER_SIZE,
    ZERO_DIGEST,
    Header,
    decode_block,
    decode_header,
)
from raftlock.audit.segments.fragments import fragment_header
from raftlock.audit.segments.reader import Directory
from raftlock.audit.segments.retention import FETCHED, AuditUsage
from raftlock.replica.jobs.audit import FillJob, FillOpenJob
from raftlock.replica.members.audit_copies import Needs
from raftlock.server.audit.spool import Spool
from raftlock.telemetry import logs
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NO_NODE, NodeId

log = logging.getLogger("raftlock.gaps")

DISK_FREE_MIN = 256 << 20
"""Backfill always leaves this much disk space free."""
FAILURES_TO_CONCLUDE = 2
"""One failed attempt does not show that a peer lacks a segment: it may have been about to finish it."""
NO_ROOM = "this node's disk is too full"

type Ask = Callable[[NodeId, int, int, int], Part]
"""Calls `read_part` or `read_block` on a member. Raises OSError or BadFrame if it does not answer."""


class BackfillView(NamedTuple):
    """The node's state as backfill needs it."""

    kept: AuditUsage
    others: Mapping[NodeId, str]
    """The other members and their peer addresses."""
    older: frozenset[NodeId] = frozenset()
    """Those among them whose release serves only finished segments."""
    shipped: Sequence[tuple[int, int]] = ()
    installed_index: int = 0
    missing_from: int = 0
    lacking: Header | None = None
    """These three are the `AuditLog`'s."""

    @property
    def situation(self) -> object:
        """Return a value that changes when another attempt is worth making at once."""
        is_whole = not self.kept.gaps
        return self.installed_index, self.missing_from, is_whole, set(self.others), self.older


class Backfiller:
    """Fills gaps in the audit log, one segment per step. Other threads may read its public attributes."""

    def __init__(
        self,
        directory: Path,
        *,
        cluster_id: str,
        keep: RetentionPolicy,
        ask: Ask,
        ask_block: Ask,
        fill: Callable[[FillJob | FillOpenJob], Finished | None],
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
        self._ask_block = ask_block
        self._fill = fill
        self._throttle = throttle
        self.filled = 0
        """Segments installed since the process started."""
        self.refused = 0
        """Segments that failed verification against the hash chain."""
        self.fetched_size = 0
        self.needs = Needs(-1, frozenset())
        """Before the first step it is out of date, which means that every member is needed."""
        self.situation: object = None
        self.failures = 0
        """Consecutive steps in this situation that fetched nothing."""
        self._obstacles: dict[NodeId, str] = {}
        """The members from which this step could not get what they may have, and why."""

    def step(self, view: BackfillView) -> bool:
        """Fetch one segment. Return False if nothing is missing or no member has it."""
        if view.situation != self.situation:
            self.situation, self.failures = view.situation, 0
        self.failures += 1
        try:
            is_filled, obstacles = self._fetch_one(view)
        except OSError:
            # Retention deleted a file meanwhile, or the disk is failing. Backfill is optional: the writers of essential
            # data will meet a disk error too, and report it.
            return False
        except AuditDamaged as damage:
            logs.event(log, "audit_fetch_refused", level=logging.WARNING, why=str(damage))
            return False
        if is_filled:
            self.failures = 0
        if self.failures >= FAILURES_TO_CONCLUDE:
            obstacles.pop(NO_NODE, None)
            self.needs = Needs(view.installed_index, frozenset(obstacles))
        if self.failures == FAILURES_TO_CONCLUDE:
            for peer, why in obstacles.items():
                logs.event(log, "audit_needs", level=logging.WARNING, peer=peer, why=why)
        return is_filled

    def _fetch_one(self, view: BackfillView) -> tuple[bool, dict[NodeId, str]]:
        """Return whether a segment was installed, and otherwise the obstacles to those that are not shipped."""
        gaps = list(gaps_to_fill(self._files)) if view.kept.gaps else []
        unshipped = [one for one in gaps if not is_shipped(*one.gap[:2], view.shipped)]
        if self.failures <= FAILURES_TO_CONCLUDE:
            needed = view.others if unshipped or view.missing_from else ()
            self.needs = Needs(view.installed_index, frozenset(needed))
        obstacles = self._obstacles = {}
        peers = random.sample(sorted(view.others), len(view.others))
        if view.missing_from and self._fetch_open(view, peers):
            return True, {}
        for wanted in gaps:
            self._obstacles = obstacles if wanted in unshipped else {}
            if self._fetch_last(wanted, view, peers):
                return True, {}
        return False, obstacles

    def _fetch_open(self, view: BackfillView, peers: list[NodeId]) -> bool:
        """Fetch the blocks that the open segment lacks. Return whether it is whole now."""
        self._obstacles |= dict.fromkeys(view.older, "its release does not serve the open segment")
        peers = [peer for peer in peers if peer not in view.older]
        if (lacking := view.lacking) is None or not self._has_room(file_size_max(lacking)):
            for peer in peers:
                with self._asking(peer):
                    if self._ask_block(peer, view.missing_from, 1, 0).size:
                        self._obstacles[peer] = NO_ROOM
            return False
        is_fetched = self._assemble(lacking, bytes(HEADER_SIZE), peers)
        return is_fetched and self._install(FillOpenJob(lacking), peers)

    def _fetch_last(self, wanted: GapToFill, view: BackfillView, peers: list[NodeId]) -> bool:
        """Fetch the last segment of a gap, whole or in fragments. Return whether it was installed."""
        gap, newer = wanted.gap, [peer for peer in peers if peer not in view.older]
        # A zero digest means that this node's chain starts after the gap, so nothing fetched could be verified.
        for peer in peers if gap.digest != ZERO_DIGEST else ():
            with self._asking(peer):
                if (part := self._ask(peer, 0, gap.last, 0)).size:
                    header = check_head(part, wanted, cluster_id=self._cluster_id)
                    if not self._would_keep(header, part.size, view):
                        return False
                    if self._download(peer, header, part):
                        return self._install(FillJob(gap.first), [peer])
        own = fragment_header(self._files, gap.last)
        if own is not None and own.digest == gap.digest and self._has_room(file_size_max(own)):
            if not self._would_keep(own, 0, view):
                return False
            if self._assemble(own, own.encode(), newer):
                return self._install(FillJob(gap.first), newer)
        for peer in newer:
            with self._asking(peer):
                self._probe_older_segments(peer, wanted, view)
        return False

    def _probe_older_segments(self, peer: NodeId, wanted: GapToFill, view: BackfillView) -> None:
        """Note if a member has older segments of a gap whose last one is lost, and with it their digests."""
        if (part := self._ask_block(peer, wanted.gap.last, 0, 0)).size:
            header = decode_header(part.data, file=FETCHED)
            if header.last >= wanted.gap.first and self._would_keep(header, part.size, view):
                why = f"its records up to {header.last} cannot be verified: later ones are lost"
                self._obstacles.setdefault(peer, why)

    @contextmanager
    def _asking(self, peer: NodeId) -> Iterator[None]:
        """Note a member that does not answer, or whose answer is wrong. A later step retries."""
        try:
            yield
        except AuditDamaged as damage:
            self._refuse(damage, [peer])
        except (OSError, BadFrame) as error:
            self._obstacles[peer] = f"the transfer failed: {error}"

    def _refuse(self, damage: AuditDamaged, peers: list[NodeId]) -> None:
        self.refused += 1
        self._obstacles |= dict.fromkeys(peers, str(damage))
        for peer in peers:
            logs.event(
                log, "audit_fetch_refused", level=logging.WARNING, peer=peer, why=str(damage)
            )

    def _install(self, job: FillJob | FillOpenJob, peers: list[NodeId]) -> bool:
        finished = self._fill(job)
        if finished is None:
            self._obstacles |= dict.fromkeys(peers, NO_ROOM)
            return False
        self.filled += 1
        logs.event(
            log,
            "audit_filled",
            first=finished.first,
            last=finished.last,
            peer=peers[0] if peers else NO_NODE,
        )
        return True

    def _has_room(self, size: int) -> bool:
        return self._spool.free_bytes() >= size + DISK_FREE_MIN

    def _would_keep(self, header: Header, size: int, view: BackfillView) -> bool:
        return fits(self._files, header, size, held=view.kept.held, keep=self._keep)

    def _download(self, peer: NodeId, header: Header, part: Part) -> bool:
        """Spool and verify a segment, starting with the given part. Return False if there is no room."""
        if not self._has_room(part.size):
            self._obstacles[peer] = NO_ROOM
            return False
        with self._spool.writing():
            for data in self._chunks(part, partial(self._ask, peer, header.first, header.last)):
                self._spool.write(data)
            check_blocks(self._spool.pread, header, part.size, rest=self._throttle)
        return True

    def _assemble(self, header: Header, head: bytes, peers: list[NodeId]) -> bool:
        """Spool and verify a segment's blocks, each from whoever has it. Return whether that succeeded."""
        suppliers: list[NodeId] = []
        size = len(head)
        try:
            with self._spool.writing():
                self._spool.write(head)
                for number in range(1, header.blocks + 1):
                    peer, block = self._block(header, number, peers, file_size_max(header) - size)
                    if peer != NO_NODE and peer not in suppliers:
                        suppliers.append(peer)
                    self._spool.write(block)
                    size += len(block)
                check_blocks(self._spool.pread, header, size, rest=self._throttle)
        except _BlockUnavailable:
            if self._obstacles:
                self._obstacles |= dict.fromkeys(suppliers, "another member has the rest")
            return False
        except AuditDamaged as damage:
            self._refuse(damage, suppliers)
            return False
        return True

    def _block(
        self, header: Header, number: int, peers: list[NodeId], size_max: int
    ) -> tuple[NodeId, bytes]:
        """Return who had a block (NO_NODE for this node), and the block."""
        for peer in (NO_NODE, *peers):
            if peer == NO_NODE:
                ask = partial(read_block, self._files, header.first, number)
            else:
                ask = partial(self._ask_block, peer, header.first, number)
            with self._asking(peer):
                if 0 < (part := ask(0)).size <= size_max:
                    block = b"".join(self._chunks(part, ask))
                    decode_block(block, 0, file=FETCHED)
                    if peer != NO_NODE:
                        # It probably has the next one too, and a member that is down costs a timeout.
                        peers.insert(0, peers.pop(peers.index(peer)))
                    return peer, block
        raise _BlockUnavailable

    def _chunks(self, part: Part, ask: Callable[[int], Part]) -> Iterator[bytes]:
        """Yield a first part's data, and then the rest of its file or block."""
        size, offset = part.size, 0
        while True:
            data = part.data[: size - offset]
            offset += len(data)
            self.fetched_size += len(data)
            self._throttle(len(data))
            yield data
            if offset == size:
                return
            part = ask(offset)
            if part.size != size or not part.data:
                raise FileNotFoundError("the file was deleted meanwhile")


class _BlockUnavailable(Exception):
    """No member that answered has a block."""
