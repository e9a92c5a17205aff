"""Elections for the asyncio client: an exclusive lock with a value in its metadata, and a watch."""

import math
from collections.abc import AsyncGenerator
from typing import Protocol, Unpack

from raftlock.client import arguments
from raftlock.client.arguments import Seconds
from raftlock.client.core.changes import VALUE_KEY, Leader, LeaderTracker, leader_of
from raftlock.client.locking.blocks import Holding
from raftlock.client.locking.lock import Lock
from raftlock.client.locking.terms import Options
from raftlock.client.observe.watch import Watch
from raftlock.client.values import Description

VALUE_SIZE_MAX = 1_000
"""With its key and the encoding, a value of this many bytes fits a lock's metadata."""


def value_metadata(value: str) -> dict[str, str]:
    """Return the metadata of a leader with this value. Raise ValueError."""
    if not isinstance(value, str):
        raise ValueError(f"value: {value!r} is not a string")
    arguments.utf8("value", value)
    if (size := len(value.encode())) > VALUE_SIZE_MAX:
        raise ValueError(f"value: {size} bytes, but must be 0 to {VALUE_SIZE_MAX} bytes of UTF-8")
    return {VALUE_KEY: arguments.plain(value)}


def leader_in(found: Description) -> Leader | None:
    """Return the leader among a name's holders, if there is one."""
    if not found.holders:
        return None
    info = found.holders[0]
    return leader_of(
        owner=info.owner,
        token=info.token,
        metadata=info.metadata,
        exclusive=info.claim is None or info.claim.kind == "exclusive",
        offer=info.offer,
    )


class Term(Lock):
    """The `Lock` of an elected candidate."""

    async def proclaim(self, value: str) -> None:
        """Change the leader's value, keeping the term and its token. It replaces all metadata.

        Raises:
            LockLost: The term is over, or was force-released and is expiring.
            OutcomeUnknown: No node responded in time. The change may still take effect.
        """
        await self.change_metadata(value_metadata(value))


class ElectionClient(Protocol):
    """What an Election needs from its client."""

    def lock(self, resource: str, **options: Unpack[Options]) -> Holding:
        """Return the block that holds a lock."""

    async def describe(self, resource: str, *, entries_max: int | None = None) -> Description:
        """Return a name's holders."""

    def watch(self, name: str) -> Watch:
        """Start a watch."""


class Election:
    """The election that `AsyncClient.election` returns. It has no state of its own."""

    def __init__(self, client: ElectionClient, name: str) -> None:
        """Internal: use `AsyncClient.election`."""
        self._client = client
        self.name = arguments.resource(name)

    def campaign(
        self,
        value: str,
        *,
        ttl: Seconds | None = None,
        wait: Seconds = math.inf,
        owner: str | None = None,
    ) -> Holding[Term]:
        """Return an async context manager that waits until elected, yields the `Term`, and resigns.

        If the term is lost, the block is cancelled and raises LockLost. The arguments and errors
        are those of `SyncElection.campaign`.
        """
        metadata = value_metadata(value)
        block = self._client.lock(self.name, ttl=ttl, wait=wait, owner=owner, metadata=metadata)
        return block.yielding(Term)

    async def leader(self) -> Leader | None:
        """Return the current leader, or None. The read is linearizable."""
        return leader_in(await self._client.describe(self.name, entries_max=1))

    async def observe(self) -> AsyncGenerator[Leader | None]:
        """Yield the current leader and then each new leader or value, or None while there is none.

        It is a watch: it resumes by itself, ends with its client, and shows the recent past.
        """
        tracker = LeaderTracker()
        async with self._client.watch(self.name) as watch:
            async for change in watch:
                if tracker.update(change):
                    yield tracker.leader
