"""Requests that list or change the members or the leader, and the rules for refusing a change (Raft thesis, 4)."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import asdict, replace

from raftlock.locks import LockTable
from raftlock.raft import MembershipBusy, NotLeader, PeerView, Raft, Role
from raftlock.replica.clients.frames import overloaded
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.effects import Effects
from raftlock.replica.leader.batcher import alone
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.read_index import Read
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.members.audit_copies import AuditCopies
from raftlock.replica.members.confirmation import Confirmation
from raftlock.replica.members.successors import Refusal, objection
from raftlock.replica.members.transfers import Transfers
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock_wire import limits
from raftlock_wire.answers import (
    Answer,
    MemberInfo,
    MemberList,
    MembersAndActivity,
    NoQuorum,
    Period,
    Refused,
    Successor,
    Unknown,
)
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, NodeId
from raftlock_wire.membership import Member, Membership, decode_membership
from raftlock_wire.messages import Op
from raftlock_wire.requests import (
    AddMember,
    ConfirmShard,
    MemberChange,
    MemberRequest,
    PromoteMember,
    RemoveMember,
    TransferLeader,
)
from raftlock_wire.status import Status

_NO_SUCCESSOR = Refusal(
    "no_successor", "no other voter is up, caught up and able to lead: see `raftlock status`"
)


class Seen(NamedTuple):
    """A leader's view of its peers."""

    node_id: NodeId
    """The leader."""
    peers: dict[NodeId, PeerView]

    def reachable(self, voters: frozenset[NodeId]) -> int:
        """Return how many of these voters keep up with the leader, counting the leader."""
        return sum(
            v == self.node_id or (v in self.peers and self.peers[v].keeps_up) for v in voters
        )


def planned(now: Membership, request: MemberRequest, seen: Seen) -> Membership | Refusal | None:
    """Return the membership after a change, a refusal, or None if nothing would change.

    A change names the incarnation, so a late or repeated one cannot affect a newer data directory.
    """
    node_id, incarnation = NodeId(request.node_id), request.incarnation
    if isinstance(request, AddMember):
        new = Member(node_id, incarnation, request.peer_address, request.client_address)
        return _added(now, new._replace(learner=True))
    if isinstance(request, PromoteMember):
        return _promoted(now, node_id, incarnation, seen)
    return _removed(now, node_id, incarnation, seen)


def _added(now: Membership, new: Member) -> Membership | Refusal | None:
    if new.incarnation in now.removed:
        why = (
            f"node {new.node_id} with this incarnation was removed: empty its data directory first"
        )
        return Refusal("removed", why)
    for address in (new.peer_address, new.client_address):
        host, _, port = address.rpartition(":")
        if not host or not port.isdecimal() or not 0 < int(port) < 65_536:
            return Refusal("address", f"{address!r} is not HOST:PORT")
    member = now.get(new.node_id)
    if member is not None and member.incarnation != new.incarnation:
        why = f"node {new.node_id} is a member with incarnation {member.incarnation}: remove that first"
        return Refusal("incarnation", why)
    for other in now.members:
        if other.node_id == new.node_id:
            continue
        if new.peer_address == other.peer_address or new.client_address == other.client_address:
            return Refusal("address", f"node {other.node_id} has that address")
    if member is None:
        if len(now.members) >= limits.MEMBERS_MAX:
            return Refusal("too_many", f"a cluster has at most {limits.MEMBERS_MAX} members")
        return now.with_member(new)
    moved = member._replace(peer_address=new.peer_address, client_address=new.client_address)
    return None if moved == member else now.with_member(moved)


def _promoted(
    now: Membership, node_id: NodeId, incarnation: str, seen: Seen
) -> Membership | Refusal | None:
    member = now.get(node_id)
    if member is None or member.incarnation != incarnation:
        return Refusal("absent", f"node {node_id} with incarnation {incarnation} is not a member")
    if not member.learner:
        return None
    view = seen.peers.get(node_id)
    if view is None or not view.keeps_up or view.behind > limits.PROMOTE_BEHIND_MAX:
        heard = (
            "it was not heard of late"
            if view is None or view.heard_us is None
            else (
                f"it was heard {view.heard_us // 1_000} ms ago, and is {view.behind} entries behind"
            )
        )
        most = limits.PROMOTE_BEHIND_MAX
        return Refusal(
            "behind", f"node {node_id} does not keep up: {heard}; at most {most} are allowed"
        )
    return _with_majority(now.with_member(member._replace(learner=False)), seen)


def _removed(
    now: Membership, node_id: NodeId, incarnation: str, seen: Seen
) -> Membership | Refusal | None:
    if not now.lists(node_id, incarnation):
        return None
    new = now.without(node_id)
    if not new.voters:
        return Refusal("last_voter", f"node {node_id} is the last voter")
    return _with_majority(new, seen) if node_id in now.voters else new


def _with_majority(new: Membership, seen: Seen) -> Membership | Refusal:
    """Refuse a membership that its voters could not commit, which would block the log."""
    need, there = len(new.voters) // 2 + 1, seen.reachable(new.voters)
    if there < need:
        why = (
            f"of the {len(new.voters)} voters that it leaves {need} are needed, and {there} keep up"
        )
        return Refusal("quorum", why)
    return new


def _record(
    read: Read, request: MemberRequest | TransferLeader | ConfirmShard, status: Status, why: str
) -> MemberChange:
    """Return the audit's record of who asked for a change, and how it was answered."""
    asked, reason = request.code, request.reason
    if not isinstance(request, MemberRequest):
        # Every release must make the same row of a record, and older ones do not know these codes.
        command = "transfer-leader" if isinstance(request, TransferLeader) else "confirm-shard"
        asked, reason = int(Op.MEMBERS), f"{command}: {reason}"
    return MemberChange(
        id=0,
        asked=asked,
        node_id=0 if isinstance(request, ConfirmShard) else request.node_id,
        status=int(status),
        why=why,
        principal=read.origin.principal,
        address=read.origin.address,
        reason=reason,
    )


class Members:
    """Answers requests about the members while this node leads."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        config: ReplicaConfig,
        raft: Raft,
        leadership: Leadership,
        table: Callable[[], LockTable],
        clock: LeaseClock,
        transfers: Transfers,
        confirmation: Confirmation,
        audit_copies: AuditCopies,
        effects: Effects,
        activity: Sequence[Period],
    ) -> None:
        self._node_id = config.node_id
        self._incarnation = config.incarnation
        self._cluster_id = config.cluster_id
        self._is_only_peer = config.is_only_peer
        self._raft = raft
        self._leadership = leadership
        self._table = table
        self._clock = clock
        self._transfers = transfers
        self._confirmation = confirmation
        self._audit_copies = audit_copies
        self._effects = effects
        self._activity = activity
        self._pending: Read | None = None
        """The request whose change is in the log, at `_pending_index`."""
        self._pending_index = Index(0)
        self._last_lag_refusal: tuple[str, str, int, str] | None = None
        """The client and the member of the last refusal, if its cause was that a node has yet to catch up."""
        leadership.wake_members = scheduler.task(self._run, Stage.COMMANDS).wake

    def _run(self, _now_us: int) -> None:
        """Answer or propose the requests that a ReadIndex round has confirmed."""
        reads, self._leadership.member_requests = self._leadership.member_requests, []
        stamp_us, wall_us = self._clock.stamp_us, self._clock.wall_us
        for read in reads:
            if isinstance(read.request, MemberRequest):
                answer = self._change(read, read.request, stamp_us=stamp_us, wall_us=wall_us)
            elif isinstance(read.request, TransferLeader):
                answer = self._transfer(read, read.request, stamp_us=stamp_us, wall_us=wall_us)
            elif isinstance(read.request, ConfirmShard):
                answer = self._confirm(self._table(), read, read.request)
            else:
                answer = self._listed(read.request.id)
            if answer is not None:
                self._leadership.finish(read, answer)

    def _listed(self, request_id: int) -> Answer:
        raft = self._raft
        views = {view.node_id: view for view in raft.peer_views()}
        shown = []
        for m in raft.membership.members:
            view = views.get(m.node_id)
            if m.node_id == self._node_id:
                behind, heard_ms = 0, 0
            elif view is None or view.heard_us is None:
                behind, heard_ms = raft.last_index, None
            else:
                behind, heard_ms = view.behind, view.heard_us // 1_000
            shown.append(
                MemberInfo(
                    node_id=m.node_id,
                    incarnation=m.incarnation,
                    peer_address=m.peer_address,
                    client_address=m.client_address,
                    voter=not m.learner,
                    behind=behind,
                    heard_ms=heard_ms,
                )
            )
        settled = raft.membership_settled
        listed = MemberList(
            id=request_id, cluster_id=self._cluster_id, settled=settled, members=shown
        )
        if not self._activity:
            return listed
        return MembersAndActivity(**asdict(listed), activity=[*self._activity])

    def _change(
        self, read: Read, request: MemberRequest, *, stamp_us: int, wall_us: int
    ) -> Answer | None:
        """Return the answer, or None if the change was proposed and is answered when applied."""
        raft = self._raft
        # This comes first: a change's meaning depends on the outcome of the one before it.
        if self._pending is not None or not raft.membership_settled:
            return overloaded(request.id, "members", limits.MEMBERS_RETRY_MS)
        seen = Seen(self._node_id, {view.node_id: view for view in raft.peer_views()})
        new = planned(raft.membership, request, seen)
        grows = isinstance(new, Membership) and len(new.members) > len(raft.membership.members)
        if grows and self._is_only_peer:
            why = (
                f"`peers` on node {self._node_id} lists only itself, so a replacement for it could form a second "
                "cluster: add the new nodes to that setting and restart it first"
            )
            new = Refusal("peers", why)
        removes = isinstance(new, Membership) and isinstance(request, RemoveMember)
        if removes and (why := self._audit_copies.objection(NodeId(request.node_id), seen.peers)):
            new = Refusal("audit", why)
        if new is None:
            return Answer(id=request.id)
        if isinstance(new, Refusal):
            self._note_refusal(read, request, new)
            return Refused(id=request.id, cause=new.cause, why=new.why)
        wall_us = max(wall_us, raft.last_wall_us)
        try:
            index = raft.change_membership(new, stamp_us=stamp_us, wall_us=wall_us)
        except MembershipBusy:
            return overloaded(request.id, "members", limits.MEMBERS_RETRY_MS)
        except NotLeader:
            return NoQuorum(id=request.id, why="leadership is being handed over")
        self._pending, self._pending_index = read, index
        # The record follows the change, so it never describes one that is missing. It cannot wait
        # for the next batch: a leader that removes itself has stepped down by then.
        data = alone(_record(read, request, Status.OK, ""))
        raft.propose(EntryKind.BATCH, data, stamp_us=stamp_us, wall_us=wall_us)
        return None

    def _transfer(
        self, read: Read, request: TransferLeader, *, stamp_us: int, wall_us: int
    ) -> Answer:
        """Start a leadership transfer, or refuse it. The answer does not wait for its outcome."""
        raft, transfers = self._raft, self._transfers
        if raft.role is not Role.LEADER or raft.transferring or transfers.in_progress:
            return overloaded(request.id, "members", limits.MEMBERS_RETRY_MS)
        target = NodeId(request.node_id)
        # A repeated request must not move leadership a second time.
        if target == self._node_id or (not target and request.leader_id != self._node_id):
            return Successor(id=request.id, node_id=self._node_id)
        target = target or transfers.successor()
        refusal = objection(raft, transfers.states, target) if target else _NO_SUCCESSOR
        request = replace(request, node_id=target or self._node_id)
        if refusal is not None:
            why = f"{refusal.cause}: {refusal.why}"
            self._leadership.batcher.command(_record(read, request, Status.REFUSED, why))
            return Refused(id=request.id, cause=refusal.cause, why=refusal.why)
        # The target takes over only once it has the whole log, and so this record.
        data = alone(_record(read, request, Status.OK, ""))
        wall_us = max(wall_us, raft.last_wall_us)
        raft.propose(EntryKind.BATCH, data, stamp_us=stamp_us, wall_us=wall_us)
        transfers.begin(target, "requested")
        return Successor(id=request.id, node_id=target)

    def _confirm(self, table: LockTable, read: Read, request: ConfirmShard) -> Answer:
        """Take an administrator's word that this shard has not been replaced (S4)."""
        if table.placement is None or not table.placement.serves:
            why = "this cluster is not in a set of shards"
            return Refused(id=request.id, cause="no_set", why=why)
        if not self._confirmation.is_confirmed:
            self._leadership.batcher.command(_record(read, request, Status.OK, ""))
            self._confirmation.give("an administrator")
        return Answer(id=request.id)

    def _note_refusal(self, read: Read, request: MemberRequest, refusal: Refusal) -> None:
        """Log a refusal, except the repeats of a client that polls for a node to catch up."""
        asked = (read.origin.principal, read.origin.address, request.node_id, request.incarnation)
        is_polled = refusal.cause in ("behind", "audit")
        if is_polled and asked == self._last_lag_refusal:
            return
        self._last_lag_refusal = asked if is_polled else None
        record = _record(read, request, Status.REFUSED, f"{refusal.cause}: {refusal.why}")
        self._leadership.batcher.command(record)

    def applied(self, entry: Entry) -> None:
        """Handle an applied membership entry, and answer the request that proposed it (R4)."""
        members = decode_membership(entry.data)
        self._effects.notice(
            "members",
            index=entry.index,
            voters=",".join(map(str, sorted(members.voters))),
            learners=",".join(map(str, sorted(members.learners))),
        )
        if self._incarnation in members.removed[-1:]:
            self._effects.notice("removed", index=entry.index)
        if self._pending is not None and self._pending_index == entry.index:
            read, self._pending = self._pending, None
            self._leadership.finish(read, Answer(id=read.request.id))

    def end(self) -> None:
        """Answer UNKNOWN to an appended change, after a loss of leadership (R4)."""
        if self._pending is not None:
            read, self._pending = self._pending, None
            self._leadership.finish(read, Unknown(id=read.request.id))
