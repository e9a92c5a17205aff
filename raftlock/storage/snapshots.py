"""Snapshot files: writing, receiving and verifying them. Their chunks are opaque here.

A file consists of layers: a full snapshot, followed by any increments. The file's name gives the
index and term of the last valid layer, so one rename commits either kind.
"""

import hashlib
import struct
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, NamedTuple

from crc32c import crc32c

from raftlock.storage.deferred_delete import retire
from raftlock.storage.disk import Disk
from raftlock.storage.errors import BadSnapshot, Damaged, SnapshotGone, disk_errors
from raftlock_wire.codec import pack, unpack
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import Index, Term
from raftlock_wire.invariant import check

MAGIC = b"RLSNAP01"
PREFIX, SUFFIX = "snapshot-", ".snap"
SAVING = "snapshot.saving"
RECEIVING = "snapshot.receiving"
_SIZES = struct.Struct(">II")
_END = 0xFFFF_FFFF
_READ_SIZE = 1 << 20
_HEAD_SIZE_MAX = 1 << 20
SYNC_SIZE = 4 << 20
"""Sync after this many bytes. A single sync at the end would block WAL writes for too long."""


class _Head(NamedTuple):
    """The header of a layer."""

    meta: SnapshotMeta
    """Its `size` and `sha256` are not filled in."""
    base_sha256: bytes
    """The previous layer's hash. Empty in the first layer."""
    offset: int
    data: bytes


class _ReadAhead:
    """A read buffer. Each session and queue is a chunk, so a read per chunk would be too slow."""

    def __init__(self, disk: Disk, name: str) -> None:
        self._disk = disk
        self.name = name
        self.size = disk.size(name)
        self._window = b""
        self._offset = 0

    def pread(self, offset: int, size: int) -> bytes:
        """Like `Disk.pread`."""
        at = offset - self._offset
        if at < 0 or at + size > len(self._window):
            self._window = self._disk.pread(self.name, offset, max(size, _READ_SIZE))
            self._offset, at = offset, 0
        return self._window[at : at + size]


class SnapshotWriter:
    """Writes a full snapshot to a temporary file, or appends an increment to the file of `base`.

    Its methods raise NoRoom if the disk is full, and DiskFailed for other errors.
    """

    def __init__(self, disk: Disk, meta: SnapshotMeta, base: SnapshotMeta | None = None) -> None:
        self._disk = disk
        self._meta = meta
        self._base = base
        self._sha256 = hashlib.sha256()
        self._crc = 0
        fields = [meta.index, meta.term, meta.stamp_us, meta.wall_us, meta.membership]
        if base is None:
            self._name, self._size = SAVING, 0
            with disk_errors("writing a snapshot", may_be_full=True):
                disk.create(SAVING)
        else:
            check(meta.index > base.index, "an increment is of a later index than its base")
            self._name, self._size = file_name(base), base.size
            fields.append(base.sha256)
        self._synced = self._size
        head = pack(fields)
        self._write(MAGIC + _SIZES.pack(len(head), crc32c(head)) + head)

    def _write(self, data: bytes) -> None:
        with disk_errors("writing a snapshot", may_be_full=True):
            self._disk.pwrite(self._name, self._size, data)
            self._size += len(data)
            if self._size - self._synced >= SYNC_SIZE:
                self._disk.fdatasync(self._name)
                self._synced = self._size
        self._sha256.update(data)
        self._crc = crc32c(data, self._crc)

    def append(self, *chunks: bytes) -> None:
        """Write the next chunks."""
        # Use one write: after each, this thread must regain the GIL while WAL writes wait for it.
        sized = [(_SIZES.pack(len(chunk), crc32c(chunk)), chunk) for chunk in chunks]
        self._write(b"".join(chain.from_iterable(sized)))

    def finish(self) -> SnapshotMeta:
        """Sync the file, commit it by renaming it, and return its complete metadata."""
        self._write(_SIZES.pack(_END, self._crc))
        meta = self._meta._replace(size=self._size, sha256=self._sha256.digest())
        with disk_errors("writing a snapshot", may_be_full=True):
            self._disk.fdatasync(self._name)
        with disk_errors("renaming a snapshot"):
            self._disk.rename(self._name, file_name(meta))
            self._disk.fsync_dir()
        return meta

    def abort(self) -> None:
        """Discard what was written."""
        with disk_errors("discarding a snapshot"):
            if self._base is None:
                self._disk.unlink(SAVING)
            else:
                self._disk.shrink(self._name, self._base.size)


class SnapshotFiles:
    """The directory's newest snapshot, and any that is being received."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._receiving: SnapshotMeta | None = None
        self._received = 0
        self._installed: SnapshotMeta | None = None

    def begin(self, meta: SnapshotMeta, base: SnapshotMeta | None) -> SnapshotWriter:
        """Start a snapshot, or an increment to `base`. Raise SnapshotGone if that was replaced."""
        got = self._installed
        if base is not None and got is not None and got != base and got.index >= base.index:
            raise SnapshotGone(f"{file_name(base)} was replaced")
        return SnapshotWriter(self._disk, meta, base)

    def recover(self) -> SnapshotMeta | None:
        """Verify the newest snapshot, delete older ones, and return its metadata."""
        disk = self._disk
        names = [name for name in disk.list() if name.startswith(PREFIX) and name.endswith(SUFFIX)]
        if not names:
            return None
        name = names[-1]
        meta = read_meta(disk, name)
        if disk.size(name) > meta.size:
            # An uncommitted increment. The log was not compacted for it, so it can go.
            disk.shrink(name, meta.size)
        # What was just read may be only in the page cache.
        disk.fdatasync(name)
        # Only after verification, so that the older ones survive if the newest is damaged.
        for old in names[:-1]:
            disk.unlink(old)
        return meta

    def remove_older(self, meta: SnapshotMeta) -> None:
        """Retire the snapshots that are older than this one."""
        for name in self._disk.list():
            if name.startswith(PREFIX) and name.endswith(SUFFIX) and name < file_name(meta):
                retire(self._disk, name)
        self._disk.fsync_dir()

    def read(self, meta: SnapshotMeta, offset: int, size: int) -> bytes:
        """Read part of a snapshot for a peer. Raise SnapshotGone if a newer one replaced it."""
        name = file_name(meta)
        if name not in self._disk.list():
            raise SnapshotGone(f"{name} was replaced")
        # Stop at the snapshot's size: an increment may be being appended.
        return self._disk.pread(name, offset, max(0, min(size, meta.size - offset)))

    def chunks(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Yield the verified chunks of all layers. A layer's checksum is verified at its end."""
        file, end = _ReadAhead(self._disk, file_name(meta)), 0
        while end < meta.size:
            for offset, size in _spans(file, _read_head(file, end)):
                end = offset
                if size != _END:
                    yield file.pread(offset, size)

    def store_chunk(self, meta: SnapshotMeta, offset: int, data: bytes) -> int:
        """Store the next part of a snapshot being received. Return the offset expected next."""
        if self._receiving != meta or offset == 0:
            self._disk.create(RECEIVING)
            self._receiving, self._received = meta, 0
        # Ignore data beyond the announced size. `install` then refuses the incomplete file.
        if offset == self._received and offset + len(data) <= meta.size:
            self._disk.pwrite(RECEIVING, offset, data)
            self._received += len(data)
            if offset // SYNC_SIZE != self._received // SYNC_SIZE:
                self._disk.fdatasync(RECEIVING)
        return self._received

    def discard_received(self) -> None:
        """Discard the snapshot being received, and free its space."""
        self._receiving = None
        # On a full disk, the file may never have been created.
        if RECEIVING in self._disk.list():
            self._disk.unlink(RECEIVING)

    def install(self, meta: SnapshotMeta) -> None:
        """Verify and commit the received snapshot. Raise BadSnapshot if it does not match."""
        disk = self._disk
        if self._receiving != meta or self._received != meta.size:
            raise BadSnapshot(f"{self._received} of {meta.size} bytes were received")
        self._receiving = None
        try:
            self._check_received(meta)
        except BadSnapshot:
            disk.unlink(RECEIVING)
            raise
        disk.fdatasync(RECEIVING)
        disk.rename(RECEIVING, file_name(meta))
        disk.fsync_dir()
        self._installed = meta

    def _check_received(self, meta: SnapshotMeta) -> None:
        """Run the checks of `recover` now: a bad file would keep the node from restarting."""
        try:
            found = _verified(self._disk, RECEIVING, last=file_name(meta))
        except Damaged as error:
            raise BadSnapshot(f"the received file is not a valid snapshot: {error}") from error
        if found.sha256 != meta.sha256:
            raise BadSnapshot("the received snapshot has the wrong SHA-256")
        if found != meta:
            raise BadSnapshot(f"the received snapshot has the wrong header or size: {found!r:.200}")


def file_name(meta: SnapshotMeta) -> str:
    """Return a snapshot's file name. The names sort by index."""
    return f"{PREFIX}{meta.index:020d}-{meta.term:016d}{SUFFIX}"


def read_meta(disk: Disk, name: str) -> SnapshotMeta:
    """Verify a snapshot file and return its metadata. Raise Damaged."""
    return _verified(disk, name, last=name)


def _verified(disk: Disk, name: str, *, last: str) -> SnapshotMeta:
    """Verify a file's layers up to the one whose file name is `last`, and return its metadata."""
    file, end, base_sha256 = _ReadAhead(disk, name), 0, b""
    while True:
        head = _read_head(file, end)
        if head.base_sha256 != base_sha256:
            raise Damaged(
                file=name, offset=end, problem="the increment belongs to a different snapshot"
            )
        sha256 = hashlib.sha256()
        end, _ = max(_spans(file, head, sha256.update))
        base_sha256 = sha256.digest()
        if file_name(head.meta) == last:
            return head.meta._replace(size=end, sha256=base_sha256)
        if end == file.size:
            problem = f"the file name does not match the header, which names {file_name(head.meta)}"
            raise Damaged(file=name, offset=head.offset, problem=problem)


def _read_head(file: _ReadAhead, offset: int) -> _Head:
    """Read the header of the layer at `offset`."""
    start = file.pread(offset, len(MAGIC) + _SIZES.size)
    if len(start) != len(MAGIC) + _SIZES.size or not start.startswith(MAGIC):
        raise Damaged(
            file=file.name, offset=offset, problem="the snapshot's magic number is missing"
        )
    size, crc = _SIZES.unpack(start[len(MAGIC) :])
    at = offset + len(start)
    head = file.pread(at, min(size, _HEAD_SIZE_MAX))
    if len(head) != size or crc32c(head) != crc:
        raise Damaged(file=file.name, offset=at, problem="the header is damaged")
    try:
        fields: Any = unpack(head)
        with_base: Any = fields if offset else (*fields, b"")
        index, term, stamp_us, wall_us, membership, base = with_base
    except (BadFrame, TypeError, ValueError) as error:
        raise Damaged(file=file.name, offset=at, problem=str(error)) from error
    numbers = (index, term, stamp_us, wall_us)
    if any(type(n) is not int or n < 0 for n in numbers) or not isinstance(membership, bytes):
        raise Damaged(file=file.name, offset=at, problem=f"invalid header: {fields!r:.120}")
    meta = SnapshotMeta(Index(index), Term(term), stamp_us, wall_us, membership, 0, b"")
    return _Head(meta, base, offset, start + head)


def _spans(
    file: _ReadAhead, head: _Head, seen: Callable[[bytes], None] = lambda _: None
) -> Iterator[tuple[int, int]]:
    """Verify a layer, yielding each chunk's (offset, size) and finally (end offset, _END).

    `seen` gets all of the layer's bytes, in pieces of at most _READ_SIZE.
    """
    offset, layer_crc = head.offset + len(head.data), crc32c(head.data)
    seen(head.data)
    while True:
        sizes = file.pread(offset, _SIZES.size)
        if len(sizes) != _SIZES.size:
            raise Damaged(file=file.name, offset=offset, problem="the file is truncated")
        seen(sizes)
        size, crc = _SIZES.unpack(sizes)
        begin = offset + _SIZES.size
        if size == _END:
            if crc != layer_crc:
                raise Damaged(
                    file=file.name, offset=offset, problem="checksum mismatch in a snapshot layer"
                )
            yield begin, _END
            return
        layer_crc = crc32c(sizes, layer_crc)
        chunk_crc = 0
        for at in range(begin, min(begin + size, file.size), _READ_SIZE):
            part = file.pread(at, min(_READ_SIZE, begin + size - at))
            chunk_crc, layer_crc = crc32c(part, chunk_crc), crc32c(part, layer_crc)
            seen(part)
        if begin + size > file.size or chunk_crc != crc:
            raise Damaged(file=file.name, offset=offset, problem="a chunk is damaged")
        yield begin, size
        offset = begin + size
