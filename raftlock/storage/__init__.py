"""A node's durable state: the log, its vote, snapshots and its identity. See FORMAT.md.

Everything here is synchronous, runs on one thread, and does its I/O through the `Disk` port.
"""

from raftlock.storage.disk import Disk
from raftlock.storage.disk_os import OsDisk
from raftlock.storage.errors import (
    BadSnapshot,
    ClusterMismatch,
    Damaged,
    DirectoryInUse,
    DiskFailed,
    Halted,
    NoRoom,
    NotOurs,
    SnapshotGone,
    StorageError,
)
from raftlock.storage.snapshots import SnapshotWriter
from raftlock.storage.store import Prepared, Recovered, Store, StoreConfig

__all__ = [
    "BadSnapshot",
    "ClusterMismatch",
    "Damaged",
    "DirectoryInUse",
    "Disk",
    "DiskFailed",
    "Halted",
    "NoRoom",
    "NotOurs",
    "OsDisk",
    "Prepared",
    "Recovered",
    "SnapshotGone",
    "SnapshotWriter",
    "StorageError",
    "Store",
    "StoreConfig",
]
