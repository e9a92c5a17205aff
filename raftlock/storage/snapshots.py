"""Snapshot files: written in parts, named by index and term, verified as a whole (decision 14).

A file is made of layers: a whole snapshot, and the increments that were added to it. Its name says which layer is the
last, so one rename commits an increment as it does a whole snapshot.

It owns their files and those on their way. It must not know what a chunk holds.
"""

import hashlib
import struct
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, NamedTuple

from crc32c import crc32c

from raftlock.storage.deferred_delete import leave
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
"""So much of a snapshot is synced at a time: its end would keep the log from the disk for as long as all of it takes."""


class _Head(NamedTuple):
    """The beginning of a layer."""

    meta: SnapshotMeta
    """Without size and hash."""
    base_sha256: bytes
    """Of the layer before it; empty in the first."""
    offset: int
    data: bytes


class _ReadAhead:
    """One pass over a file. Each session and each queue is a chunk of its own: too many to ask the disk for each."""

    def __init__(self, disk: Disk, name: str) -> None:
        self._disk = disk
        self.name = name
        self.size = disk.size(name)
        self._window = b""
        self._offset = 0

    def pread(self, offset: int, size: int) -> bytes:
        """Return what `Disk.pread` does."""
        at = offset - self._offset
        if at < 0 or at + size > len(self._window):
            self._window = self._disk.pread(self.name, offset, max(size, _READ_SIZE))
            self._offset, at = offset, 0
        return self._window[at : at + size]


class SnapshotWriter:
    """Writes one snapshot to a temporary file, or as an increment to the end of the file of `base`.

    Raises NoRoom if there is none; DiskFailed ends the process.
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
            with disk_errors("writing a snapshot", asks_room=True):
                disk.create(SAVING)
        else:
            check(meta.index > base.index, "an increment is of a later index than its base")
            self._name, self._size = file_name(base), base.size
            fields.append(base.sha256)
        self._synced = self._size
        head = pack(fields)
        self._write(MAGIC + _SIZES.pack(len(head), crc32c(head)) + head)

    def _write(self, data: bytes) -> None:
        with disk_errors("writing a snapshot", asks_room=True):
            self._disk.pwrite(self._name, self._size, data)
            self._size += len(data)
            if self._size - self._synced >= SYNC_SIZE:
                self._disk.fdatasync(self._name)
                self._synced = self._size
        self._sha256.update(data)
        self._crc = crc32c(data, self._crc)

    def append(self, *chunks: bytes) -> None:
        """Write the next chunks."""
        # In one write: after each the thread waits for the interpreter, and the log waits for the thread.
        sized = [(_SIZES.pack(len(chunk), crc32c(chunk)), chunk) for chunk in chunks]
        self._write(b"".join(chain.from_iterable(sized)))

    def finish(self) -> SnapshotMeta:
        """Sync the file, give it its name, and return what names it."""
        self._write(_SIZES.pack(_END, self._crc))
        meta = self._meta._replace(size=self._size, sha256=self._sha256.digest())
        with disk_errors("writing a snapshot", asks_room=True):
            self._disk.fdatasync(self._name)
        with disk_errors("renaming a snapshot"):
            self._disk.rename(self._name, file_name(meta))
            self._disk.fsync_dir()
        return meta

    def abort(self) -> None:
        """Give the snapshot up."""
        with disk_errors("discarding a snapshot"):
            if self._base is None:
                self._disk.unlink(SAVING)
            else:
                self._disk.shrink(self._name, self._base.size)


class SnapshotFiles:
    """The newest snapshot, and one that is being received."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._receiving: SnapshotMeta | None = None
        self._received = 0
        self._installed: SnapshotMeta | None = None

    def begin(self, meta: SnapshotMeta, base: SnapshotMeta | None) -> SnapshotWriter:
        """Begin a snapshot, or an increment to `base`. Raise SnapshotGone if a received one has replaced that."""
        got = self._installed
        if base is not None and got is not None and got != base and got.index >= base.index:
            raise SnapshotGone(f"{file_name(base)} was replaced")
        return SnapshotWriter(self._disk, meta, base)

    def recover(self) -> SnapshotMeta | None:
        """Verify the newest snapshot, remove older ones, and return its name."""
        disk = self._disk
        names = [name for name in disk.list() if name.startswith(PREFIX) and name.endswith(SUFFIX)]
        if not names:
            return None
        name = names[-1]
        meta = read_meta(disk, name)
        if disk.size(name) > meta.size:
            # An increment that did not get its name: the log was not cut for it.
            disk.shrink(name, meta.size)
        # What was read may be in the page cache only (decision 12).
        disk.fdatasync(name)
        # Only now, so that a damaged one leaves what it would have replaced.
        for old in names[:-1]:
            disk.unlink(old)
        return meta

    def remove_older(self, meta: SnapshotMeta) -> None:
        """Take snapshots out of use that are older than this one."""
        for name in self._disk.list():
            if name.startswith(PREFIX) and name.endswith(SUFFIX) and name < file_name(meta):
                leave(self._disk, name)
        self._disk.fsync_dir()

    def read(self, meta: SnapshotMeta, offset: int, size: int) -> bytes:
        """Return a part of a snapshot's file, for a peer. Raise SnapshotGone if a newer one replaced it."""
        name = file_name(meta)
        if name not in self._disk.list():
            raise SnapshotGone(f"{name} was replaced")
        # Not into an increment that is being added.
        return self._disk.pread(name, offset, max(0, min(size, meta.size - offset)))

    def chunks(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Return the chunks of all layers of a snapshot, each verified; the file as a whole is, once all are taken."""
        file, end = _ReadAhead(self._disk, file_name(meta)), 0
        while end < meta.size:
            for offset, size in _spans(file, _read_head(file, end)):
                end = offset
                if size != _END:
                    yield file.pread(offset, size)

    def store_chunk(self, meta: SnapshotMeta, offset: int, data: bytes) -> int:
        """Store a part of a received snapshot, in order. Return the offset that comes next."""
        if self._receiving != meta or offset == 0:
            self._disk.create(RECEIVING)
            self._receiving, self._received = meta, 0
        # What is longer than its name says is not stored; `install` refuses it.
        if offset == self._received and offset + len(data) <= meta.size:
            self._disk.pwrite(RECEIVING, offset, data)
            self._received += len(data)
            if offset // SYNC_SIZE != self._received // SYNC_SIZE:
                self._disk.fdatasync(RECEIVING)
        return self._received

    def give_up_received(self) -> None:
        """Forget what was received so far, and free its room."""
        self._receiving = None
        # A full volume may have refused the file itself.
        if RECEIVING in self._disk.list():
            self._disk.unlink(RECEIVING)

    def install(self, meta: SnapshotMeta) -> None:
        """Verify a received snapshot and give it its name. Raise BadSnapshot if it is not what the name says."""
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
        """Verify now what `recover` will: a file in place that cannot be read would keep the node from starting."""
        try:
            found = _verified(self._disk, RECEIVING, last=file_name(meta))
        except Damaged as error:
            raise BadSnapshot(f"the received file is not a valid snapshot: {error}") from error
        if found.sha256 != meta.sha256:
            raise BadSnapshot("the received snapshot has the wrong SHA-256")
        if found != meta:
            raise BadSnapshot(f"the received snapshot has the wrong header or size: {found!r:.200}")


def file_name(meta: SnapshotMeta) -> str:
    """Return the name of a snapshot's file: they sort by index."""
    return f"{PREFIX}{meta.index:020d}-{meta.term:016d}{SUFFIX}"


def read_meta(disk: Disk, name: str) -> SnapshotMeta:
    """Verify a snapshot's file, and return what names it. Raise Damaged."""
    return _verified(disk, name, last=name)


def _verified(disk: Disk, name: str, *, last: str) -> SnapshotMeta:
    """Verify a file's layers up to the one whose name is `last`, and return what names that."""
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
    """Return the head of the layer that begins at an offset."""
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
    """Yield offset and size of each chunk of a layer, verified; at last the offset behind the layer, and _END.

    `seen` gets all bytes of the layer. It takes them _READ_SIZE at a time, however large a chunk is.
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
