"""The lock table: a deterministic state machine. Apply is a function of (state, entry) and of nothing else (decision 6)."""

from raftlock.locks.applied import Applied
from raftlock.locks.commands.cluster import AUTO, setting_problem
from raftlock.locks.model import Grant, PlainGrant, Session, Settings, Waiter
from raftlock.locks.queries import OwnLease, RenewalClass, Terms, own_leases
from raftlock.locks.snapshot.reader import SnapshotLoader
from raftlock.locks.snapshot.writer import SnapshotStream
from raftlock.locks.state_machine import LockTable
from raftlock.locks.store.packing import Lease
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
