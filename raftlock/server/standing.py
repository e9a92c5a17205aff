"""What a node tells people of itself: what it is, how it stands, and how much waits where. It decides nothing."""

from typing import TYPE_CHECKING

from raftlock.raft import Role
from raftlock.server.door import AUDIT_FULL
from raftlock_wire.ids import NO_NODE

if TYPE_CHECKING:
    from raftlock.server.driver import Driver

ROLES = (*(role.name.lower() for role in Role), "learner", "removed")
"""What a node is, in words: its role in consensus, or why it has none."""


class Standing:
    """The state of one driver, in words and numbers."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver

    def status(self) -> dict[str, int | str | bool]:
        """Return the answer to NODE_STATUS."""
        driver = self._driver
        raft, table, config = driver.raft, driver.table, driver.config
        member = raft.membership.get(config.node_id)
        return {
            "id": config.node_id,
            "pid": config.pid,
            "role": self.role,
            "term": raft.term,
            "leader": NO_NODE if driver.removal.known else raft.leader_id,
            "commit_index": raft.commit_index,
            "applied_index": driver.applied_index,
            "address": member.client_address if member is not None else "",
            "healthy": driver.ready,
            "cluster_id": config.cluster_id,
            "locks": table.lock_count,
            "waiters": table.waiter_count,
            "sessions": table.session_count,
            "longest_gap_us": driver.clock.longest_gap_us,
            **self._full(),
            **self._restored(),
        }

    def _full(self) -> dict[str, str]:
        """Return what has no room, if anything has: while it leads, this node refuses acquires with that reason."""
        if not self._driver.writing.room:
            return {"full": "disk"}
        return {"full": AUDIT_FULL} if self._driver.auditing.full else {}

    def _restored(self) -> dict[str, int]:
        """Return for how long acquires are refused after a restore (T2), if they are."""
        table = self._driver.table
        left_us = table.refuse_until_us - table.stamp_us
        return {"refuses_ms": -(-left_us // 1_000)} if left_us > 0 else {}

    @property
    def role(self) -> str:
        """Return what this node is, in a word."""
        if self._driver.removal.known:
            return "removed"
        raft = self._driver.raft
        if raft.role is Role.FOLLOWER and not raft.state.is_voter:
            return "learner"
        return raft.role.name.lower()

    def queue_lengths(self) -> dict[str, int]:
        """Return how much waits where: every queue of the core by name."""
        driver = self._driver
        return {
            **driver.leading.queue_lengths(),
            **driver.front.queue_lengths(),
            "entries_to_apply": len(driver.applying),
            **driver.writing.queue_lengths(),
            "entries_proposed": len(driver.proposals),
        }
