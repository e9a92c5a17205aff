"""The small files of a data directory: the identity, the two copies of the vote (decision 13), and the note of a halt."""

import errno
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from crc32c import crc32c

from raftlock.storage.disk import Disk
from raftlock.storage.errors import Damaged
from raftlock_wire.codec import pack, unpack
from raftlock_wire.entry import HardState
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NodeId, Term
from raftlock_wire.limits import AUDIT_FULL_CHOICES, AUDIT_FULL_UNSTATED
from raftlock_wire.membership import Membership, decode_membership

IDENTITY = "identity"
VOTES = ("vote-a", "vote-b")
HALTED = "halted"
_IDENTITY_MAGIC = b"RLIDENT1"
_VOTE = struct.Struct(">8sQQQ")
_VOTE_MAGIC = b"RLVOTE01"
_SEQUENCE_END = 1 << 63
_CRC = struct.Struct(">I")
_MARK = struct.Struct(">QQ")
MARK_OFFSET = _VOTE.size + _CRC.size
_HALTED_SIZE_MAX = 4 << 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """Who the directory belongs to."""

    node_id: NodeId
    incarnation: str
    cluster_id: str | None = None
    first_membership: Membership | None = None
    logged_renewal_ttl_ms: int | None = None
    audit_full: str = AUDIT_FULL_UNSTATED
    first_version: int = 1


def write_identity(disk: Disk, identity: Identity) -> None:
    """Replace the identity file."""
    first = identity.first_membership
    fields = [
        identity.node_id,
        identity.incarnation,
        identity.cluster_id,
        first.encode() if first is not None else None,
        identity.logged_renewal_ttl_ms,
        identity.audit_full,
        identity.first_version,
    ]
    # Defaults are left out, so that a new member of an older cluster can still go back to that cluster's build.
    if identity.first_version == 1:
        fields = fields[: -2 if identity.audit_full == AUDIT_FULL_UNSTATED else -1]
    data = _IDENTITY_MAGIC + pack(fields)
    data += _CRC.pack(crc32c(data))
    _replace(disk, IDENTITY, data)


def _replace(disk: Disk, name: str, data: bytes) -> None:
    """Put a file in another one's place: at any moment one of them is there as a whole."""
    temporary = name + ".tmp"
    disk.create(temporary)
    disk.pwrite(temporary, 0, data)
    disk.fdatasync(temporary)
    disk.rename(temporary, name)
    disk.fsync_dir()


def read_identity(disk: Disk) -> Identity:
    """Read the identity file. Raise Damaged if it is not one."""
    data = disk.pread(IDENTITY, 0, 1 << 20)
    if (
        len(data) < 12
        or data[:8] != _IDENTITY_MAGIC
        or _CRC.unpack(data[-4:])[0] != crc32c(data[:-4])
    ):
        raise Damaged(file=IDENTITY, offset=0, problem="checksum mismatch")
    try:
        values: Any = unpack(data[8:-4])
        node_id, incarnation, cluster_id, first, ttl_ms, *stated = values
        defaults: list[Any] = [AUDIT_FULL_UNSTATED, 1]
        audit_full, first_version = stated + defaults[len(stated) :]
        membership = decode_membership(first) if first is not None else None
    except (BadFrame, TypeError, ValueError) as error:
        raise Damaged(file=IDENTITY, offset=8, problem=str(error)) from error
    for name, value, types in (
        ("node_id", node_id, (int,)),
        ("incarnation", incarnation, (str,)),
        ("cluster_id", cluster_id, (str, type(None))),
        ("logged_renewal_ttl_ms", ttl_ms, (int, type(None))),
        ("audit_full", audit_full, (str,)),
        ("first_version", first_version, (int,)),
    ):
        if not isinstance(value, types) or isinstance(value, bool):
            raise Damaged(file=IDENTITY, offset=8, problem=f"invalid {name}: {value!r:.60}")
    if audit_full not in AUDIT_FULL_CHOICES:
        raise Damaged(file=IDENTITY, offset=8, problem=f"invalid audit_full: {audit_full!r:.60}")
    return Identity(
        node_id=NodeId(node_id),
        incarnation=incarnation,
        cluster_id=cluster_id,
        first_membership=membership,
        logged_renewal_ttl_ms=ttl_ms,
        audit_full=audit_full,
        first_version=first_version,
    )


def write_halted(disk: Disk, why: str) -> None:
    """Keep any node from starting on this directory again."""
    _replace(disk, HALTED, f"{why}\n".encode())


def read_halted(disk: Disk) -> str | None:
    """Return why a node halted on this directory, or None if none did."""
    if HALTED not in disk.list():
        return None
    return disk.pread(HALTED, 0, _HALTED_SIZE_MAX).decode(errors="replace").strip()


class LogMark(NamedTuple):
    """How far the log is known to reach. A log that ends earlier is valid in itself: only this shows the loss."""

    segment: int = 0
    """The newest segment that holds a record; 0: none does."""
    commit_index: int = 0
    """Entries up to here are committed, and durable in the log or the snapshot."""


class VoteFile:
    """Term and vote in two copies, written and synced one after the other: one is always whole.

    Each copy ends with the log mark, under a checksum of its own. It is kept here because no node starts without its votes.
    """

    def __init__(self, disk: Disk, sequence: int, mark: LogMark) -> None:
        self._disk = disk
        self._sequence = sequence
        self.mark = mark

    def write_mark(self, mark: LogMark) -> None:
        """Make a mark durable, both copies."""
        self.mark = mark
        for name in VOTES:
            self._disk.pwrite(name, MARK_OFFSET, _encode_mark(mark))
            self._disk.fdatasync(name)

    def note_commit(self, index: int) -> None:
        """Raise the mark's commit index without a sync. A power cut may bring back an earlier one, which is still true."""
        if index > self.mark.commit_index:
            self.mark = self.mark._replace(commit_index=index)
            self._disk.pwrite(VOTES[0], MARK_OFFSET, _encode_mark(self.mark))

    def write(self, hard_state: HardState) -> None:
        """Make a term and vote durable, both copies."""
        data = self._next(hard_state)
        for name in VOTES:
            self._disk.pwrite(name, 0, data)
            self._disk.fdatasync(name)

    def _replace(self, hard_state: HardState, names: Sequence[str]) -> None:
        data = self._next(hard_state) + _encode_mark(self.mark)
        for name in names:
            _replace(self._disk, name, data)

    def _next(self, hard_state: HardState) -> bytes:
        self._sequence += 1
        data = _VOTE.pack(_VOTE_MAGIC, self._sequence, hard_state.term, hard_state.voted_for)
        return data + _CRC.pack(crc32c(data))

    @staticmethod
    def create(disk: Disk) -> None:
        """Make both copies, with no term and no vote."""
        for name in VOTES:
            disk.create(name)
        VoteFile(disk, 0, LogMark()).write(HardState(Term(0), NodeId(0)))
        disk.fsync_dir()

    @staticmethod
    def recover(disk: Disk) -> tuple[VoteFile, HardState]:
        """Read the newer whole copy, and write it to both: what was read may be in the page cache only (decision 12)."""
        newest, sequence, hard_state = _newest_vote(disk)
        # Neither copy may be written over: the newest may be the only whole one, when a crash tore the other, or be in
        # the page cache only, when a process was killed or its sync failed, and then the other is the only durable one.
        # So each is replaced as a whole, the newest last.
        votes = VoteFile(disk, sequence, _newest_mark(disk))
        try:
            votes._replace(hard_state, [*(name for name in VOTES if name != newest), newest])
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            votes._write_over()
        return votes, hard_state

    def _write_over(self) -> None:
        """Write the newest copy over itself, and then over the other one: a volume without a free block takes no new file.

        A crash leaves one whole. If the newest is durable, the same bytes do not change it. If only the page cache has it,
        the other one is durable, and is not touched before the newest is synced.
        """
        disk = self._disk
        # A copy that was just replaced must not go back to what it was while the other one is written.
        disk.fsync_dir()
        newest, self._sequence, _ = _newest_vote(disk)
        data = disk.pread(newest, 0, _VOTE.size + _CRC.size)
        for name in (newest, *(name for name in VOTES if name != newest)):
            disk.pwrite(name, 0, data)
            disk.fdatasync(name)
        self.write_mark(self.mark)


def _encode_mark(mark: LogMark) -> bytes:
    data = _MARK.pack(*mark)
    return data + _CRC.pack(crc32c(data))


def _newest_mark(disk: Disk) -> LogMark:
    """Return the first intact mark: the first copy is always written first. A directory may have none yet."""
    present = disk.list()
    for name in VOTES:
        data = disk.pread(name, MARK_OFFSET, _MARK.size + _CRC.size) if name in present else b""
        if len(data) >= _MARK.size and data == _encode_mark(
            mark := LogMark(*_MARK.unpack_from(data))
        ):
            return mark
    return LogMark()


def _newest_vote(disk: Disk) -> tuple[str, int, HardState]:
    """Return name, sequence and content of the newest whole copy. Raise Damaged if none is whole."""
    copies = {name: copy for name in VOTES if (copy := _read_vote(disk, name)) is not None}
    if not copies:
        raise Damaged(
            file=" and ".join(VOTES),
            offset=0,
            problem="both copies of the vote are damaged or missing",
        )
    newest = max(copies, key=copies.__getitem__)
    return newest, *copies[newest]


def _read_vote(disk: Disk, name: str) -> tuple[int, HardState] | None:
    if name not in disk.list():
        return None
    data = disk.pread(name, 0, _VOTE.size + 4)
    if len(data) != _VOTE.size + 4 or _CRC.unpack(data[-4:])[0] != crc32c(data[:-4]):
        return None
    magic, sequence, term, voted_for = _VOTE.unpack(data[:-4])
    # No writer counts so far, and the number after the last one could not be written.
    if magic != _VOTE_MAGIC or sequence >= _SEQUENCE_END:
        return None
    return sequence, HardState(Term(term), NodeId(voted_for))
