"""What every view begins with: who is looking, and whether the shard in view can be reached and has a leader."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from time import time_ns
from typing import TYPE_CHECKING, Any, NamedTuple

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.router import Router
from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core.errors import InvalidCredentials, NotServed, Overloaded, Refused
from raftlock_wire.answers import Details, MembersAndActivity
from raftlock_wire.requests import Describe, ForceRelease, Request

if TYPE_CHECKING:
    from raftlock.replica.access.authorization import Rights

CONFIRM_S = 1.5
"""How long a majority has to confirm the leader, before the page says that a node is cut off."""
BEHIND_MS = 2_000
"""The age from which the page says that a node's table is out of date."""


class OwnNode(NamedTuple):
    """The node that runs this gateway."""

    id: int
    shard: int


@dataclass(slots=True)
class Visit:
    """One refresh of one page, as far as it concerns one shard."""

    router: Router
    shard: int
    own_shard: int | None
    """None in a separate gateway."""
    caller: Caller
    principal: str
    rights: Rights | None
    """None if there is no access file."""
    cluster: MembersAndActivity | None = None
    """None if the shard's node is cut off."""
    why_cut_off: str = ""
    is_overloaded: bool = False
    """Whether another shard has refused to answer, which says nothing about its leader."""
    status: Mapping[str, Any] = field(default_factory=dict)
    """Of the node through which the gateway reaches the shard. Empty if it reaches none."""

    def on(self, shard: int) -> Visit:
        """Return the same visit to another shard. `confirm` must follow."""
        return replace(
            self, shard=shard, cluster=None, why_cut_off="", is_overloaded=False, status={}
        )

    def for_reading(self) -> Visit:
        """Return this visit, or one without a node if that would show held locks as free."""
        if self.is_loaded:
            return self
        return replace(self.on(self.shard), why_cut_off=self.why_not_loaded)

    @property
    def client(self) -> ShardClient:
        """Return the client of the shard."""
        return self.router.clients[self.shard]

    @property
    def is_sharded(self) -> bool:
        """Return whether there are other shards."""
        return self.router.count > 1

    @property
    def is_own(self) -> bool:
        """Return whether the shard is that of the gateway's own node."""
        return self.shard == self.own_shard

    @property
    def is_primary(self) -> bool:
        """Return whether the whole page depends on this shard."""
        return self.is_own or not self.is_sharded

    @property
    def node_name(self) -> str:
        """Return what the page calls the shard's node."""
        return f"node {self.status['id']}" + ("" if self.is_primary else f" of shard {self.shard}")

    @property
    def has_audit(self) -> bool:
        """Return whether the shard's node keeps an audit log."""
        return "audit_index" in self.status or "audit_first_index" in self.status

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
        if self.rights is None:
            return True
        from raftlock.replica.access.authorization import denied

        return not denied(request, self.rights, ())

    @property
    def is_cut_off(self) -> bool:
        """Return whether the shard's node answers, but no majority confirms its leader."""
        return bool(self.status and self.why_cut_off) and not self.is_overloaded

    @property
    def is_loaded(self) -> bool:
        """Return False if the shard's node has not been current since it started: it may have only an old snapshot."""
        return "never_current" not in self.status

    @property
    def why_not_loaded(self) -> str:
        """Return what to say instead of the contents of a table that is not loaded."""
        return f"{self.node_name} has not loaded its locks yet"

    @property
    def is_behind(self) -> bool:
        """Return whether the table of the shard's node is out of date."""
        return not self.is_loaded or self.status.get("age_ms", 0) > BEHIND_MS

    async def confirm(self) -> None:
        """Get the node's status, and ask the leader for the members: a node can believe in one without a majority."""
        until_s = self.router.clock() + CONFIRM_S
        try:
            self.status = await self.client.status(self.caller, within_s=CONFIRM_S)
            if self.status["healthy"]:
                left_s = max(until_s - self.router.clock(), CONFIRM_S / 2)
                self.cluster = await self.client.members(self.caller, within_s=left_s)
            else:
                self.why_cut_off = "it reaches no leader"
        except NotServed as error:
            # An overloaded leader has answered, so its node is not cut off.
            is_refusal = error.retry_after_ms or isinstance(error, InvalidCredentials | Overloaded)
            if self.is_primary and (is_refusal or not self.status):
                raise
            self.is_overloaded = bool(is_refusal)
            self.why_cut_off = error.why.removeprefix(self.router.label(self.shard))

    async def details(self, names: Sequence[str] = ()) -> Details | None:
        """Ask the shard's node for its details. The page can do without them, so a refusal returns None."""
        try:
            return await self.client.details(names, self.caller, within_s=CONFIRM_S)
        except Refused, NotServed:
            return None
