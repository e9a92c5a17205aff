"""A data directory's small files: the identity, two copies of the vote, and the halt marker."""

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
PLEDGE = "pledge"
NEW_CLUSTER = "new-cluster"
"""An operator's permission to form one cluster. Only its presence counts."""
_IDENTITY_MAGIC = b"RLIDENT1"
_VOTE = struct.Struct(">8sQQQ")
_VOTE_MAGIC = b"RLVOTE01"
_SEQUENCE_END = 1 << 63
_CRC = struct.Struct(">I")
_MARK = struct.Struct(">QQ")
MARK_OFFSET = _VOTE.size + _CRC.size
_HALTED_SIZE_MAX = 4 << 10
_PLEDGE_SIZE_MAX = 64


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """The node and cluster that the directory belongs to."""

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
    # Omit trailing defaults, so that a new member of an older cluster can still be downgraded to
    # that cluster's build.
    if identity.first_version == 1:
        fields = fields[: -2 if identity.audit_full == AUDIT_FULL_UNSTATED else -1]
    data = _IDENTITY_MAGIC + pack(fields)
    data += _CRC.pack(crc32c(data))
    _replace(disk, IDENTITY, data)


def _replace(disk: Disk, name: str, data: bytes) -> None:
    """Replace a file atomically and durably."""
    temporary = name + ".tmp"
    disk.create(temporary)
    disk.pwrite(temporary, 0, data)
    disk.fdatasync(temporary)
    disk.rename(temporary, name)
    disk.fsync_dir()


def read_identity(disk: Disk) -> Identity:
    """Read the identity file. Raise Damaged if it is invalid."""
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
    """Prevent any node from starting on this directory again."""
    _replace(disk, HALTED, f"{why}\n".encode())


def read_halted(disk: Disk) -> str | None:
    """Return why a node halted on this directory, or None if none did."""
    if HALTED not in disk.list():
        return None
    return disk.pread(HALTED, 0, _HALTED_SIZE_MAX).decode(errors="replace").strip()


def write_pledge(disk: Disk, cluster_id: str) -> None:
    """Record the only cluster that this empty node may help to form."""
    _replace(disk, PLEDGE, f"{cluster_id}\n".encode())


def read_pledge(disk: Disk) -> str:
    """Return the pledged cluster's ID, or "" if there is none. A damaged file matches no cluster."""
    if PLEDGE not in disk.list():
        return ""
    return disk.pread(PLEDGE, 0, _PLEDGE_SIZE_MAX).decode(errors="replace").strip() or "unknown"


class LogMark(NamedTuple):
    """How far the log is known to reach.

    A log that has lost its last segments is still well-formed, so only this reveals the loss.
    """

    segment: int = 0
    """The newest segment that contains a record, or 0."""
    commit_index: int = 0
    """Entries up to this index are committed, and durable in the log or the snapshot."""


class VoteFile:
    """The term and vote, in two copies that are synced one after the other, so one is intact.

    Each copy ends with the log mark, under its own checksum. The mark lives here because it cannot
    be lost unnoticed: a node does not start without its vote.
    """

    def __init__(self, disk: Disk, sequence: int, mark: LogMark) -> None:
        self._disk = disk
        self._sequence = sequence
        self.mark = mark

    def write_mark(self, mark: LogMark) -> None:
        """Write and sync the mark in both copies."""
        self.mark = mark
        for name in VOTES:
            self._disk.pwrite(name, MARK_OFFSET, _encode_mark(mark))
            self._disk.fdatasync(name)

    def note_commit(self, index: int) -> None:
        """Raise the mark's commit index without syncing. An older value is safe after a crash."""
        if index > self.mark.commit_index:
            self.mark = self.mark._replace(commit_index=index)
            self._disk.pwrite(VOTES[0], MARK_OFFSET, _encode_mark(self.mark))

    def write(self, hard_state: HardState) -> None:
        """Write and sync the term and vote in both copies."""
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
        """Create both copies, with term 0 and no vote."""
        for name in VOTES:
            disk.create(name)
        VoteFile(disk, 0, LogMark()).write(HardState(Term(0), NodeId(0)))
        disk.fsync_dir()

    @staticmethod
    def recover(disk: Disk) -> tuple[VoteFile, HardState]:
        """Read the newest intact copy and rewrite both, as it may be only in the page cache."""
        newest, sequence, hard_state = _newest_vote(disk)
        # Neither copy may be overwritten with different bytes. If a crash tore the older one, the
        # newest is the only intact copy. If the process was killed or its sync failed, the newest
        # is only in the page cache and the older is the only durable one. So replace each by
        # rename, the newest last.
        votes = VoteFile(disk, sequence, _newest_mark(disk))
        try:
            votes._replace(hard_state, [*(name for name in VOTES if name != newest), newest])
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            votes._rewrite_in_place()
        return votes, hard_state

    def _rewrite_in_place(self) -> None:
        """Copy the newest vote over itself, then over the other. For a disk with no free block.

        A crash leaves one copy intact. If the newest is durable, writing the same bytes cannot
        damage it. If it is only in the page cache, the other is durable, and is not touched until
        the newest is synced.
        """
        disk = self._disk
        # A rename that just succeeded must not be undone by a crash while the other copy is being
        # written.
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
    """Return the first intact mark, or an empty one. The first copy is always the newer."""
    present = disk.list()
    for name in VOTES:
        data = disk.pread(name, MARK_OFFSET, _MARK.size + _CRC.size) if name in present else b""
        if len(data) >= _MARK.size and data == _encode_mark(
            mark := LogMark(*_MARK.unpack_from(data))
        ):
            return mark
    return LogMark()


def _newest_vote(disk: Disk) -> tuple[str, int, HardState]:
    """Return the name, sequence and content of the newest intact copy, or raise Damaged."""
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
    # No real sequence gets this high, and incrementing it could overflow the field.
    if magic != _VOTE_MAGIC or sequence >= _SEQUENCE_END:
        return None
    return sequence, HardState(Term(term), NodeId(voted_for))
