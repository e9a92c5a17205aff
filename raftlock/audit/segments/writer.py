"""The audit segments of one node: written, cut, found again after a crash, and deleted when they are old.

It owns the files of the audit directory, through a disk port. What it must hold at any moment: a snapshot at index S
is durable only when everything up to S can be had from this directory and the state that travels in the snapshot, so
that the log may be compacted and nothing of the audit is lost with it.
"""

import errno
from collections.abc import Callable, Sequence
from contextlib import suppress

from raftlock.audit.segments.chain import Chain, CutRule
from raftlock.audit.segments.format import (
    HEADER_SIZE,
    ZERO_DIGEST,
    AuditDamaged,
    Gap,
    Recorded,
    decode_block,
    decode_gap,
    decode_header,
    decode_pending,
    encode_block,
    encode_pending,
    encode_record,
    next_content,
    open_name,
    parse_name,
    segment_name,
)
from raftlock.audit.segments.retention import (
    DISK_FULL,
    FETCHED,
    GAP_SIZE_MAX,
    TEMPORARY,
    AuditDisk,
    Finished,
    FinishedSegments,
    Held,
    Keep,
    Kept,
    Oldest,
)

AUDIT_DIRECTORY = "audit"
"""In a node's data directory."""
PENDING = "audit.pending"
SYNC_SIZE = 4 << 20
"""Bytes after which the segment under way is synced, so that its end is no burst of writing beside the log's."""
MARGIN_PART = 16
"""The audit leaves this part of its own size unused on the disk, and at least one segment's size: room to record the
renewals and releases that go on while acquires are refused."""
FLOOR_PART = 4
"""An audit of up to this part of one segment's size is not what fills a disk, and is not deleted to make room for the log."""


class AuditLog:
    """The open audit directory of a node. One thread at a time may call it."""

    def __init__(
        self, disk: AuditDisk, *, cluster_id: str, rule: CutRule | None = None, keep: Keep | None
    ) -> None:
        self._disk = disk
        self._cluster_id = cluster_id
        self._rule = rule or CutRule()
        self._shelf = FinishedSegments(disk, keep or Keep())
        self._chain = Chain(self._rule, cluster_id, first=1, previous=ZERO_DIGEST)
        self._missing: tuple[int, str] | None = None
        """From which index on this node lacks what the segment under way holds, and why: only its hash is kept."""
        self._offset = 0
        """Where the next block goes; 0: the segment under way has no file yet."""
        self._unsynced = 0
        self._name_synced = False
        self._left_size: int | None = None
        """Since a start, until something is recorded: how many bytes of blocks the state knows of the segment under way."""
        self._finished: list[Finished] = []
        self._crowds_log = False
        """Whether the audit occupied room that the log needs, when the disk was last measured."""
        self._may_hold_grants = True
        """False if this node has been full ever since the segment under way began."""

    @property
    def keep(self) -> Keep:
        """Return how much stays on this node."""
        return self._shelf.keep

    @property
    def kept(self) -> Kept:
        """Return what is finished, as another thread may see it."""
        return self._shelf.kept

    @property
    def last_index(self) -> int:
        """Return the index of the last record taken."""
        return self._chain.last

    def oldest(self) -> Oldest | None:
        """Return the oldest record on this node; None if it has none."""
        chain, oldest = self._chain, self._shelf.oldest()
        if oldest is None and self._missing is None and chain.last >= chain.first:
            return Oldest(chain.first, chain.first_wall_us)
        return oldest

    # life

    def recover(self, *, snapshot_index: int, state: bytes | None) -> None:
        """Go on where the directory and the snapshot that the table starts from end.

        `state` travelled in the snapshot; None: there is no snapshot, or it was saved without an audit. Raise
        AuditDamaged if the newest finished segment is not what was written.
        """
        disk = self._disk
        self._shelf.recover()
        end, digest = self._newest()
        blocks = b""
        if state is None or end >= snapshot_index:
            self._begin_without_state(end, digest, snapshot_index)
        else:
            blocks = self._begin_with_state(end, digest, state)
        self._left_size = len(blocks)
        under_way = open_name(self._chain.first)
        for name in disk.list():
            if (name.endswith(".open") and name != under_way) or name in (TEMPORARY, FETCHED):
                disk.unlink(name)
        if self._missing is None:
            self._leave_whole()
        else:
            self._go_back()
        # What was read may be in the page cache only (decision 12).
        if self._shelf.newest is not None:
            disk.fdatasync(self._shelf.newest)
        disk.fsync_dir()

    def _leave_whole(self) -> None:
        """Take away what a power cut has torn of the segment under way, and what was shown behind blocks that it took."""
        disk, name = self._disk, open_name(self._chain.first)
        names = disk.list()
        data = disk.pread(name, 0, disk.size(name)) if name in names else b""
        offset, blocks = HEADER_SIZE, 0
        with suppress(AuditDamaged):
            while offset < len(data):
                _, offset = decode_block(data, offset, file=name)
                blocks += 1
        if PENDING in names:
            shown = decode_pending(disk.pread(PENDING, 0, disk.size(PENDING)))
            if shown is None or shown[0] != self._chain.first or shown[1] > blocks:
                disk.unlink(PENDING)
        if offset < len(data):
            disk.shrink(name, offset)

    def _go_back(self) -> None:
        """Let the segment under way end where the state does: what followed is recorded anew from the log.

        Not before there is something to record. A node that nobody leads applies nothing, and what it shows may be all
        that is left of the last hour (`raftlock recover`).
        """
        if self._left_size is None:
            return
        size, self._left_size = self._left_size, None
        disk, name = self._disk, open_name(self._chain.first)
        if PENDING in disk.list():
            # Before the blocks: killed in between, the node would show records that follow blocks which are not there.
            disk.unlink(PENDING)
        if size:
            self._put_back(disk.pread(name, HEADER_SIZE, size))
        elif name in disk.list():
            disk.unlink(name)

    def _newest(self) -> tuple[int, bytes]:
        """Return the last index of what is finished, and its digest."""
        name = self._shelf.newest
        if name is None:
            return 0, ZERO_DIGEST
        parsed = parse_name(name)
        assert parsed is not None
        first, last, suffix = parsed
        data = self._disk.pread(name, 0, HEADER_SIZE if suffix == "seg" else GAP_SIZE_MAX)
        known: Gap | None = None
        if suffix == "gap":
            known = decode_gap(data, file=name)
            found, digest = (known.first, known.last), known.digest
        else:
            header = decode_header(data, file=name)
            found, digest = (header.first, header.last), header.digest
            if header.cluster_id != self._cluster_id:
                problem = f"belongs to cluster {header.cluster_id}, not {self._cluster_id}"
                raise AuditDamaged(file=name, offset=0, problem=problem)
        if found != (first, last):
            problem = f"contains records {found[0]} to {found[1]}, which does not match its name"
            raise AuditDamaged(file=name, offset=0, problem=problem)
        return last, digest

    def _begin_without_state(self, end: int, digest: bytes, snapshot_index: int) -> None:
        """Begin a segment after what is finished, or, where that ends before the snapshot, another chain."""
        if end < snapshot_index:
            self._note_if_room(Gap(end + 1, snapshot_index, ZERO_DIGEST, "the audit was off"))
            end, digest = snapshot_index, ZERO_DIGEST
        self._chain = Chain(self._rule, self._cluster_id, first=end + 1, previous=digest)

    def _begin_with_state(self, end: int, digest: bytes, state: bytes) -> bytes:
        """Go on with the segment that the snapshot lies in. Return the blocks of its file, if they are here."""
        self._chain = chain = Chain.decode(self._rule, self._cluster_id, state)
        before = chain.first - 1
        if end > before or (end == before and digest != chain.previous):
            # Made while some nodes had the audit off: the cluster's own chain is gone on with, and the seam is noted.
            self._missing = (end + 1, "another chain")
            return b""
        blocks = self._read_blocks(chain) if end == before else None
        if blocks is not None:
            return blocks
        # A crash between the arrival of a snapshot and the removal of this file leaves it behind the snapshot: that
        # cannot be told from blocks that were lost.
        reason = "snapshot" if end < before or self._open_file() is None else "damage"
        self._go_on_without(end + 1, reason)
        return b""

    def _go_on_without(self, first_missing: int, reason: str) -> None:
        """Go on with a segment whose beginning is not here: keep its hash, so that the next ones are whole again."""
        chain = self._chain
        if not chain.blocks:
            # All of the segment so far is in the state itself.
            if first_missing < chain.first:
                self._note_if_room(Gap(first_missing, chain.first - 1, chain.previous, reason))
            return
        self._missing = (first_missing, reason)

    def _open_file(self) -> str | None:
        name = open_name(self._chain.first)
        return name if name in self._disk.list() else None

    def _read_blocks(self, chain: Chain) -> bytes | None:
        """Return the blocks that the state counts, from the file; None unless they are what it says."""
        if not chain.blocks:
            return b""
        name = self._open_file()
        if name is None:
            return None
        data = self._disk.pread(name, 0, self._disk.size(name))
        content, offset = ZERO_DIGEST, HEADER_SIZE
        try:
            for _ in range(chain.blocks):
                raw, offset = decode_block(data, offset, file=name)
                content = next_content(content, raw)
        except AuditDamaged:
            return None
        return data[HEADER_SIZE:offset] if content == chain.content else None

    def _put_back(self, blocks: bytes) -> None:
        """Write the segment under way anew: nothing may stand behind its last block that was ever written there."""
        self._offset = 0
        if not blocks:
            return
        disk, name = self._disk, open_name(self._chain.first)
        data = bytes(HEADER_SIZE) + blocks
        try:
            disk.create(TEMPORARY)
            disk.pwrite(TEMPORARY, 0, data)
            disk.fdatasync(TEMPORARY)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            # A full disk has no room for another file. The blocks get the same bytes, so no crash loses what is durable of
            # them, and what stands behind them is there or not, as before.
            disk.pwrite(name, 0, data)
            disk.shrink(name, len(data))
            disk.fdatasync(name)
        else:
            disk.rename(TEMPORARY, name)
        disk.fsync_dir()
        self._offset = len(data)
        self._name_synced = True

    def close(self) -> None:
        """Let go of the directory."""
        self._disk.close()

    # recording

    def append(self, records: Sequence[Recorded]) -> list[Finished]:
        """Record applied entries; those that are recorded already are passed over. Return what was finished."""
        for recorded in records:
            if recorded.entry.index <= self._chain.last:
                continue
            self._go_back()
            if self._chain.cuts_before(recorded):
                self._finish()
            block = self._chain.add(recorded, encode_record(recorded))
            if block is not None:
                self._write_block(block)
        finished, self._finished = [*self._finished, *self._shelf.take_dropped()], []
        return finished

    def show(self) -> None:
        """Let readers see the block that is not full yet. Nothing is synced: it is made again from the log."""
        chain = self._chain
        data = encode_pending(first=chain.first, block=chain.blocks, raw=chain.pending)

        def write() -> None:
            self._disk.create(TEMPORARY)
            self._disk.pwrite(TEMPORARY, 0, data)
            # Renamed, so that a reader never meets one that is half written.
            self._disk.rename(TEMPORARY, PENDING)

        try:
            write()
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise

    def checkpoint(self) -> bytes:
        """Make everything up to here durable, and return the state that a snapshot at this index must carry."""
        self._go_back()
        self._sync()
        return self._chain.encode()

    def install(self, *, snapshot_index: int, state: bytes | None) -> None:
        """Go on after a snapshot that the leader sent: what lies between is not on this node, which is noted."""
        if snapshot_index <= self._chain.last:
            return
        self._go_back()
        self._drop_open()
        self._missing = None
        end, digest = self._newest()
        if state is None:
            self._begin_without_state(end, digest, snapshot_index)
        else:
            self._put_back(self._begin_with_state(end, digest, state))

    def _drop_open(self) -> None:
        name = self._open_file()
        if name is not None:
            self._disk.unlink(name)
        self._offset = 0

    def _write_block(self, raw: bytes) -> None:
        if self._missing is not None:
            return
        block = encode_block(raw)

        def write() -> None:
            name = open_name(self._chain.first)
            if not self._offset:
                self._disk.create(name)
                self._offset = HEADER_SIZE
                self._name_synced = False
            self._disk.pwrite(name, self._offset, block)

        if not self._with_room(write):
            return
        self._offset += len(block)
        self._unsynced += len(block)
        if self._unsynced >= SYNC_SIZE:
            self._sync()

    def _sync(self) -> None:
        if not self._offset:
            return
        if self._unsynced:
            self._disk.fdatasync(open_name(self._chain.first))
            self._unsynced = 0
        if not self._name_synced:
            self._disk.fsync_dir()
            self._name_synced = True

    def _finish(self) -> None:
        """End the segment under way, and delete what is older than this node keeps."""
        chain = self._chain
        if chain.pending:
            self._write_block(chain.take_block())
        offset, source = self._offset, open_name(chain.first)
        header = chain.cut()
        self._offset = self._unsynced = 0
        self._may_hold_grants = not self._is_full()
        if self._missing is not None:
            first, reason = self._missing
            self._missing = None
            self._note_if_room(Gap(first, header.last, header.digest, reason))
            return
        assert offset
        name = segment_name(header.first, header.last)
        self._disk.pwrite(source, 0, header.encode())
        self._disk.fdatasync(source)
        self._disk.rename(source, name)
        self._disk.fsync_dir()
        self._shelf.add(name, offset)
        self._finished.append(Finished(header.first, header.last, header.digest))
        self._shelf.delete_old()

    def _note_if_room(self, gap: Gap) -> None:
        """Note what is not on this node. Where a full disk has no room even for that, the next segment is given up too."""
        try:
            self._finished.append(self._shelf.note_gap(gap))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            # One note will say both.
            self._missing = (gap.first, gap.reason)

    def ship(self, spans: Sequence[tuple[int, int]] | None) -> Held:
        """Learn which indexes the store has (None: it is not known yet), and look at the limits again."""
        self._shelf.ship(spans)
        return self._held()

    def at_limit(self, *, refuse: bool) -> Held:
        """Learn anew whether what the store lacks may go for its size, and look at the limits again."""
        self._shelf.at_limit(refuse=refuse)
        return self._held()

    def fit(self, spare_size: int) -> Held:
        """Make room for the log, which leaves the audit `spare_size` more bytes of the disk (negative: fewer).

        Old segments go early, by a margin. If they may not, the node is full. Only when the margin is used up as well
        are the newest records given up: a node whose log has no room could not even renew a lease.
        """
        shelf, segment_size = self._shelf, self._rule.segment_size
        margin = max(segment_size, shelf.kept.size // MARGIN_PART)
        room, floor = self._size + spare_size, segment_size // FLOOR_PART
        size_wanted, size_max = max(room - margin, floor), max(room, floor)
        shelf.shrink_to(size_wanted - self._offset, urgent=False)
        shelf.shrink_to(size_max - self._offset, urgent=True)
        is_protected = shelf.keep.protects and self._may_hold_grants
        if self._size > size_max and self._offset and not is_protected:
            self._give_up_segment()
        shelf.is_short, self._crowds_log = self._size > size_wanted, self._size > size_max
        return self._held()

    @property
    def _size(self) -> int:
        """Return the bytes of all segments, the one under way included."""
        return self._shelf.kept.size + self._offset

    def _is_full(self) -> bool:
        shelf = self._shelf
        gave_up = self._missing is not None and self._missing[1] == DISK_FULL
        return shelf.keep.protects and (
            gave_up or self._crowds_log or (shelf.is_short and shelf.has_unshipped)
        )

    def _held(self) -> Held:
        full = self._is_full()
        self._may_hold_grants |= not full
        return Held(self._shelf.take_dropped(), full)

    def fill(self, gap_first: int) -> Finished | None:
        """See Shelf: a segment came from another node."""
        return self._shelf.fill(gap_first)

    def _with_room(self, action: Callable[[], None]) -> bool:
        """Do something that needs room. On a full disk delete the oldest segments, and then give up this one.

        Locks go on without their audit rather than not at all; the gap is noted, with its reason. Return whether it
        was done.
        """
        while True:
            try:
                action()
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                if self._shelf.make_room():
                    continue
                self._give_up_segment()
                return False
            return True

    def _give_up_segment(self) -> None:
        """Delete the segment under way, and keep only its hash until it ends."""
        self._drop_open()
        self._missing = self._missing or (self._chain.first, DISK_FULL)
