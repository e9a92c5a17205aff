"""The queue behind locks and elections, which is the one that etcd's Go client keeps by itself.

Each contender has the key `name/<lease in hex>`. The one with the lowest create_revision is the
owner, and each of the others waits for the deletion of the key just before its own.

Calls with the same lease share one key, and reach different nodes in any order. So a cancelled call
deletes the key only if it knows that it created it, and nobody has written it since. A call that
finds the key writes it again, which keeps its creator from deleting it. Any other key stays until
Unlock or the end of its lease.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raftlock.gateways.callers import Caller
from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.link.client import KeyClient, Outcome, Retry
from raftlock.gateways.etcd.link.watch import KeyWatch
from raftlock.gateways.etcd.rpc import Call, RpcError
from raftlock.gateways.etcd.services.operations import check
from raftlock_wire.keys import (
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    KeysResult,
    KeyValue,
    LeaseGranted,
    Put,
    Range,
    RangeResult,
    SortOrder,
    SortTarget,
    Txn,
    TxnResult,
)
from raftlock_wire.requests import GrantLease, WriteKeys

DEFAULT_TTL_MS = 60_000
"""Of the lease for a contender that brings none. Nobody renews it."""
WITHDRAWALS_MAX = 20_000
WITHDRAWAL_TIMEOUT_S = 3_600.0
"""Beyond either bound, an abandoned key stays until its lease ends."""
JOINS_MAX = 8
"""Attempts to join while other calls with the same lease keep creating and deleting the key."""
WON_KEPT_MAX = 1_024


class Won(NamedTuple):
    """A contender that has become the owner."""

    key: bytes
    lease: int
    create_revision: int
    joined_revision: int
    """The present revision just after its key was written."""
    revision: int
    """The one at which it was seen to be the owner."""


class _Place(NamedTuple):
    """A contender's place in the queue at a revision."""

    revision: int
    created: int
    """Its key's create_revision, or 0 if the key is gone."""
    ahead: KeyValue | None = None


def created_at(key: bytes, revision: int) -> Compare:
    """Return the test that a key was created at a revision, or with 0 that it does not exist."""
    return Compare(key, b"", CompareTarget.CREATE, CompareResult.EQUAL, revision)


def _modified_at(key: bytes, revision: int) -> Compare:
    return Compare(key, b"", CompareTarget.MOD, CompareResult.EQUAL, revision)


def owner_of(name: bytes) -> Range:
    """Return the query for a name's oldest contender."""
    return Range(name + b"/", name + b"0", 1, 0, SortOrder.ASCEND, SortTarget.CREATE)


def _youngest(name: bytes, limit: int, *, up_to: int = 0) -> Range:
    """Return the query for the last contenders that were created up to a revision."""
    return Range(
        name + b"/",
        name + b"0",
        limit,
        sort_order=SortOrder.DESCEND,
        sort_target=SortTarget.CREATE,
        keys_only=True,
        max_create_revision=up_to,
    )


def found_by(answer: KeysResult) -> Sequence[KeyValue]:
    """Return the keys of a range, or of the one that ends a transaction."""
    result = answer.result
    last = result.results[-1] if isinstance(result, TxnResult) else result
    assert isinstance(last, RangeResult)
    return last.kvs


def succeeded(answer: KeysResult) -> bool:
    """Return whether the compares of a transaction held."""
    return isinstance(answer.result, TxnResult) and answer.result.succeeded


class Contenders:
    """Queues and waits on behalf of callers."""

    def __init__(self, keys: KeyClient) -> None:
        self._keys = keys
        self._withdrawals: dict[asyncio.Task[None], None] = {}
        self._won: deque[int] = deque(maxlen=WON_KEPT_MAX)
        """The mod_revisions with which the latest calls won. Nobody will withdraw those, so a
        repeated call need not write the key again, and changes as little as it does in etcd."""

    async def win(self, call: Call, name: bytes, lease: int, value: bytes, lost: Failure) -> Won:
        """Wait to be the owner of a name. Raise RpcError, which is `lost` if the key is deleted."""
        if not lease:
            grant = GrantLease(0, 0, DEFAULT_TTL_MS)
            lease = (await self._keys.ask(call, grant, LeaseGranted, Retry.IDEMPOTENT)).lease
        put = Put(b"%b/%x" % (name, lease), value, lease)
        check(put.key, value=value)
        caller = await self._keys.caller(call)
        call = replace(call, caller=caller)
        creations: list[Outcome] = []
        try:
            joined = place = await self._join(call, name, put, creations)
            while place.ahead is not None:
                with KeyWatch(self._keys, call, place.ahead.key, b"", place.revision + 1) as watch:
                    await watch.next()
                place = await self._place(call, name, put.key, joined.created, Retry.ENDLESS)
            if not place.created:
                raise lost.error()
        except RpcError, asyncio.CancelledError:
            if creations and len(self._withdrawals) < WITHDRAWALS_MAX:
                # Without the credential, whose end may be what has ended the wait.
                call = Call(call.peer, caller=Caller(caller.principal, caller.address))
                task = asyncio.create_task(self._withdraw(call, put.key, creations[-1]))
                self._withdrawals[task] = None
                task.add_done_callback(self._withdrawals.pop)
            raise
        if creations:
            self._won.append(joined.revision)
        return Won(put.key, lease, joined.created, joined.revision, place.revision)

    async def _join(self, call: Call, name: bytes, put: Put, creations: list[Outcome]) -> _Place:
        """Write the key. One that exists keeps its place. `creations` gets the attempts to create it."""
        create = Txn((created_at(put.key, 0),), (put, _youngest(name, 2)), (Range(put.key),))
        for _ in range(JOINS_MAX):
            request = WriteKeys(0, create)
            answer = await self._keys.ask(call, request, KeysResult, Retry.IDEMPOTENT, creations)
            if succeeded(answer):
                return _Place(answer.revision, answer.revision, *found_by(answer)[1:])
            (own,) = found_by(answer)
            created = own.create_revision
            if own.value == put.value and own.mod_revision in self._won:
                creations.clear()
                return await self._place(call, name, put.key, created, Retry.IDEMPOTENT)
            ahead = _youngest(name, 1, up_to=created - 1)
            rewrite = Txn((created_at(put.key, created),), (put, ahead))
            answer = await self._keys.write(call, rewrite, Retry.IDEMPOTENT)
            if succeeded(answer):
                return _Place(answer.revision, created, *found_by(answer))
        raise Failure.TOO_MANY_REQUESTS.error()

    async def _place(
        self, call: Call, name: bytes, key: bytes, created: int, retry: Retry
    ) -> _Place:
        """Look at the queue. The read is linearizable, so a key whose lease has ended is not found."""
        look = Txn((created_at(key, created),), (_youngest(name, 1, up_to=created - 1),))
        answer = await self._keys.read(call, look, retry)
        if not succeeded(answer):
            return _Place(answer.revision, 0)
        return _Place(answer.revision, created, *found_by(answer))

    async def _withdraw(self, call: Call, key: bytes, creation: Outcome) -> None:
        """Delete the key if this attempt created it, and it is unchanged."""
        answer = await creation
        if isinstance(answer, KeysResult) and succeeded(answer):
            delete = Txn((_modified_at(key, answer.revision),), (Delete(key),))
            with contextlib.suppress(RpcError, TimeoutError):
                async with asyncio.timeout(WITHDRAWAL_TIMEOUT_S):
                    await self._keys.write(call, delete, Retry.ENDLESS)

    async def close(self, timeout_s: float) -> None:
        """Give the withdrawals some time to finish."""
        if self._withdrawals:
            await asyncio.wait(self._withdrawals, timeout=timeout_s)
        for task in self._withdrawals:
            task.cancel()
