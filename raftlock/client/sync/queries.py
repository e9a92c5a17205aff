"""Client's requests that need no session. Each waits for the same method of `Queries`."""

import builtins
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterator
from typing import Any

from raftlock.client.arguments import Seconds
from raftlock.client.async_client import AsyncClient
from raftlock.client.deferred import records, values
from raftlock.client.threads.engine import Engine
from raftlock_wire import limits


class SyncQueries(ABC):
    """The methods of Client that need only `_running`."""

    _shard: int | None = None
    """The shard that this client is confined to."""

    @abstractmethod
    def _running(self) -> Engine:
        """Return this process's engine, starting it if necessary. Raise ClientClosed."""

    def renew_token(self, resource: str, token: int) -> bool:
        """Renew a lease once by its token, from any process. Return whether it was renewed.

        False means that the token does not hold the lock, or that the lock was force-released and
        is expiring. `check` tells the two apart.
        """
        return self._ask(lambda client: client.renew_token(resource, token))

    def check(self, resource: str, token: int) -> bool:
        """Return whether `token` is a current grant of `resource`.

        The read is linearizable, but the result can be out of date when it arrives, so it does not
        replace fencing.
        """
        return self._ask(lambda client: client.check(resource, token))

    def get(self, resource: str, *, stale: bool = False) -> values.LockDetails | None:
        """Return a name's oldest holder, with all its `holders` and its `queue`, or None if it is free.

        With `stale`, the connected node responds from its own table, which may be out of date.
        """
        return self._ask(lambda client: client.get(resource, stale=stale))

    def describe(
        self, resource: str, *, stale: bool = False, entries_max: int | None = None
    ) -> values.Description:
        """Return a name's holders, queue and recent force-releases, even if it is free.

        Entries are fetched in pages of up to 1,000. Each page is consistent, but the name may change
        between pages.

        Args:
            stale: As for `get`.
            entries_max: Fetch at most this many entries, holders before waiters.
        """
        return self._ask(
            lambda client: client.describe(resource, stale=stale, entries_max=entries_max)
        )

    def list(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        session: int | None = None,
        waiting: bool = False,
        stale: bool = False,
    ) -> list[values.LockInfo]:
        """Return every holder of every name, filtered by at most one of `prefix`, `owner` and `session`.

        With `owner` and `waiting=True`, return that owner's waiters instead. A session's list
        includes its offers and waiters, each under its first name only. Locks are fetched in pages
        of up to 1,000. Each page is consistent, but the table may change between pages.

        It covers all shards, and fails if one that it needs does not answer. A session belongs to
        one shard, so list it with `shard(n).list(session=...)`.
        """
        return self._ask(
            lambda client: client.list(
                prefix=prefix, owner=owner, session=session, waiting=waiting, stale=stale
            )
        )

    def list_pages(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        session: int | None = None,
        waiting: bool = False,
        stale: bool = False,
    ) -> Iterator[builtins.list[values.LockInfo]]:
        """Yield the result of `list` one page at a time. A page may be empty."""
        engine = self._running()
        pages = self._on(engine).list_pages(
            prefix=prefix, owner=owner, session=session, waiting=waiting, stale=stale
        )

        async def next_page() -> builtins.list[values.LockInfo] | None:
            return await anext(pages, None)

        while (page := engine.run(next_page)) is not None:
            yield page

    def force_release(self, resource: str, token: int, *, reason: str, now: bool = False) -> bool:
        """Take a lock away from its holder. Return whether the token held the lock.

        Args:
            reason: Recorded in the audit log, 1 to 1,024 bytes.
            now: By default, renewals are refused and the lease expires. With True, the lock is
                released at once, while its holder may still be working.
        """
        return self._ask(
            lambda client: client.force_release(resource, token, reason=reason, now=now)
        )

    # The audit log

    def audit_page(
        self,
        question: records.AuditQuestion | None = None,
        *,
        from_index: int = 1,
        from_position: int = 0,
        limit: int = limits.AUDIT_PAGE_MAX,
    ) -> records.AuditPage:
        """Return up to `limit` matching records from the connected node's audit log.

        To continue, pass the page's `next_index` and `next_position` as `from_index` and
        `from_position`.
        """
        return self._ask(
            lambda client: client.audit_page(
                question, from_index=from_index, from_position=from_position, limit=limit
            )
        )

    def audit_records(
        self, question: records.AuditQuestion | None = None, *, from_index: int = 1
    ) -> Iterator[records.Record]:
        """Yield the matching records from the connected node's audit log, in log order.

        It stops at the newest record. An operation appears within a second of its response.

        Raises:
            RecordsMissing: The node's audit log has a gap.
        """
        page, position = None, 0
        while page is None or not page.complete:
            page = self.audit_page(question, from_index=from_index, from_position=position)
            records.check_no_gap(page, from_index)
            yield from page.records
            from_index, position = page.next_index, page.next_position

    # Membership

    def members(self) -> values.Members:
        """Return the cluster's members, as the leader sees them."""
        return self._ask(lambda client: client.members())

    def identify_node(self, peer_address: str) -> values.NodeIdentity:
        """Have a member ask the node at a peer address who it is.

        Raises:
            ChangeRefused: No node answered there.
        """
        return self._ask(lambda client: client.identify_node(peer_address))

    def add_member(
        self,
        node_id: int,
        *,
        incarnation: str,
        peer_address: str,
        client_address: str,
        reason: str,
    ) -> None:
        """Add a node as a learner, or update a member's addresses. The call is idempotent.

        Args:
            incarnation: The ID of the node's data directory, from `identify_node`.
            reason: Recorded in the audit log.

        Raises:
            ChangeRefused: The cluster cannot make the change now.
        """
        self._ask(
            lambda client: client.add_member(
                node_id,
                incarnation=incarnation,
                peer_address=peer_address,
                client_address=client_address,
                reason=reason,
            )
        )

    def promote_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Make a learner a voter.

        Raises:
            ChangeRefused: With the cause `behind`, the learner has not caught up yet.
        """
        self._ask(
            lambda client: client.promote_member(node_id, incarnation=incarnation, reason=reason)
        )

    def remove_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Remove a member. The call is idempotent, and the node's data directory can never rejoin.

        Raises:
            ChangeRefused: No quorum would remain, or (cause `audit`) its records are still needed.
        """
        self._ask(
            lambda client: client.remove_member(node_id, incarnation=incarnation, reason=reason)
        )

    def transfer_leader(self, node_id: int | None = None, *, reason: str) -> int:
        """Move leadership to a voter, and return the new leader's ID once it serves.

        Args:
            node_id: The new leader. By default the leader chooses the best other voter.
            reason: Recorded in the audit log.

        Raises:
            ChangeRefused: The node cannot lead now, or did not take over.
        """
        return self._ask(lambda client: client.transfer_leader(node_id, reason=reason))

    # Shards

    def shards(self) -> values.Shards:
        """Return the shards of the service. An unsharded cluster is a set of one."""
        return self._ask(lambda client: client.shards())

    def replace_shard(
        self, number: int, *, old_cluster_id: str, cluster_id: str, reason: str
    ) -> None:
        """Give a shard's number to another cluster. The call is idempotent.

        Another shard logs the change, and passes it on to the rest. Stop the old cluster first.

        Args:
            old_cluster_id: The cluster that has the number now, from `shards`.
            cluster_id: The recovered or empty cluster that takes its place.
            reason: Recorded in the audit log.

        Raises:
            ChangeRefused: The set cannot make the change.
        """
        self._ask(
            lambda client: client.replace_shard(
                number, old_cluster_id=old_cluster_id, cluster_id=cluster_id, reason=reason
            )
        )

    def confirm_shard(self, *, reason: str) -> None:
        """Let a shard grant again after all its nodes have restarted. It must not have been replaced."""
        self._ask(lambda client: client.confirm_shard(reason=reason))

    # Cluster settings

    def settings(self) -> dict[str, int | str]:
        """Return the cluster-wide settings by name."""
        return self._ask(lambda client: client.settings())

    def change_setting(self, setting: str, value: int | str, *, reason: str) -> None:
        """Change a cluster-wide setting. `reason` is recorded in the audit log.

        Raises:
            BadRequest: The setting is unknown or the value is invalid.
            ChangeRefused: A member runs a version that does not support the change.
        """
        self._ask(lambda client: client.change_setting(setting, value, reason=reason))

    def shorten_recovery_wait(self, remaining: Seconds, *, reason: str) -> float:
        """Cut the wait after `raftlock recover` to `remaining` seconds. Return the seconds left.

        It never lengthens the wait. It is safe only if every lock and session of the old cluster
        will have expired by then.

        Raises:
            ChangeRefused: A member runs a version that does not support the change.
        """
        return self._ask(lambda client: client.shorten_recovery_wait(remaining, reason=reason))

    def _ask[Value](self, ask: Callable[[AsyncClient], Coroutine[Any, Any, Value]]) -> Value:
        engine = self._running()
        return engine.run(lambda: ask(self._on(engine)))

    def _on(self, engine: Engine) -> AsyncClient:
        return engine.client if self._shard is None else engine.client.shard(self._shard)
