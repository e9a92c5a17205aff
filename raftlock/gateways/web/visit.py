"""What every view begins with: who is looking, and whether the shard in view can be reached and has a leader."""

from dataclasses import dataclass, field, replace
from functools import partial
from time import monotonic_ns, time_ns

from raftlock.gateways.http.ports import HttpHost
from raftlock.gateways.local.client import LocalClient
from raftlock.gateways.local.errors import InvalidCredentials, NotServed, Overloaded
from raftlock.gateways.local.model import Caller, Members, NodeStatus
from raftlock.gateways.shards.router import Router
from raftlock.replica.access.authorization import Rights, denied
from raftlock.replica.replica import Replica
from raftlock_wire.requests import Describe, ForceRelease, Request

CONFIRM_S = 1.5
"""How long a majority has to confirm the leader, before the page says that this node is cut off."""
BEHIND_MS = 2_000
"""The age from which the page says that this node's table is out of date."""


@dataclass(slots=True, kw_only=True)
class Visit:
    """One refresh of one page, as far as it concerns one shard."""

    router: Router
    shard: int
    caller: Caller
    replica: Replica
    """This node's, whichever the shard."""
    principal: str
    rights: Rights | None
    """None if there is no access file."""
    cluster: Members | None = None
    """None if the shard's node is cut off."""
    why_cut_off: str = ""
    status: NodeStatus = field(default_factory=dict)
    """Of this node, or of the one through which it reaches the shard. Empty if it reaches none."""

    def on(self, shard: int) -> Visit:
        """Return the same visit to another shard. `confirm` must follow."""
        return replace(self, shard=shard, cluster=None, why_cut_off="", status={})

    @property
    def client(self) -> LocalClient:
        """Return the client of the shard."""
        return self.router.clients[self.shard]

    @property
    def is_sharded(self) -> bool:
        """Return whether there are other shards."""
        return self.router.count > 1

    @property
    def is_own(self) -> bool:
        """Return whether the shard is this node's."""
        return self.shard == self.router.own

    @property
    def has_audit(self) -> bool:
        """Return whether the shard's node keeps an audit log."""
        return self.replica.recorder.on if self.is_own else "audit_first_index" in self.status

    @property
    def now_us(self) -> int:
        """Return the Unix time, in microseconds."""
        return time_ns() // 1_000

    @property
    def readable(self) -> tuple[str, ...]:
        """Return the prefixes of the names that the caller may read."""
        return ("",) if self.rights is None or self.rights.reads_all else self.rights.read

    @property
    def reads_all(self) -> bool:
        """Return whether the caller may read every name."""
        return self.readable == ("",)

    @property
    def must_sign_in(self) -> bool:
        """Return whether the caller is anonymous, and the rules show anonymous clients no lock."""
        return not (self.principal or self.readable)

    def may_read(self, name: str) -> bool:
        """Return whether the node would describe this lock to the caller."""
        return self._may(Describe(0, name, "", 1, True))

    def may_force(self, name: str) -> bool:
        """Return whether to offer a force-release. The node decides again when one is sent."""
        return self.cluster is not None and self._may(ForceRelease(0, name, 1, "", False))

    def _may(self, request: Request) -> bool:
        return self.rights is None or not denied(request, self.rights, ())

    @property
    def age_ms(self) -> int | None:
        """Return how long ago this node's table was known to be current. None: not since it started."""
        fresh_us = self.replica.applier.fresh_us
        if self.replica.serving and self.cluster is not None:
            return 0
        return max(0, (monotonic_ns() // 1_000 - fresh_us) // 1_000) if fresh_us else None

    @property
    def is_behind(self) -> bool:
        """Return whether the view is of this node's own table, and that is out of date."""
        return self.is_own and (self.age_ms is None or self.age_ms > BEHIND_MS)

    async def confirm(self) -> None:
        """Ask the leader for the members. A node can believe in a leader that has lost its majority."""
        await (self._confirm_own() if self.is_own else self._confirm_other())

    async def _confirm_other(self) -> None:
        """Whatever keeps another shard from answering, the rest of the page must not fail."""
        until_s = self.router.clock() + CONFIRM_S
        try:
            self.status = await self.client.status(self.caller, within_s=CONFIRM_S)
            if self.status["healthy"]:
                left_s = max(until_s - self.router.clock(), CONFIRM_S / 2)
                self.cluster = await self.client.members(self.caller, within_s=left_s)
            else:
                self.why_cut_off = "it reaches no leader"
        except NotServed as error:
            self.why_cut_off = error.why.removeprefix(self.router.label(self.shard))

    async def _confirm_own(self) -> None:
        try:
            if self.replica.ready:
                self.cluster = await self.client.members(self.caller, within_s=CONFIRM_S)
            else:
                self.why_cut_off = "it reaches no leader"
        except InvalidCredentials, Overloaded:
            raise
        except NotServed as error:
            if error.retry_after_ms:
                # An overloaded leader has answered, so this node is not cut off.
                raise
            self.why_cut_off = error.why.removeprefix(self.router.label(self.shard))
        self.status = self.replica.status.report()


async def begin(node: HttpHost, router: Router, caller: Caller) -> Visit:
    """Authenticate a caller on this node's shard, or raise `NotServed`."""
    return await router.local.authenticate(caller, partial(_visit_of, node, router, caller))


def _visit_of(node: HttpHost, router: Router, caller: Caller, conn_id: int) -> Visit:
    replica = node.replica
    origin = None if replica is None else replica.clients.local.get(conn_id)
    if replica is None or origin is None:
        raise NotServed(unknown=False, why="the node dropped the request")
    return Visit(
        router=router,
        shard=router.own,
        caller=caller,
        replica=replica,
        principal=origin.principal,
        rights=origin.rights,
    )
