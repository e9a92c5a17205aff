"""Elections for the synchronous client."""

import math
from collections.abc import Generator
from typing import Protocol, Unpack

from raftlock.client import arguments
from raftlock.client.arguments import Seconds
from raftlock.client.core.changes import Leader, LeaderTracker
from raftlock.client.locking.terms import Options
from raftlock.client.observe.election import leader_in, value_metadata
from raftlock.client.observe.sync_watch import SyncWatch
from raftlock.client.sync.blocks import SyncHolding
from raftlock.client.sync.lock import SyncLock
from raftlock.client.values import Description


class SyncTerm(SyncLock):
    """The `SyncLock` of an elected candidate."""

    def proclaim(self, value: str) -> None:
        """Change the leader's value, keeping the term and its token. It replaces all metadata.

        Raises:
            LockLost: The term is over, or was force-released and is expiring.
            OutcomeUnknown: No node responded in time. The change may still take effect.
        """
        self.change_metadata(value_metadata(value))


class SyncElectionClient(Protocol):
    """What a SyncElection needs from its client."""

    def lock(self, resource: str, **options: Unpack[Options]) -> SyncHolding:
        """Return the block that holds a lock."""

    def describe(self, resource: str, *, entries_max: int | None = None) -> Description:
        """Return a name's holders."""

    def watch(self, name: str) -> SyncWatch:
        """Start a watch."""


class SyncElection:
    """The election that `Client.election` returns. It has no state of its own.

    Example:
        from raftlock.client import Client

        with Client("127.0.0.1:7401") as client:
            election = client.election("scheduler")
            with election.campaign("http://10.0.0.5:8080") as term:
                print(election.leader().value, term.token)
    """

    def __init__(self, client: SyncElectionClient, name: str) -> None:
        """Internal: use `Client.election`."""
        self._client = client
        self.name = arguments.resource(name)

    def campaign(
        self,
        value: str,
        *,
        ttl: Seconds | None = None,
        wait: Seconds = math.inf,
        owner: str | None = None,
    ) -> SyncHolding[SyncTerm]:
        """Return a context manager that waits until elected, yields the `SyncTerm`, and resigns.

        Candidates are elected in the order of their arrival. `ttl`, `wait`, `owner` and the errors
        are those of `Client.lock`, except that the default is to wait for ever.

        Args:
            value: What others see of the leader, such as its address: up to 1,000 bytes of UTF-8.
        """
        metadata = value_metadata(value)
        block = self._client.lock(self.name, ttl=ttl, wait=wait, owner=owner, metadata=metadata)
        return block.yielding(SyncTerm)

    def leader(self) -> Leader | None:
        """Return the current leader, or None. The read is linearizable."""
        return leader_in(self._client.describe(self.name, entries_max=1))

    def observe(self) -> Generator[Leader | None]:
        """Yield the current leader and then each new leader or value, or None while there is none.

        It is a watch: it resumes by itself, ends with its client, and shows the recent past.
        """
        tracker = LeaderTracker()
        with self._client.watch(self.name) as watch:
            for change in watch:
                if tracker.update(change):
                    yield tracker.leader
