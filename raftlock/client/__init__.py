"""The Python client for raftlock. Start with `Client`, or with `AsyncClient` for asyncio."""

from raftlock.client.async_client import AsyncClient
from raftlock.client.core.acquire import AcquireResult
from raftlock.client.errors import (
    BadRequest,
    ChangeRefused,
    ClientClosed,
    Forbidden,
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
from raftlock.client.records import AuditPage, AuditQuestion, RecordsMissing
from raftlock.client.sync_client import Client
from raftlock.client.sync_lock import SyncLock
from raftlock.client.values import LockInfo, MemberInfo, Members, NodeStatus

__all__ = [
    "AcquireResult",
    "AsyncClient",
    "AuditPage",
    "AuditQuestion",
    "BadRequest",
    "ChangeRefused",
    "Client",
    "ClientClosed",
    "FencingGuard",
    "Forbidden",
    "Lock",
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
    "SyncLock",
    "TooManyRequests",
    "Unauthenticated",
    "Unavailable",
]
