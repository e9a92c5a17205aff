"""Rolling upgrades in the simulator: each node's build, its hellos, and checks of the version change.

When upgrades and downgrades happen is drawn in `profiles`.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Protocol

from raftlock.locks import CLAIMS_SINCE, KEYS_SINCE, VERSIONS, LockTable, Versions
from raftlock.replica.members.versions import MemberVersions
from raftlock.upgrade.forwarding import LINKS_SINCE
from raftlock_wire.membership import Membership
from tests.verification.checks.invariants import Violation
from tests.verification.sim.next_version import NEXT, WITH_NEXT, PassOver
from tests.verification.sim.profiles import Setup
from tests.verification.sim.world.node import SimNode
from tests.verification.sim.world.world import World

HELLO_EVERY_US = 50_000
"""The interval at which lost links are re-established."""
LOST_US_MAX = 5_000
"""Every running member notices a peer's exit within this time."""


def _before(version: int) -> Versions:
    """Return what the last build without a version supports."""
    return {number: rules for number, rules in VERSIONS.items() if number < version}


class Cluster(Protocol):
    """The cluster, as a rolling upgrade sees it."""

    world: World
    nodes: dict[int, SimNode]

    def linked(self, source: SimNode, target: SimNode) -> bool:
        """Return whether a link from `source` to `target` is up."""

    def leader(self) -> SimNode | None:
        """Return the serving leader, if any."""

    def members(self) -> Membership:
        """Return the newest membership."""


class MixedVersions:
    """The builds of the nodes in a mixed-version run."""

    def __init__(self, cluster: Cluster, setup: Setup) -> None:
        self.older, self._newer = VERSIONS, WITH_NEXT
        if setup.before_links:
            self.older, self._newer = _before(LINKS_SINCE), VERSIONS
        elif setup.before_claims or setup.before_keys:
            since = CLAIMS_SINCE if setup.before_claims else KEYS_SINCE
            self.older, self._newer = _before(since), VERSIONS
        self._version = max(self._newer)
        self._cluster = cluster
        self._world = cluster.world
        self._rng = cluster.world.stream("versions")
        self.raised_at = 0
        """The first index at which the next version is in effect, or 0 if it is not yet."""
        self._proposed = False
        self.when_proposed: Callable[[], None] | None = None
        """A fault to inject once, when the version change is proposed."""
        for node, is_new in zip(cluster.nodes.values(), setup.next_build, strict=True):
            node.versions = self._newer if is_new else self.older

    def start(self) -> None:
        """Exchange hellos on all links, now and periodically for the rest of the run."""
        for source in self._cluster.nodes.values():
            for target in self._cluster.nodes.values():
                if source is not target and self._cluster.linked(source, target):
                    target.when_running(partial(self._send_hello, source, source.life, target))
        self._world.after(HELLO_EVERY_US, self.start)

    @staticmethod
    def _send_hello(source: SimNode, life: int, target: SimNode) -> None:
        # A hello that waited for a paused node may be from a process that has since exited. The
        # loss of its link follows.
        if target.replica is not None and source.life == life and source.replica is not None:
            target.replica.link_made(source.node_id, source.replica.versions.version_max)

    # Upgrades and downgrades

    def upgrade(self, pick: float) -> SimNode | None:
        """Install the next build on a node, for its next start.

        Return the node, or None if all have it.
        """
        return self._change(pick, old=True)

    def downgrade(self, pick: float) -> SimNode | None:
        """Reinstall the older build on a node, for its next start.

        Return the node, or None if all have it.
        """
        node = self._change(pick, old=False)
        if node is not None and not self.raised_at:
            self._world.saw("a node goes back to the older build before the switch")
        return node

    def _change(self, pick: float, *, old: bool) -> SimNode | None:
        nodes = [
            n for n in self._cluster.nodes.values() if (self._version not in n.versions) is old
        ]
        if not nodes:
            return None
        node = nodes[int(pick * len(nodes))]
        node.versions = self._newer if old else self.older
        self._world.note(f"n{node.node_id} gets the {'next' if old else 'older'} build")
        return node

    def refused(self, node: SimNode) -> None:
        """Upgrade a node whose older build exited on meeting the next version, as its operator would."""
        # Test `_proposed`, not `raised_at`: this node may have been the first to try to apply the
        # change.
        if not self._proposed:
            raise Violation(
                "raised by all", f"n{node.node_id} met a version that was never proposed"
            )
        self._world.saw("a node of the older build ends after the switch")
        node.versions = self._newer

    def use_new_command(self) -> None:
        """Make the leader propose the next version's new command, if it has applied the version change."""
        leader = self._cluster.leader()
        if leader is None or leader.replica is None or leader.replica.table.version < NEXT:
            return
        self._world.saw("a command of the next version is used")
        leader.replica.leadership.batcher.command(PassOver(0))
        leader.wake()

    # Checks

    def proposed(
        self,
        inner: Callable[..., int],
        said: MemberVersions,
        members: Iterable[int],
        active: int,
    ) -> int:
        """Check that every member's running build supports a version that a leader is about to propose."""
        members = tuple(members)
        version = inner(said, members, active)
        if version:
            self._proposed |= version == self._version
            self._check_proposed(members, version)
            if self.when_proposed is not None:
                strike, self.when_proposed = self.when_proposed, None
                self._world.after(self._rng.randint(0, 1_500), strike)
        return version

    def _check_proposed(self, members: Iterable[int], version: int) -> None:
        for member in members:
            node = self._cluster.nodes[member]
            if node.ran_max < version and self._world.now_us - node.started_us > LOST_US_MAX:
                raise Violation(
                    "raised by all",
                    f"version {version} is proposed, but n{member} supports only up to {node.ran_max}",
                )

    def applied(self, table: LockTable) -> None:
        """Detect the version change in a table that has just applied an entry."""
        if table.version == self._version and not self.raised_at:
            self.raised_at = table.applied_index + 1
            self._world.note(f"version {self._version} is in force from {self.raised_at} on")
            self._world.saw("the state machine's version is raised")
            if CLAIMS_SINCE not in self.older and table.lock_count:
                self._world.saw("claims come into force while locks are held")
            members = self._cluster.members().members
            if not all(self._cluster.nodes[m.node_id].up for m in members):
                self._world.saw("the version is raised while a member is down")
