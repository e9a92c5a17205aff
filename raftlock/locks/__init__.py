"""The lock table: a deterministic state machine of grants, queues and sessions."""

from raftlock.locks.commands.cluster import AUTO, setting_problem
from raftlock.locks.commands.sweeps import open_sweeps
from raftlock.locks.context import Applied, Result
from raftlock.locks.model import ClaimGrant, ClaimWaiter, Grant, KeyLease, Settings, Waiter
from raftlock.locks.placement import Placement
from raftlock.locks.queries import OwnLease, RenewalClass, Terms
from raftlock.locks.snapshot.reader import SnapshotLoader
from raftlock.locks.snapshot.writer import SnapshotStream
from raftlock.locks.state_machine import VERSIONS, LockTable, Versions
from raftlock.locks.store.session import Session
from raftlock.locks.versions import (
    CLAIMS_SINCE,
    KEYS_SINCE,
    SETTINGS_SINCE,
    SHARDS_SINCE,
    SIZE_SINCE,
    UnknownCommand,
    UnknownVersion,
)

__all__ = [
    "AUTO",
    "CLAIMS_SINCE",
    "KEYS_SINCE",
    "SETTINGS_SINCE",
    "SHARDS_SINCE",
    "SIZE_SINCE",
    "VERSIONS",
    "Applied",
    "ClaimGrant",
    "ClaimWaiter",
    "Grant",
    "KeyLease",
    "LockTable",
    "OwnLease",
    "Placement",
    "RenewalClass",
    "Result",
    "Session",
    "Settings",
    "SnapshotLoader",
    "SnapshotStream",
    "Terms",
    "UnknownCommand",
    "UnknownVersion",
    "Versions",
    "Waiter",
    "open_sweeps",
    "setting_problem",
]
