"""Writes a node's audit segments, and recovers them after a crash.

Invariant: before a snapshot at index S becomes durable, every record up to S is durable in this
directory or in the chain state stored in the snapshot. Log compaction thus loses no audit records.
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
    Header,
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
from raftlock.audit.segments.fragments import FRAGMENTS_MAX, Fragment, fragments
from raftlock.audit.segments.ports import AuditDisk
from raftlock.audit.segments.retention import (
    DISK_FULL,
    FETCHED,
    GAP_SIZE_MAX,
    TEMPORARY,
    AuditUsage,
    Finished,
    FinishedSegments,
    Oldest,
    RetentionPolicy,
    RetentionResult,
)

AUDIT_DIRECTORY = "audit"
"""Relative to a node's data directory."""
PENDING = "audit.pending"
SYNC_SIZE = 4 << 20
"""The open segment is synced at this interval, so that finishing it does not compete with the WAL.
"""
MARGIN_PART = 16
"""The audit log leaves 1/MARGIN_PART of its own size free on the disk, and at least one segment.
This is room to record renewals and releases while acquires are refused.
"""
FLOOR_PART = 4
"""An audit log under 1/FLOOR_PART of a segment is too small to be worth deleting for the WAL."""


class AuditLog:
    """A node's audit directory, open for writing. Not thread-safe."""

    def __init__(
        self,
        disk: AuditDisk,
        *,
        cluster_id: str,
        rule: CutRule | None = None,
        keep: RetentionPolicy | None,
    ) -> None:
        self._disk = disk
        self._cluster_id = cluster_id
        self._rule = rule or CutRule()
        self._segments = FinishedSegments(disk, keep or RetentionPolicy())
        self._chain = Chain(self._rule, cluster_id, first=1, previous=ZERO_DIGEST)
        self._missing: tuple[int, str] | None = None
        """Set while the open segment is hashed but not whole: the gap's first index and reason."""
        self.lacking: Header | None = None
        """The open segment's blocks that `fill_open` needs. While it is set, the later ones go to a fragment."""
        self.installed_index = 0
        """The last snapshot that was installed. It is set last, for a thread that then reads what is missing."""
        self._offset = 0
        """The offset of the next block; 0 if the open segment has no file yet."""
        self._unsynced = 0
        self._name_synced = False
        self._rewind_size: int | None = None
        """From recovery until the first write: the size of the blocks that the snapshot covers."""
        self._finished: list[Finished] = []
        self._exceeds_limit = False
        """Whether the audit log occupied space that the WAL needs, when last measured."""
        self._may_hold_grants = True
        """False if this node has been full ever since the open segment began."""

    @property
    def keep(self) -> RetentionPolicy:
        """Return the retention policy."""
        return self._segments.keep

    @property
    def kept(self) -> AuditUsage:
        """Return the totals of the finished files. Safe to call from another thread."""
        return self._segments.kept

    @property
    def last_index(self) -> int:
        """Return the index of the last record appended."""
        return self._chain.last

    @property
    def missing_from(self) -> int:
        """Return the first index that is missing and has no gap marker yet, or 0. Thread-safe."""
        missing = self._missing
        return missing[0] if missing else 0

    @property
    def _file(self) -> str | None:
        """Return the file that the next block goes to, or None if it is only hashed."""
        if self.lacking is not None:
            return Fragment(self.lacking.first, self.lacking.blocks).name
        return None if self._missing else open_name(self._chain.first)

    def oldest(self) -> Oldest | None:
        """Return the oldest record on this node; None if it has none."""
        chain, oldest = self._chain, self._segments.oldest()
        if oldest is None and self._missing is None and chain.last >= chain.first:
            return Oldest(chain.first, chain.first_wall_us)
        return oldest

    # Recovery

    def recover(self, *, snapshot_index: int, state: bytes | None) -> None:
        """Resume from the directory and the snapshot that the lock table was loaded from.

        `state` is the snapshot's chain state, or None if there is no snapshot or it was saved with
        auditing off. Raise AuditDamaged if the newest finished segment is corrupt.
        """
        disk = self._disk
        self._segments.recover()
        end, digest = self._newest()
        blocks = b""
        if state is None or end >= snapshot_index:
            self._begin_without_state(end, digest, snapshot_index)
        else:
            blocks = self._begin_with_state(end, digest, state)
        self._rewind_size = len(blocks)
        self._keep_as_fragment(except_for=self._file)
        self._prune_fragments()
        for name in disk.list():
            if name in (TEMPORARY, FETCHED):
                disk.unlink(name)
        if self._missing is None:
            self._truncate_torn_tail()
        else:
            self._rewind()
        # What was just read may exist only in the page cache, so sync it before relying on it.
        if self._segments.newest is not None:
            disk.fdatasync(self._segments.newest)
        disk.fsync_dir()

    def _truncate_torn_tail(self) -> None:
        """Truncate a torn tail of the open segment, and remove a pending file that follows it."""
        disk, name = self._disk, open_name(self._chain.first)
        names = disk.list()
        data = disk.pread(name, 0, disk.size(name)) if name in names else b""
        offset, blocks = HEADER_SIZE, 0
        with suppress(AuditDamaged):
            while offset < len(data):
                _, offset = decode_block(data, offset, file=name)
                blocks += 1
        if PENDING in names:
            pending = decode_pending(disk.pread(PENDING, 0, disk.size(PENDING)))
            if pending is None or pending[0] != self._chain.first or pending[1] > blocks:
                disk.unlink(PENDING)
        if offset < len(data):
            disk.shrink(name, offset)

    def _rewind(self) -> None:
        """Cut the open segment back to the snapshot, so that the rest is recorded again from the
        log.

        This is deferred until there is something to record. A node without a leader applies
        nothing, and its open segment may be the only copy of the last hour for `raftlock recover`.
        """
        if self._rewind_size is None:
            return
        size, self._rewind_size = self._rewind_size, None
        disk, name = self._disk, open_name(self._chain.first)
        if PENDING in disk.list():
            # Remove this before the blocks. Otherwise a crash in between would leave a pending file
            # that follows missing blocks.
            disk.unlink(PENDING)
        if size:
            self._rewrite_open(disk.pread(name, HEADER_SIZE, size))
        elif name in disk.list():
            disk.unlink(name)

    def _newest(self) -> tuple[int, bytes]:
        """Return the last index and the digest of the newest finished file."""
        name = self._segments.newest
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
        """Start a segment after the finished ones, or a new chain if they end before the snapshot."""
        if end < snapshot_index:
            self._mark_gap(Gap(end + 1, snapshot_index, ZERO_DIGEST, "the audit was off"))
            end, digest = snapshot_index, ZERO_DIGEST
        self._chain = Chain(self._rule, self._cluster_id, first=end + 1, previous=digest)

    def _begin_with_state(self, end: int, digest: bytes, state: bytes) -> bytes:
        """Continue the segment that contains the snapshot. Return its blocks, if they are on disk."""
        self._chain = chain = Chain.decode(self._rule, self._cluster_id, state)
        before = chain.first - 1
        if end > before or (end == before and digest != chain.previous):
            # The chains diverged while some nodes had auditing off. Adopt the cluster's chain, and
            # mark the break as a gap.
            self._missing = (end + 1, "another chain")
            return b""
        blocks = self._read_blocks(chain) if end == before else None
        if blocks is not None:
            return blocks
        # A crash after receiving a snapshot, but before removing this file, leaves a stale file
        # that is indistinguishable from one that lost blocks.
        reason = "snapshot" if end < before or self._open_file() is None else "damage"
        self._continue_with_gap(end + 1, reason)
        return b""

    def _continue_with_gap(self, first_missing: int, reason: str) -> None:
        """Continue a segment whose start is missing, hashing it so that later ones chain correctly."""
        chain = self._chain
        if first_missing < chain.first:
            self._mark_gap(Gap(first_missing, chain.first - 1, chain.previous, reason))
        # Without a complete block, the snapshot's state holds the whole segment so far.
        if chain.blocks and self._missing is None:
            self.lacking, self._missing = chain.header(), (chain.first, reason)

    def _open_file(self) -> str | None:
        name = open_name(self._chain.first)
        return name if name in self._disk.list() else None

    def _read_blocks(self, chain: Chain) -> bytes | None:
        """Read the blocks that the chain state covers. Return None if they do not match its hash."""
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

    def _rewrite_open(self, blocks: bytes) -> None:
        """Rewrite the open segment as exactly these blocks, with no stale bytes after them."""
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
            # There is no space for a copy, so rewrite in place. The blocks get identical bytes, so
            # a crash cannot lose durable data, and at worst leaves the old tail.
            disk.pwrite(name, 0, data)
            disk.shrink(name, len(data))
            disk.fdatasync(name)
        else:
            disk.rename(TEMPORARY, name)
        disk.fsync_dir()
        self._offset = len(data)
        self._name_synced = True

    def close(self) -> None:
        """Close the directory."""
        self._disk.close()

    # Recording

    def append(self, records: Sequence[Recorded]) -> list[Finished]:
        """Record applied entries, skipping known ones. Return the new finished segments and gaps."""
        for recorded in records:
            if recorded.entry.index <= self._chain.last:
                continue
            self._rewind()
            if self._chain.cuts_before(recorded):
                self._finish()
            block = self._chain.add(recorded, encode_record(recorded))
            if block is not None:
                self._write_block(block)
        finished, self._finished = [*self._finished, *self._segments.take_dropped()], []
        return finished

    def publish_pending(self) -> None:
        """Expose the pending block to readers. It is not synced, since the log can rebuild it."""
        chain = self._chain
        data = encode_pending(first=chain.first, block=chain.blocks, raw=chain.pending)

        def write() -> None:
            self._disk.create(TEMPORARY)
            self._disk.pwrite(TEMPORARY, 0, data)
            # Rename into place, so that readers never see a partial file.
            self._disk.rename(TEMPORARY, PENDING)

        try:
            write()
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise

    def checkpoint(self) -> bytes:
        """Make everything up to here durable, and return the state that a snapshot at this index must carry."""
        self._rewind()
        self._sync()
        return self._chain.encode()

    def install(self, *, snapshot_index: int, state: bytes | None) -> None:
        """Continue after a snapshot from the leader, marking the skipped entries as a gap."""
        if snapshot_index > self._chain.last:
            self._rewind()
            self._keep_as_fragment()
            self._missing = self.lacking = None
            self._offset = 0
            end, digest = self._newest()
            if state is None:
                self._begin_without_state(end, digest, snapshot_index)
            else:
                self._begin_with_state(end, digest, state)
            self._prune_fragments()
        self.installed_index = snapshot_index

    def _keep_as_fragment(self, except_for: str | None = None) -> None:
        """Turn an open segment that will not be continued into a fragment. No other node may have its blocks."""
        for name in self._disk.list():
            if name.endswith(".open") and name != except_for:
                first = int(name.removesuffix(".open").rpartition("-")[2])
                self._disk.rename(name, Fragment(first, 0).name)

    def _prune_fragments(self, count_max: int = FRAGMENTS_MAX) -> None:
        """Delete the fragments of segments that are not missing, and all but the newest of the others."""
        gaps = [p[:2] for p in map(parse_name, self._disk.list()) if p and p[2] == "gap"]
        if self.lacking is not None:
            gaps.append((self.lacking.first, self.lacking.first))
        for fragment in fragments(self._disk):
            if count_max > 0 and any(first <= fragment.first <= last for first, last in gaps):
                count_max -= 1
            elif fragment.name != self._file:
                self._disk.unlink(fragment.name)

    def _write_block(self, raw: bytes) -> None:
        if (name := self._file) is None:
            return
        block = encode_block(raw)

        def write() -> None:
            if not self._offset:
                self._disk.create(name)
                self._offset = HEADER_SIZE
                self._name_synced = False
            self._disk.pwrite(name, self._offset, block)

        if not self._retry_if_full(write):
            return
        self._offset += len(block)
        self._unsynced += len(block)
        if self._unsynced >= SYNC_SIZE:
            self._sync()

    def _sync(self) -> None:
        if not self._offset:
            return
        if self._unsynced and (name := self._file):
            self._disk.fdatasync(name)
            self._unsynced = 0
        if not self._name_synced:
            self._disk.fsync_dir()
            self._name_synced = True

    def _finish(self) -> None:
        """Finish the open segment, and apply retention."""
        chain = self._chain
        if chain.pending:
            self._write_block(chain.take_block())
        offset, source = self._offset, open_name(chain.first)
        header = chain.cut()
        self._offset = self._unsynced = 0
        self._may_hold_grants = not self._is_full()
        if self._missing is not None:
            first, reason = self._missing
            if fragment := self._file:
                self._end_fragment(fragment, header)
            self._missing = self.lacking = None
            self._mark_gap(Gap(first, header.last, header.digest, reason))
            return
        assert offset
        name = segment_name(header.first, header.last)
        self._disk.pwrite(source, 0, header.encode())
        self._disk.fdatasync(source)
        self._disk.rename(source, name)
        self._disk.fsync_dir()
        self._segments.add(name, offset)
        self._finished.append(Finished(header.first, header.last, header.digest))
        self._segments.delete_old()
        self._prune_fragments()

    def _end_fragment(self, name: str, header: Header) -> None:
        """Store the header, by which this node can put the segment together if no other has it whole."""
        try:
            if name not in self._disk.list():
                self._disk.create(name)
            self._disk.pwrite(name, 0, header.encode())
            self._disk.fdatasync(name)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise

    def _mark_gap(self, gap: Gap) -> None:
        """Write a gap marker. If the disk is too full even for that, give up the next segment too."""
        try:
            self._finished.append(self._segments.note_gap(gap))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            # A later marker will cover both ranges.
            self._missing = (gap.first, gap.reason)

    def ship(self, spans: Sequence[tuple[int, int]] | None) -> RetentionResult:
        """Set the ranges that the store has (None if unknown), and apply the limits."""
        self._segments.ship(spans)
        return self._held()

    def at_limit(self, *, refuse: bool) -> RetentionResult:
        """Set whether unshipped segments are protected from the size limit, and apply the limits."""
        self._segments.at_limit(refuse=refuse)
        return self._held()

    def fit(self, spare_size: int) -> RetentionResult:
        """Make room for the WAL, given that the audit log may grow by `spare_size` (or must
        shrink).

        Old segments are deleted early, to keep a margin. If they are protected, the node is full.
        The newest records are given up only when the margin is gone too, because a node without WAL
        space could not even renew a lease.
        """
        segments, segment_size = self._segments, self._rule.segment_size
        if spare_size < 0 and not segments.keep.protects:
            self._prune_fragments(0)
        margin = max(segment_size, segments.kept.size // MARGIN_PART)
        room, floor = self._size + spare_size, segment_size // FLOOR_PART
        size_wanted, size_max = max(room - margin, floor), max(room, floor)
        segments.shrink_to(size_wanted - self._offset, urgent=False)
        segments.shrink_to(size_max - self._offset, urgent=True)
        is_protected = segments.keep.protects and self._may_hold_grants
        if self._size > size_max and self._offset and not is_protected:
            self._give_up_segment()
        segments.is_low_on_space, self._exceeds_limit = (
            self._size > size_wanted,
            self._size > size_max,
        )
        return self._held()

    @property
    def _size(self) -> int:
        """Return the size of all segments, including the open one."""
        return self._segments.kept.size + self._offset

    def _is_full(self) -> bool:
        segments = self._segments
        gave_up = self._missing is not None and self._missing[1] == DISK_FULL
        return segments.keep.protects and (
            gave_up or self._exceeds_limit or (segments.is_low_on_space and segments.has_unshipped)
        )

    def _held(self) -> RetentionResult:
        full = self._is_full()
        self._may_hold_grants |= not full
        return RetentionResult(self._segments.take_dropped(), full)

    def fill(self, gap_first: int) -> Finished | None:
        """Install a segment fetched from a peer. See `FinishedSegments.fill`."""
        finished = self._segments.fill(gap_first)
        self._prune_fragments()
        return finished

    def fill_open(self, incomplete: Header) -> Finished | None:
        """Make the open segment whole with the fetched blocks, which are verified and durable.

        Return None, and delete them, if they are no longer what it lacks or there is no room.
        """
        disk, fragment = self._disk, self._file
        if incomplete != self.lacking or fragment is None:
            disk.unlink(FETCHED)
            return None
        size = disk.size(FETCHED)
        later = disk.pread(fragment, 0, self._offset)[HEADER_SIZE:] if self._offset else b""
        try:
            disk.pwrite(FETCHED, size, later)
            disk.fdatasync(FETCHED)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            disk.unlink(FETCHED)
            return None
        disk.rename(FETCHED, open_name(incomplete.first))
        disk.fsync_dir()
        self._missing = self.lacking = None
        self._offset, self._unsynced, self._name_synced = size + len(later), 0, True
        self._prune_fragments()
        return Finished(incomplete.first, incomplete.last, incomplete.content)

    def _retry_if_full(self, action: Callable[[], None]) -> bool:
        """Run a write, deleting old segments on ENOSPC. Return whether it succeeded.

        If nothing more can be deleted, the open segment is given up and becomes a gap: serving
        locks takes priority over recording them.
        """
        while True:
            try:
                action()
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                if self._segments.free_space():
                    continue
                self._give_up_segment()
                return False
            return True

    def _give_up_segment(self) -> None:
        """Delete the open segment, and only hash its records until it ends."""
        if (name := self._file) and name in self._disk.list():
            self._disk.unlink(name)
        self._offset, self.lacking = 0, None
        self._missing = self._missing or (self._chain.first, DISK_FULL)
