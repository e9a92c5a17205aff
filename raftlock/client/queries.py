"""AsyncClient's requests that need no session: reads, the audit log and administration."""

import asyncio
import builtins
import contextlib
from collections.abc import AsyncIterator, Coroutine
from typing import Any

from msgspec import convert

from raftlock.client import arguments, transfer
from raftlock.client.arguments import Seconds
from raftlock.client.deferred import records, values
from raftlock.client.errors import OutcomeUnknown, Unavailable, forcing_of, refusal
from raftlock.client.net.router import Channel
from raftlock.client.net.routing import Routing
from raftlock_wire import answers, limits
from raftlock_wire.answers import Answer
from raftlock_wire.messages import GrantState, ListBy, Op
from raftlock_wire.status import Status

PAGE_AHEAD_AGE_MAX_S = 1.0
"""A caller that is slower gets a new page. If it blocked the loop, the early request may have timed out."""


class Queries(Routing):
    """The methods of AsyncClient that need no session."""

    async def renew_token(self, resource: str, token: int) -> bool:
        """Renew a lease once by its token, from any process. Return whether it was renewed.

        False means that the token does not hold the lock, or that the lock was force-released and
        is expiring. `check` tells the two apart.
        """
        resource, token = arguments.grant(resource, token)
        answer = await self._request(answers.Renewed, Op.RENEW, ((resource, token),), to=resource)
        status = Status(answer.items[0].status)
        # Each lease has its own status, and an unknown outcome must not be read as "not held".
        if status is Status.UNKNOWN:
            raise OutcomeUnknown(f"it is unknown whether {resource!r} was renewed")
        if status not in (Status.OK, Status.NOT_HELD, Status.ENDING):
            raise refusal(status, ())
        return status is Status.OK

    async def check(self, resource: str, token: int) -> bool:
        """Return whether `token` is a current grant of `resource`.

        The read is linearizable, but the result can be out of date when it arrives, so it does not
        replace fencing.
        """
        resource, token = arguments.grant(resource, token)
        answer = await self._request(Answer, Op.CHECK, resource, token, to=resource)
        return answer.status == Status.OK

    async def get(self, resource: str, *, stale: bool = False) -> values.LockDetails | None:
        """Return a name's oldest holder, with all its `holders` and its `queue`, or None if it is free.

        With `stale`, the connected node responds from its own table, which may be out of date.
        """
        return values.lock_details(await self.describe(resource, stale=stale))

    async def describe(
        self, resource: str, *, stale: bool = False, entries_max: int | None = None
    ) -> values.Description:
        """Return a name's holders, queue and recent force-releases, even if it is free.

        Entries are fetched in pages of up to 1,000. Each page is consistent, but the name may change
        between pages.

        Args:
            stale: As for `get`.
            entries_max: Fetch at most this many entries, holders before waiters.
        """
        resource = arguments.resource(resource)
        left = limits.NUMBER_MAX
        if entries_max is not None:
            left = arguments.integer("entries_max", entries_max, 1, left)
        first = page = await self._describe_page(resource, "", left, stale)
        # By the acquire's key, because a waiter can be repeated from one page to the next.
        found = {(info.session, info.slot, info.n): info for info in page.locks}
        while page.cursor and len(found) < left:
            page = await self._describe_page(resource, page.cursor, left - len(found), stale)
            found |= {(info.session, info.slot, info.n): info for info in page.locks}
        infos = [values.lock_info(info) for info in found.values()]
        shards = self._router.set
        return values.Description(
            resource=resource,
            holders=tuple(info for info in infos if info.state is not GrantState.WAITING),
            queue=tuple(info for info in infos if info.state is GrantState.WAITING),
            forcings=tuple(map(forcing_of, first.forcings)),
            holder_count=first.holders,
            waiters=first.waiters,
            weight=first.weight,
            limit=first.limit or None,
            etcd_keys=None if shards and shards.shard_of(resource) else first.etcd_keys,
        )

    async def _describe_page(
        self, resource: str, cursor: str, count: int, stale: bool
    ) -> answers.DescriptionWithKeys:
        count = min(count, limits.LIST_PAGE_MAX)
        return await self._request(
            answers.DescriptionWithKeys, Op.DESCRIBE, resource, cursor, count, stale, to=resource
        )

    async def _oldest_holder(self, resource: str) -> answers.LockInfo | None:
        return (await self._request(answers.LockFound, Op.GET, resource, False, to=resource)).lock

    async def list(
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
        pages = self.list_pages(
            prefix=prefix, owner=owner, session=session, waiting=waiting, stale=stale
        )
        return [info async for page in pages for info in page]

    async def list_pages(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        session: int | None = None,
        waiting: bool = False,
        stale: bool = False,
    ) -> AsyncIterator[builtins.list[values.LockInfo]]:
        """Yield the result of `list` one page at a time. A page may be empty."""
        if (prefix != "") + (owner is not None) + (session is not None) > 1:
            raise ValueError("list: pass at most one of prefix, owner and session")
        arguments.flag("waiting", waiting)
        if waiting and owner is None:
            raise ValueError("waiting: True requires an owner; `get` shows the queue of a name")
        by: ListBy = ListBy.HOLDERS_BY_PREFIX
        what: str | int = prefix
        if owner is not None:
            by, what = ListBy.WAITERS_BY_OWNER if waiting else ListBy.HOLDERS_BY_OWNER, owner
        elif session is not None:
            by, what = ListBy.SESSION, session
        if type(arguments.plain(what)) is not (int if by is ListBy.SESSION else str):
            raise ValueError(
                f"{by.name.lower().rpartition('_')[2]}: {what!r} is not {'an integer' if by is ListBy.SESSION else 'a string'}"
            )
        await self._placed()
        while True:
            count, has_begun = self._router.count, False
            try:
                async for page in self._merged_pages(by, what, stale):
                    has_begun = True
                    yield page
                return
            except Unavailable:
                if has_begun or count == self._router.count:
                    raise

    def _merged_pages(
        self, by: ListBy, what: str | int, stale: bool
    ) -> AsyncIterator[builtins.list[values.LockInfo]]:
        shards = self._shards_of(str(what) if by is ListBy.HOLDERS_BY_PREFIX else "")
        if by is ListBy.SESSION and len(shards) > 1:
            raise ValueError(
                "session: each shard numbers its own sessions, so say which with client.shard(n)"
            )
        lists = [self._pages(self._router.channel(shard), by, what, stale) for shard in shards]
        if len(lists) == 1:
            return lists[0]
        from raftlock.client.sharding.lists import merged

        return merged(lists, by)

    async def _pages(
        self, channel: Channel, by: ListBy, what: str | int, stale: bool
    ) -> AsyncIterator[builtins.list[values.LockInfo]]:
        """Yield a shard's pages. The node works on the next one while this one is decoded and used."""

        def fetch(cursor: str) -> Coroutine[Any, Any, answers.LockPage]:
            request = (int(by), what, cursor, limits.LIST_PAGE_MAX, stale)
            return self._request(answers.LockPage, Op.LIST, *request, to=channel)

        loop = asyncio.get_running_loop()
        answer = await fetch("")
        while cursor := answer.cursor:
            ahead = asyncio.Task(fetch(cursor), loop=loop, eager_start=True)
            # The caller may never come back for it, and then its error is not worth a log record.
            ahead.add_done_callback(lambda task: task.cancelled() or task.exception())
            try:
                await asyncio.sleep(0)  # sends the request
                fresh_until = loop.time() + PAGE_AHEAD_AGE_MAX_S
                yield [*map(values.lock_info, answer.locks)]
                answer = await (ahead if loop.time() < fresh_until else fetch(cursor))
            finally:
                ahead.cancel()
        yield [*map(values.lock_info, answer.locks)]

    async def force_release(
        self, resource: str, token: int, *, reason: str, now: bool = False
    ) -> bool:
        """Take a lock away from its holder. Return whether the token held the lock.

        Args:
            reason: Recorded in the audit log, 1 to 1,024 bytes.
            now: By default, renewals are refused and the lease expires. With True, the lock is
                released at once, while its holder may still be working.
        """
        arguments.resource(resource)
        arguments.reason(reason)
        answer = await self._request(
            Answer, Op.FORCE_RELEASE, resource, token, reason, now, to=resource
        )
        return answer.status == Status.OK

    # The audit log

    async def audit_page(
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
        asked = arguments.checked(
            lambda: records.audit_request(
                question or records.AuditQuestion(),
                from_index=from_index,
                from_position=from_position,
                limit=limit,
            )
        )
        return records.audit_page(
            await self._request(
                answers.AuditPage,
                Op.AUDIT_READ,
                *asked(1)[2:],
                to=question.resource if question else None,
            )
        )

    async def audit_records(
        self, question: records.AuditQuestion | None = None, *, from_index: int = 1
    ) -> AsyncIterator[records.Record]:
        """Yield the matching records from the connected node's audit log, in log order.

        It stops at the newest record. An operation appears within a second of its response.

        Raises:
            RecordsMissing: The node's audit log has a gap.
        """
        page, position = None, 0
        while page is None or not page.complete:
            page = await self.audit_page(question, from_index=from_index, from_position=position)
            records.check_no_gap(page, from_index)
            for record in page.records:
                yield record
            from_index, position = page.next_index, page.next_position

    # Membership

    async def members(self) -> values.Members:
        """Return the cluster's members, as the leader sees them."""
        answer = await self._request(answers.MemberList, Op.MEMBERS)
        return values.members_info(answer)

    async def identify_node(self, peer_address: str) -> values.NodeIdentity:
        """Have a member ask the node at a peer address who it is.

        Raises:
            ChangeRefused: No node answered there.
        """
        answer = await self._request(answers.NamedValues, Op.IDENTIFY_NODE, peer_address)
        return convert(answer.values, values.NodeIdentity)

    async def add_member(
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
        new = (arguments.node_id(node_id), incarnation, peer_address, client_address)
        arguments.reason(reason)
        await self._request(Answer, Op.ADD_MEMBER, *new, reason)

    async def promote_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Make a learner a voter.

        Raises:
            ChangeRefused: With the cause `behind`, the learner has not caught up yet.
        """
        of = (arguments.node_id(node_id), incarnation, reason)
        arguments.reason(reason)
        await self._request(Answer, Op.PROMOTE_MEMBER, *of)

    async def remove_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Remove a member. The call is idempotent, and the node's data directory can never rejoin.

        Raises:
            ChangeRefused: No quorum would remain, or (cause `audit`) its records are still needed.
        """
        of = (arguments.node_id(node_id), incarnation, reason)
        arguments.reason(reason)
        await transfer.step_down(self, *of)
        await self._request(Answer, Op.REMOVE_MEMBER, *of)

    async def transfer_leader(self, node_id: int | None = None, *, reason: str) -> int:
        """Move leadership to a voter, and return the new leader's ID once it serves.

        Args:
            node_id: The new leader. By default the leader chooses the best other voter.
            reason: Recorded in the audit log.

        Raises:
            ChangeRefused: The node cannot lead now, or did not take over.
        """
        wanted = 0 if node_id is None else arguments.node_id(node_id)
        arguments.reason(reason)
        return await transfer.transfer_leader(self, wanted, reason)

    # Shards

    async def shards(self) -> values.Shards:
        """Return the shards of the service. An unsharded cluster is a set of one."""
        await self._placed()
        router = self._router
        await router.refresh(self._timeout_ms / 1_000)
        if router.set is not None:
            directory = router.set.directory
            return values.shards_info(directory.set_id, directory.routes, router.home)
        channel = router.channel(0)
        if not channel.core.cluster_id:
            await self._request(Answer, Op.NODE_STATUS, to=channel)
        own = (channel.core.cluster_id, 0, tuple(channel.core.nodes.values()))
        return values.shards_info("", [own], 0)

    async def replace_shard(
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
        number = arguments.integer("number", number, 0, limits.SHARDS_MAX - 1)
        arguments.reason(reason)
        change = (number, old_cluster_id, cluster_id, reason)
        await self._placed()
        router = self._router
        if router.count == 1:
            raise ValueError("replace_shard: this cluster is not sharded")
        router.check_shard(number)
        others = [shard for shard in self._shards_of("") if shard != number]
        if not others:
            raise ValueError(f"replace_shard: shard {number} cannot replace itself; ask another")
        *earlier, last = sorted(others, key=lambda shard: shard != router.home)

        async def ask(shard: int) -> None:
            await self._request(Answer, Op.REPLACE_SHARD, *change, to=router.channel(shard))
            await router.refresh(self._timeout_ms / 1_000, force=True)

        for shard in earlier:
            with contextlib.suppress(Unavailable):
                await ask(shard)
                return
        await ask(last)

    async def confirm_shard(self, *, reason: str) -> None:
        """Let a shard grant again after all its nodes have restarted. It must not have been replaced."""
        await self._request(Answer, Op.CONFIRM_SHARD, reason)

    # Cluster settings

    async def settings(self) -> dict[str, int | str]:
        """Return the cluster-wide settings by name."""
        answer = await self._request(answers.NamedValues, Op.SETTINGS)
        return dict(answer.values)

    async def change_setting(self, setting: str, value: int | str, *, reason: str) -> None:
        """Change a cluster-wide setting. `reason` is recorded in the audit log.

        Raises:
            BadRequest: The setting is unknown or the value is invalid.
            ChangeRefused: A member runs a version that does not support the change.
        """
        arguments.reason(reason)
        text = str(arguments.plain(value))
        await self._request(Answer, Op.CHANGE_SETTING, setting, text, reason)

    async def shorten_recovery_wait(self, remaining: Seconds, *, reason: str) -> float:
        """Cut the wait after `raftlock recover` to `remaining` seconds. Return the seconds left.

        It never lengthens the wait. It is safe only if every lock and session of the old cluster
        will have expired by then.

        Raises:
            ChangeRefused: A member runs a version that does not support the change.
        """
        remaining_ms = arguments.milliseconds("remaining", remaining, 0, limits.TTL_MS_MAX)
        arguments.reason(reason)
        answer = await self._request(
            answers.RecoveryWait, Op.SHORTEN_RECOVERY_WAIT, remaining_ms, reason
        )
        return answer.remaining_ms / 1_000
