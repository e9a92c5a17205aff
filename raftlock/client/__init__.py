"""The Python client for raftlock. Start with `Client`, or with `AsyncClient` for asyncio."""

import importlib
from typing import TYPE_CHECKING

from raftlock.client.async_client import AsyncClient
from raftlock.client.core.results import AcquireResult
from raftlock.client.errors import (
    BadRequest,
    ChangeRefused,
    ClientClosed,
    Deadlock,
    Forbidden,
    Forcing,
    LockLost,
    NotAcquired,
    OutcomeUnknown,
    Overloaded,
    QuotaExceeded,
    RaftlockError,
    Refused,
    TooManyRequests,
    Unauthenticated,
    Unavailable,
)
from raftlock.client.guard import FencingGuard, StaleToken
from raftlock.client.lock import Lock
from raftlock.client.sync_client import Client
from raftlock.client.sync_lock import SyncLock
from raftlock.client.terms import Claim

if TYPE_CHECKING:
    from raftlock.client.core.changes import Change, Leader
    from raftlock.client.observe.election import Election, Term
    from raftlock.client.observe.sync_election import SyncElection, SyncTerm
    from raftlock.client.observe.sync_watch import SyncWatch
    from raftlock.client.observe.watch import Watch
    from raftlock.client.records import AuditPage, AuditQuestion, RecordsMissing
    from raftlock.client.values import (
        Description,
        LockDetails,
        LockInfo,
        MemberInfo,
        Members,
        NodeStatus,
    )

_ON_FIRST_USE = {
    "AuditPage": "records",
    "AuditQuestion": "records",
    "RecordsMissing": "records",
    "Description": "values",
    "LockDetails": "values",
    "LockInfo": "values",
    "MemberInfo": "values",
    "Members": "values",
    "NodeStatus": "values",
    "Change": "core.changes",
    "Leader": "core.changes",
    "Election": "observe.election",
    "Term": "observe.election",
    "SyncElection": "observe.sync_election",
    "SyncTerm": "observe.sync_election",
    "SyncWatch": "observe.sync_watch",
    "Watch": "observe.watch",
}
"""A program that only takes locks does not pay for importing these."""

if not TYPE_CHECKING:  # Otherwise a type checker would accept any misspelt name.

    def __getattr__(name: str) -> object:
        if name not in _ON_FIRST_USE:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(importlib.import_module(f"{__name__}.{_ON_FIRST_USE[name]}"), name)


__all__ = [
    "AcquireResult",
    "AsyncClient",
    "AuditPage",
    "AuditQuestion",
    "BadRequest",
    "Change",
    "ChangeRefused",
    "Claim",
    "Client",
    "ClientClosed",
    "Deadlock",
    "Description",
    "Election",
    "FencingGuard",
    "Forbidden",
    "Forcing",
    "Leader",
    "Lock",
    "LockDetails",
    "LockInfo",
    "LockLost",
    "MemberInfo",
    "Members",
    "NodeStatus",
    "NotAcquired",
    "OutcomeUnknown",
    "Overloaded",
    "QuotaExceeded",
    "RaftlockError",
    "RecordsMissing",
    "Refused",
    "StaleToken",
    "SyncElection",
    "SyncLock",
    "SyncTerm",
    "SyncWatch",
    "Term",
    "TooManyRequests",
    "Unauthenticated",
    "Unavailable",
    "Watch",
]
