"""What a client asks without a session: who holds what, the audit, the members of the cluster.

It owns the requests and what their answers mean. It must not know how a request gets its answer.
"""

import builtins
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable
from typing import Any

from raftlock.client import arguments
from raftlock.client.errors import OutcomeUnknown, refusal
from raftlock.client.records import (
    AuditPage,
    AuditQuestion,
    Record,
    audit_page,
    audit_request,
    check_whole,
)
from raftlock.client.values import LockInfo, Members, lock_info, members_info
from raftlock_wire import limits
from raftlock_wire.messages import ListBy, Op
from raftlock_wire.status import Status


class Questions(ABC):
    """The questions of AsyncClient."""

    @abstractmethod
    async def _request(self, build: Callable[[int], tuple[Any, ...]]) -> tuple[Any, ...]:
        """Check a request, ask it, and return its answer. Raise ValueError, or why there is no answer."""

    async def renew_token(self, resource: str, token: int) -> bool:
        """Renew by token a lock that was acquired elsewhere. Return whether it was renewed.

        It is not if the token does not hold it, or if an administrator lets it run out: `check` tells these apart.
        """
        resource, token = arguments.grant(resource, token)
        answer = await self._request(lambda i: (int(Op.RENEW), i, ((resource, token),)))
        status = Status(answer[3][0][0])
        # Leases are answered one by one: an outcome that is not known is no "not held" (guarantee 9).
        if status is Status.UNKNOWN:
            raise OutcomeUnknown(f"whether {resource!r} was renewed is not known")
        if status not in (Status.OK, Status.NOT_HELD, Status.ENDING):
            raise refusal(status, ())
        return status is Status.OK

    async def check(self, resource: str, token: int) -> bool:
        """Return whether `token` is the current grant of `resource`: true at one point between call and return.

        It does not replace comparing tokens where the resource is kept: the answer may be old when it arrives.
        """
        arguments.resource(resource)
        answer = await self._request(lambda i: (int(Op.CHECK), i, resource, token))
        return bool(answer[1] == Status.OK)

    async def get(self, resource: str, *, stale: bool = False) -> LockInfo | None:
        """Return who holds a lock, or None. `stale`: from any node's own table."""
        arguments.resource(resource)
        answer = await self._request(lambda i: (int(Op.GET), i, resource, stale))
        return None if answer[4] is None else lock_info(answer[4])

    async def list(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        session: int | None = None,
        stale: bool = False,
    ) -> list[LockInfo]:
        """Return all locks by prefix, or by owner, or all locks, offers and waiting acquires of a session.

        Each page is one picture; several pages are not.
        """
        pages = self.list_pages(prefix=prefix, owner=owner, session=session, stale=stale)
        return [info async for page in pages for info in page]

    async def list_pages(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        session: int | None = None,
        stale: bool = False,
    ) -> AsyncIterator[builtins.list[LockInfo]]:
        """Yield what `list` returns, one page at a time. A page may be empty."""
        if (prefix != "") + (owner is not None) + (session is not None) > 1:
            raise ValueError("list: one of prefix, owner and session, not several")
        by: ListBy = ListBy.PREFIX
        what: str | int = prefix
        if owner is not None:
            by, what = ListBy.OWNER, owner
        elif session is not None:
            by, what = ListBy.SESSION, session
        if type(arguments.plain(what)) is not (int if by is ListBy.SESSION else str):
            raise ValueError(
                f"{by.name.lower()}: {what!r} is not {'a number' if by is ListBy.SESSION else 'text'}"
            )
        cursor = ""
        while True:
            page = cursor

            def build(i: int, page: str = page) -> tuple[Any, ...]:
                return (int(Op.LIST), i, int(by), what, page, limits.LIST_PAGE_MAX, stale)

            answer = await self._request(build)
            yield [lock_info(info) for info in answer[4]]
            cursor = answer[5]
            if not cursor:
                return

    async def force_release(
        self, resource: str, token: int, *, reason: str, now: bool = False
    ) -> bool:
        """End a lock for an administrator. Return whether the token was held.

        At expiry by default: renewals are refused and the lease runs out. `now` passes the lock on at once, while its
        old holder may act until it hears of it.
        """
        arguments.resource(resource)
        arguments.reason(reason)
        answer = await self._request(
            lambda i: (int(Op.FORCE_RELEASE), i, resource, token, reason, now)
        )
        return bool(answer[1] == Status.OK)

    # the audit

    async def audit_page(
        self,
        question: AuditQuestion | None = None,
        *,
        from_index: int = 1,
        from_position: int = 0,
        limit: int = limits.AUDIT_PAGE_MAX,
    ) -> AuditPage:
        """Return a page of the records that the node has to which this client is connected, from a place on."""
        asked = arguments.checked(
            lambda: audit_request(
                question or AuditQuestion(),
                from_index=from_index,
                from_position=from_position,
                limit=limit,
            )
        )
        return audit_page(await self._request(asked))

    async def audit_records(
        self, question: AuditQuestion | None = None, *, from_index: int = 1
    ) -> AsyncIterator[Record]:
        """Yield the records that fit and were not deleted yet, in the log's order, up to the last one that is there now.

        What was answered to anybody is there within a second. Raise RecordsMissing for a hole in them.
        """
        page, position = None, 0
        while page is None or not page.complete:
            page = await self.audit_page(question, from_index=from_index, from_position=position)
            check_whole(page, from_index)
            for record in page.records:
                yield record
            from_index, position = page.next_index, page.next_position

    # the members of the cluster

    async def members(self) -> Members:
        """Return who the members of the cluster are, as its leader sees them."""
        answer = await self._request(lambda i: (int(Op.MEMBERS), i))
        return members_info(*answer[3:6])

    async def add_member(
        self,
        node_id: int,
        *,
        incarnation: str,
        peer_address: str,
        client_address: str,
        reason: str,
    ) -> None:
        """Add a node as a learner, which gets the log and counts in no majority; of a member: set its addresses.

        It may be repeated. `incarnation` is that of the node's data directory, as the node itself says it, and `reason` is
        for the audit.
        Raise ChangeRefused, which says why.
        """
        new = (arguments.node_id(node_id), incarnation, peer_address, client_address)
        arguments.reason(reason)
        await self._request(lambda i: (int(Op.ADD_MEMBER), i, *new, reason))

    async def promote_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Make a learner a voter. Raise ChangeRefused while it does not keep up, with the cause `behind`."""
        of = (arguments.node_id(node_id), incarnation, reason)
        arguments.reason(reason)
        await self._request(lambda i: (int(Op.PROMOTE_MEMBER), i, *of))

    async def remove_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Remove a member; its data directory cannot come back. What is not there is removed.

        Raise ChangeRefused where the voters that are left would have no majority that keeps up.
        """
        of = (arguments.node_id(node_id), incarnation, reason)
        arguments.reason(reason)
        await self._request(lambda i: (int(Op.REMOVE_MEMBER), i, *of))

    # the settings of the cluster

    async def settings(self) -> dict[str, int | str]:
        """Return the settings that hold on all nodes, by name."""
        answer = await self._request(lambda i: (int(Op.SETTINGS), i))
        return dict(answer[3])

    async def change_setting(self, setting: str, value: int | str, *, reason: str) -> None:
        """Change one of them for all nodes; the reason is for the audit.

        Raise ChangeRefused while a member's build does not know how.
        """
        arguments.reason(reason)
        text = str(arguments.plain(value))
        await self._request(lambda i: (int(Op.CHANGE_SETTING), i, setting, text, reason))

    async def shorten_recovery_wait(self, remaining: float, *, reason: str) -> float:
        """End the wait after `raftlock recover` within `remaining` seconds. Return the seconds that are left of it.

        It never lengthens the wait. It is safe only if every lock and session of the old cluster is over by then.
        Raise ChangeRefused while a member's build does not support it.
        """
        remaining_ms = arguments.milliseconds("remaining", remaining, 0, limits.TTL_MS_MAX)
        arguments.reason(reason)
        answer = await self._request(
            lambda i: (int(Op.SHORTEN_RECOVERY_WAIT), i, remaining_ms, reason)
        )
        return float(answer[3] / 1_000)
