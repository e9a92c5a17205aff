"""The bytes of a backup, as FORMAT.md describes them."""

import hashlib
import struct
from collections.abc import Mapping, Sequence
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from raftlock_wire import limits
from raftlock_wire.keys import Key, Value

MAGIC = b"raftlock backup\n"
VERSION = 1
SIZE_MAX = 2 * limits.KEY_SPACE_SIZE_MAX
"""No file is read beyond this. A key takes fewer bytes here than it counts in the key space."""

_HEAD = struct.Struct(f">{len(MAGIC)}sIQ")
_CHECKSUM_SIZE = hashlib.sha256().digest_size
_UPGRADE = "use the release that took it, or a later one"

type _Count = Annotated[int, Meta(ge=0, le=1 << 62)]
type _Time = Annotated[int, Meta(ge=0, le=limits.NUMBER_MAX)]


class BadBackup(Exception):
    """The bytes are not a backup that this release can restore. The message says why."""


class TooNew(BadBackup):
    """The backup is intact, but has something that only a later release knows."""

    def __init__(self, what: str) -> None:
        super().__init__(f"the backup is too new for this release ({what}): {_UPGRADE}")


class SavedKey(Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True):
    """An etcd key that had no lease."""

    key: Key
    value: Value
    create_revision: _Count
    mod_revision: _Count
    version: _Count


class Backup(Struct, frozen=True, forbid_unknown_fields=True):
    """A cluster's state at one log index, without its locks and sessions."""

    cluster_id: str
    index: _Count
    wall_us: _Time
    """The leader's wall clock when it took the backup."""
    version: _Count
    """Of the state machine."""
    token: _Count
    """The last fencing token issued."""
    session_counter: _Count
    refuses_ms: _Time
    """What was left of the wait after an earlier recovery."""
    longest_ttl_ms: _Time
    """Of the locks, sessions and leases that existed while the backup was taken."""
    settings: dict[str, int | str]
    keys: list[SavedKey]


def from_pages(
    values: Mapping[str, Any], settings: Mapping[str, Any], keys: Sequence[tuple[Any, ...]]
) -> Backup:
    """Return the backup that a leader sent. Raise BadBackup rather than leave out a part of it."""
    try:
        return msgspec.convert({**values, "settings": settings, "keys": sorted(keys)}, Backup)
    except msgspec.ValidationError as error:
        raise BadBackup(
            f"the cluster sent a backup that this release cannot store ({error}): use the nodes' release"
        ) from error


def encode(backup: Backup) -> bytes:
    """Return the bytes of a backup."""
    body = msgspec.msgpack.encode(backup)
    head = _HEAD.pack(MAGIC, VERSION, len(body))
    checksum = hashlib.sha256(head)
    checksum.update(body)
    return b"".join((head, body, checksum.digest()))


def decode(data: bytes) -> Backup:
    """Return the backup in these bytes. Raise BadBackup."""
    version, body = _open_envelope(data)
    if version != VERSION:
        raise TooNew(f"format version {version}")
    try:
        return msgspec.msgpack.decode(body, type=Backup)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise BadBackup(f"the backup is invalid, although its checksum matches: {error}") from error


def _open_envelope(data: bytes) -> tuple[int, memoryview]:
    """Return the version and the body. The checksum comes first, so damage never looks too new."""
    if not data:
        raise BadBackup("it is empty, not a raftlock backup")
    if not MAGIC.startswith(data[: len(MAGIC)]):
        raise BadBackup("it is not a raftlock backup (if it is compressed or encrypted, undo that)")
    if len(data) < _HEAD.size:
        raise _damaged(f"truncated after {len(data)} bytes")
    if len(data) > SIZE_MAX:
        raise BadBackup(f"the backup is over {SIZE_MAX:,} bytes, so it is damaged or too new")
    _, version, body_size = _HEAD.unpack_from(data)
    end = _HEAD.size + body_size
    if len(data) < end + _CHECKSUM_SIZE:
        raise _damaged(f"truncated: it has {len(data):,} of {end + _CHECKSUM_SIZE:,} bytes")
    if len(data) > end + _CHECKSUM_SIZE:
        raise _damaged(f"damaged: it has {len(data):,} bytes instead of {end + _CHECKSUM_SIZE:,}")
    view = memoryview(data)
    if hashlib.sha256(view[:end]).digest() != data[end:]:
        raise _damaged("damaged: its checksum does not match")
    return version, view[_HEAD.size : end]


def _damaged(how: str) -> BadBackup:
    return BadBackup(f"the backup is {how}. Use another copy or an earlier backup")
