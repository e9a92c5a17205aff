"""The lock table: a deterministic state machine. Apply is a function of (state, entry) and of nothing else (decision 6)."""

from raftlock.locks.applied import Applied
from raftlock.locks.life import AUTO, setting_problem
from raftlock.locks.loader import SnapshotLoader
from raftlock.locks.packing import Lease
from raftlock.locks.reads import OwnLease, RenewalClass, Terms, own_leases
from raftlock.locks.records import Grant, PlainGrant, Session, Settings, Waiter
from raftlock.locks.snapshot import SnapshotStream
from raftlock.locks.table import LockTable
from raftlock.locks.versions import (
    SETTINGS_SINCE,
    SIZE_SINCE,
    VERSIONS,
    UnknownCommand,
    UnknownVersion,
    Versions,
)

__all__ = [
    "AUTO",
    "SETTINGS_SINCE",
    "SIZE_SINCE",
    "VERSIONS",
    "Applied",
    "Grant",
    "Lease",
    "LockTable",
    "OwnLease",
    "PlainGrant",
    "RenewalClass",
    "Session",
    "Settings",
    "SnapshotLoader",
    "SnapshotStream",
    "Terms",
    "UnknownCommand",
    "UnknownVersion",
    "Versions",
    "Waiter",
    "own_leases",
    "setting_problem",
]
