"""The bytes of a backup, as FORMAT.md describes them."""

import hashlib
import struct
from collections.abc import Mapping, Sequence
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from raftlock.locks.store.runs import Run
from raftlock.server.config.addresses import split_advertised
from raftlock_wire import limits
from raftlock_wire.keys import Key, Value

MAGIC = b"raftlock backup\n"
SIZE_MAX = 2 * limits.KEY_SPACE_SIZE_MAX + (1 << 20)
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


class Backup(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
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
    runs: list[Run] = []

    @property
    def shards(self) -> Sequence[Backup]:
        """Return the shards of a set of one."""
        return (self,)


class ShardBackup(Backup, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The state of one shard of a set."""

    peer_addresses: Annotated[list[str], Meta(max_length=limits.MEMBERS_MAX)]
    """Of its members, so that a recovery can see whether they still run."""

    def __post_init__(self) -> None:
        for address in self.peer_addresses:
            try:
                split_advertised(address)
            except ValueError as error:
                raise ValueError(f"{address!r:.300} {error}") from error


class SetBackup(Struct, frozen=True, forbid_unknown_fields=True):
    """The states of all shards of a set, each at a log index of its own."""

    set_id: str
    shards: Annotated[list[ShardBackup], Meta(min_length=2, max_length=limits.SHARDS_MAX)]
    """By shard number."""

    def __post_init__(self) -> None:
        if any(shard.keys for shard in self.shards[1:]):
            raise ValueError("only shard 0 can have etcd keys")

    @property
    def wall_us(self) -> int:
        """Return when the last shard was read."""
        return max(shard.wall_us for shard in self.shards)


type AnyBackup = Backup | SetBackup
type Pages = tuple[Mapping[str, Any], Mapping[str, Any], Sequence[tuple[Any, ...]]]
"""The values, settings and keys that one leader sent."""

_KINDS: Mapping[int, type[AnyBackup]] = {1: Backup, 2: SetBackup, 3: Backup, 4: SetBackup}
"""By format version. Versions 3 and 4 have runs."""


def from_pages(shards: Sequence[Pages]) -> AnyBackup:
    """Return the backup that the leaders sent. Raise BadBackup rather than leave out a part of it."""
    bodies = [
        {**values, "settings": settings, "keys": sorted(keys)} for values, settings, keys in shards
    ]
    try:
        if len(bodies) == 1:
            return msgspec.convert(bodies[0], Backup)
        set_id = bodies[0].get("set_id")
        for number, body in enumerate(bodies):
            place = [body.pop(name, None) for name in ("set_id", "shard", "shard_count")]
            if place != [set_id, number, len(bodies)]:
                raise BadBackup(f"shard {number} changed its set during the backup: try again")
            body["peer_addresses"] = body.get("peer_addresses", "").split()
        return msgspec.convert({"set_id": set_id, "shards": bodies}, SetBackup)
    except msgspec.ValidationError as error:
        raise BadBackup(
            f"the cluster sent a backup that this release cannot store ({error}): use the nodes' release"
        ) from error


def encode(backup: AnyBackup) -> bytes:
    """Return the bytes of a backup."""
    body = msgspec.msgpack.encode(backup)
    version = 1 + isinstance(backup, SetBackup) + 2 * any(shard.runs for shard in backup.shards)
    head = _HEAD.pack(MAGIC, version, len(body))
    checksum = hashlib.sha256(head)
    checksum.update(body)
    return b"".join((head, body, checksum.digest()))


def decode(data: bytes) -> AnyBackup:
    """Return the backup in these bytes. Raise BadBackup."""
    version, body = _open_envelope(data)
    kind = _KINDS.get(version)
    if kind is None:
        raise TooNew(f"format version {version}")
    try:
        return msgspec.msgpack.decode(body, type=kind)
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
