"""What a leader derives from all members: the state machine's version, and the table's size limit."""

from collections.abc import Callable

from raftlock.locks import LockTable
from raftlock.raft import Raft
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.effects import Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.members.table_limit import TableLimit
from raftlock.replica.members.versions import MemberVersions
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock_wire.ids import NodeId
from raftlock_wire.requests import SetSettings, SetVersion

REVIEW_EVERY_US = 100_000


class Upgrades:
    """Proposes each of them once what the members have announced allows a change."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        config: ReplicaConfig,
        raft: Raft,
        leadership: Leadership,
        versions: MemberVersions,
        table: Callable[[], LockTable],
        effects: Effects,
    ) -> None:
        self._raft = raft
        self._leadership = leadership
        self._versions = versions
        self._table = table
        self._effects = effects
        self._table_limit = TableLimit()
        self._memory_sizes = {config.node_id: config.memory_size}
        """The memory limit that each member last reported, in bytes."""
        self._task = scheduler.task(self._review, Stage.COMMANDS, every_us=REVIEW_EVERY_US)

    def begin(self) -> None:
        """Start a leadership: what an earlier one proposed may be lost."""
        self._versions.begin()
        self._table_limit.begin()
        self._task.wake()

    def memory_reported(self, peer: NodeId, sizes: tuple[int], _now_us: int) -> None:
        """Record a member's memory limit."""
        (self._memory_sizes[peer],) = sizes

    def propose_version(self, version: int) -> None:
        """Log the command that puts a version in force."""
        self._versions.proposed = version
        self._leadership.batcher.command(SetVersion(0, version))
        self._effects.notice("version_proposed", version=version)

    def _review(self, _now_us: int) -> None:
        if not self._leadership.serving:
            if self._leadership.serves_from is not None:
                self._task.retry()
            return
        table, members = self._table(), [m.node_id for m in self._raft.membership.members]
        if version := self._versions.to_raise(members, table.version):
            self.propose_version(version)
        sizes = [self._memory_sizes.get(member, 0) for member in members]
        if size := self._table_limit.to_propose(table, sizes):
            self._leadership.batcher.command(SetSettings(0, {"table_size_max_auto": size}))
            self._effects.notice("table_limit_proposed", size=size)
