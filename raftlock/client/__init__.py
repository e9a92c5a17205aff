"""The Python client for raftlock. Start with `Client`, or with `AsyncClient` for asyncio."""

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from raftlock.client.async_client import AsyncClient
    from raftlock.client.core.changes import Change, Leader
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
    from raftlock.client.locking.lock import Lock
    from raftlock.client.locking.terms import Claim
    from raftlock.client.observe.election import Election, Term
    from raftlock.client.observe.sync_election import SyncElection, SyncTerm
    from raftlock.client.observe.sync_watch import SyncWatch
    from raftlock.client.observe.watch import Watch
    from raftlock.client.records import AuditPage, AuditQuestion, RecordsMissing
    from raftlock.client.sync.client import Client
    from raftlock.client.sync.lock import SyncLock
    from raftlock.client.values import (
        Description,
        LockDetails,
        LockInfo,
        MemberInfo,
        Members,
        NodeIdentity,
        NodeStatus,
        ShardInfo,
        Shards,
    )

_EXPORTS = {
    "async_client": "AsyncClient",
    "core.changes": "Change Leader",
    "core.results": "AcquireResult",
    "errors": """BadRequest ChangeRefused ClientClosed Deadlock Forbidden Forcing LockLost NotAcquired
        OutcomeUnknown Overloaded QuotaExceeded RaftlockError Refused TooManyRequests
        Unauthenticated Unavailable""",
    "guard": "FencingGuard StaleToken",
    "locking.lock": "Lock",
    "locking.terms": "Claim",
    "observe.election": "Election Term",
    "observe.sync_election": "SyncElection SyncTerm",
    "observe.sync_watch": "SyncWatch",
    "observe.watch": "Watch",
    "records": "AuditPage AuditQuestion RecordsMissing",
    "sync.client": "Client",
    "sync.lock": "SyncLock",
    "values": """Description LockDetails LockInfo MemberInfo Members NodeIdentity NodeStatus
        ShardInfo Shards""",
}
"""The names of each module. It is imported on first use, so that a program pays only for what it uses."""

if not TYPE_CHECKING:  # Otherwise a type checker would accept any misspelt name.

    def __getattr__(name: str) -> object:
        for module, names in _EXPORTS.items():
            if name in names.split():
                globals()[name] = getattr(importlib.import_module(f"{__name__}.{module}"), name)
                return globals()[name]
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})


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
    "NodeIdentity",
    "NodeStatus",
    "NotAcquired",
    "OutcomeUnknown",
    "Overloaded",
    "QuotaExceeded",
    "RaftlockError",
    "RecordsMissing",
    "Refused",
    "ShardInfo",
    "Shards",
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
