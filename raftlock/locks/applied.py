"""What applying one entry did. The table fills it in; leaders, the audit and the tests read it."""

from typing import Any

from raftlock.locks.model import Grant, PlainGrant
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Answer = tuple[Any, ...]

NO_GRANT, NOT_BRIEF = -1, -2
_ACQUIRE, _RELEASE, _OK = int(Op.ACQUIRE), int(Op.RELEASE), int(Status.OK)


class Applied:
    """What one entry did: answers for clients, and effects that only a leader's memory needs."""

    __slots__ = (
        "answers",
        "brief",
        "effects",
        "ended",
        "events",
        "granted",
        "made",
        "opened",
        "owners",
        "queued",
        "sessions_ended",
        "unqueued",
    )

    def __init__(self) -> None:
        self.answers: list[list[Answer]] = []
        """Parallel to the groups and their requests."""
        self.brief: list[tuple[int, int] | None] = []
        """Parallel to the groups: (the last token before it, the sessions' count) of a group of nothing but acquires that
        were granted at once and releases that were answered OK. Its answers follow from that. None: of any other."""
        self.made: list[PlainGrant] = []
        """Grants that acquires got at once, before everything in `granted`."""
        self.granted: list[Grant] = []
        """All other grants made, and leases that were changed, renewed or taken up."""
        self.ended: list[int] = []
        """Tokens that are over."""
        self.queued: list[tuple[int, int, int, int]] = []
        """(session, slot, n, wait_ms)"""
        self.unqueued: list[tuple[int, int, int]] = []
        self.opened: list[tuple[int, int]] = []
        """(session, ttl_ms)"""
        self.sessions_ended: list[int] = []
        self.events: list[Answer] = []
        """Complete events to push; element 2 is the session."""
        self.effects: list[Answer] = []
        """What no answer says, for the audit: see raftlock_wire.effects. The same on every node."""
        self.owners: list[str] = []
        """For the audit: whose lease it was, for each command that names one by its token and was answered OK. None
        before version 2."""


def count_after(count: int, code: int, answer: Answer, grants: int) -> int:
    """Return the sessions' count of a group's answers so far, after a command of it that made so many grants.

    NO_GRANT: none of them has one. NOT_BRIEF: they are not those of `Applied.brief`. It must not matter whether a command
    took the hot path: on a node of another build it may not.
    """
    if answer[1] == _OK and code == _RELEASE and not grants:
        return count
    if answer[1] == _OK and code == _ACQUIRE and grants == 1 and count in (NO_GRANT, answer[3]):
        return int(answer[3])
    return NOT_BRIEF
