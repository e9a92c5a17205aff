"""A node in the lease worlds: the production replica on an abstract log instead of Raft.

The world drives the log, and keeps the guarantees that the replica relies on. Each term has one
leader, whose log holds every committed entry. A majority accepts its entries and ReadIndex rounds
only until a newer leader is elected, which it may learn late. Raft itself is checked in separate
worlds.
"""

from typing import Any, NamedTuple

from raftlock.locks import VERSIONS, LockTable
from raftlock.locks.snapshot import chunks
from raftlock.locks.store.encoding import Stored
from raftlock.locks.store.name_index import NameIndex
from raftlock.raft import PeerView, Ready, Role
from raftlock.replica.apply.applier import Applier
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.effects import Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.leader.renewals import Renewals
from raftlock.replica.leases.clock import STALL_US, LeaseClock
from raftlock.replica.members.transfers import Transfers
from raftlock.replica.peer_messages import encode_forward
from raftlock.replica.replica import Replica
from raftlock.replica.scheduler import Scheduler, Task, wake_nobody
from raftlock.replica.watches.history import History
from raftlock_wire.codec import pack
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import NO_NODE, Index, NodeId, Term
from raftlock_wire.membership import Member, membership
from raftlock_wire.messages import GrantState
from tests.verification.checks.leases import without_timer
from tests.verification.explore.claim_rules import Broken, ClaimRules
from tests.verification.explore.parts import Input
from tests.verification.explore.picture import Painter, Way, draw, without

MEMBERS = membership(Member(NodeId(i), f"{i:032x}", f"n{i}:1", f"n{i}:2") for i in (1, 2, 3))
WALL_US = 1_000_000_000_000
TURNS_MAX = 20


class AbstractLog:
    """A stand-in for `Raft` that changes only when the world says so."""

    def __init__(self, node_id: NodeId, entry_wall_us: int) -> None:
        self._node_id = node_id
        self._entry_wall_us = entry_wall_us
        self.role = Role.FOLLOWER
        self.term = Term(0)
        self.leader_id = NO_NODE
        self.membership = MEMBERS
        self.log: list[Entry] = []
        self.commit_index = Index(0)
        self.round = 0
        self.answered = 0
        self._handed = 0
        self._elected = self._stepped_down = False
        self.transferring = self.disk_lags = False
        self.rolled_back: frozenset[NodeId] = frozenset()
        self.durable_commit_index = Index(0)
        """Always 0: nodes in these worlds never restart, so they do not persist the commit index."""
        self.next_deadline_us = 1 << 62
        self.wake = wake_nobody

    # Called by the world

    def win(self, term: Term, log: tuple[Entry, ...]) -> None:
        """Become the leader of a term. `log` includes everything that this node has applied."""
        self.term, self.role, self.leader_id = term, Role.LEADER, self._node_id
        self.log = list(log)
        self.answered = 0
        self._elected = True

    def deposed(self, term: Term) -> None:
        """Step down for a newer term whose leader is not known yet."""
        self.term, self.role, self.leader_id = term, Role.FOLLOWER, NO_NODE
        self._stepped_down = True

    def heard(self, index: int, number: int) -> None:
        """Record that a majority has the log up to `index`, and has acknowledged round `number`."""
        self.commit_index = Index(max(self.commit_index, index))
        self.answered = max(self.answered, number)

    # Called by the replica

    def applied(self, index: Index) -> None:
        """Do nothing: the applied index only matters to elections, which the world decides."""

    def tick(self, now_us: int) -> bool:
        """Return True, so that the replica always checks for changes that the world has made."""
        del now_us
        return True

    @property
    def last_index(self) -> Index:
        """Return the index of the last entry."""
        return Index(len(self.log))

    @property
    def last_stamp_us(self) -> int:
        """Return the highest stamp in the log."""
        return self.log[-1].stamp_us if self.log else 0

    @property
    def last_wall_us(self) -> int:
        """Return the highest wall time in the log."""
        return self.log[-1].wall_us if self.log else 0

    def begin_term(self, *, stamp_us: int, wall_us: int) -> Index:
        """Append the first entry of the term."""
        return self.propose(EntryKind.NOOP, b"", stamp_us=stamp_us, wall_us=wall_us)

    def propose(self, kind: EntryKind, data: bytes, *, stamp_us: int, wall_us: int) -> Index:
        """Append an entry."""
        index = Index(len(self.log) + 1)
        wall_us = max(wall_us, self.last_wall_us + self._entry_wall_us)
        self.log.append(Entry(index, self.term, kind, stamp_us, wall_us, data))
        return index

    def peer_views(self) -> list[PeerView]:
        """Return no followers, so that none is ever lagging."""
        return []

    def start_round(self) -> int:
        """Start a ReadIndex round."""
        self.round += 1
        return self.round

    def ready(self) -> Ready:
        """Return what happened since the last call."""
        ready = Ready(
            term=self.term,
            leader_id=self.leader_id,
            committed=self.log[self._handed : self.commit_index],
            round_confirmed=self.answered if self.role is Role.LEADER else 0,
            elected=self._elected,
            stepped_down=self._stepped_down,
        )
        self._handed = self.commit_index
        self._elected = self._stepped_down = False
        return ready


class Held(NamedTuple):
    """A grant in a node's table, under one of its names."""

    resource: str
    token: int
    session: int
    ends: bool
    """Whether it has a deadline of its own: a lease, an offer, or a lock detached from its session."""


class NodeFacts(NamedTuple):
    """The parts of a node's state that properties and choices depend on."""

    leads: int
    """The term that it believes it leads, or 0."""
    serving: bool
    log: tuple[Entry, ...]
    commit_index: int
    round: int
    answered: int
    token: int
    """The largest token that its table knows."""
    grants: tuple[Held, ...]
    waiting: tuple[tuple[int, str], ...]
    """The session and resource of each waiter."""
    forgotten: str
    """A lease or session for which a serving leader has no timer, or "" if there is none."""
    broken: Broken | None
    """The first of the rules P1 to P4 that its table violates."""


class _OneBucket(list[dict[str, Stored]]):
    """Maps every bucket number to one bucket.

    Placement is irrelevant here, and 4,096 buckets are slow to scan.
    """

    def __getitem__(self, number: Any) -> Any:
        del number
        return super().__getitem__(0)


class SmallTable(LockTable):
    """The production table with a single bucket."""

    def clear(self) -> None:
        super().clear()
        self.grants.buckets = _OneBucket([{}])


class LeaseNode:
    """A node as a function from inputs to client frames."""

    def __init__(self, built_of: Input) -> None:
        """Start at time 0 with an empty log. `built_of` is (node id, `entry_wall_us`)."""
        self._raft = AbstractLog(*built_of)
        self._replica = Replica(
            config=ReplicaConfig(
                node_id=built_of[0],
                cluster_id="small",
                logged_renewal_ttl_ms=60_000,
                election_min_us=1 << 62,
                first_version=max(VERSIONS),
                check_every_us=0,
            ),
            raft=self._raft,  # type: ignore[arg-type]  # the abstract log stands in for Raft
            table=SmallTable(),
            applied=None,
            membership=MEMBERS,
        )
        self._now_us = 0
        self._out: list[tuple[int, bytes]] = []

    def take(self, given: Input) -> tuple[Any, ...]:
        """Handle an input, whose first element is its kind and last is the time."""
        replica, raft = self._replica, self._raft
        match given:
            case ("pass", now_us):
                self._pass(now_us)
                return self._taken()
            case ("open", conn_id, hello, _):
                replica.client_opened(conn_id, "client:1")
                replica.client_frame(conn_id, hello)
            case ("frame", conn_id, payload, _):
                replica.client_frame(conn_id, payload)
            case ("forwarded", node, conn_id, payload, _):
                frame = encode_forward([(conn_id, "", "client:1", payload)])
                replica.peer_frame(node, frame)
            case ("heard", index, number, _):
                raft.heard(index, number)
            case ("win", term, log, _):
                raft.win(term, log)
            case ("deposed", term, _):
                raft.deposed(term)
            case _:
                raise ValueError(f"{given[0]!r} is not an input of a node")
        # A new node has had no turn yet, so the time that it missed does not count as a stall.
        self._now_us = given[-1]
        raft.wake()
        self._turns()
        return self._taken()

    def _pass(self, until_us: int) -> None:
        """Advance time without input, in steps just short enough not to count as stalls (L7)."""
        while self._now_us < until_us:
            self._now_us = min(until_us, self._now_us + STALL_US)
            self._turns()

    def _turns(self) -> None:
        for _ in range(TURNS_MAX):
            effects = self._replica.turn(self._now_us, WALL_US + self._now_us)
            self._gather(effects)
            if effects.wake_us > self._now_us:
                return
        raise AssertionError(f"the replica needs more than {TURNS_MAX} consecutive turns")

    def _gather(self, effects: Effects) -> None:
        self._out += effects.client_frames

    def _taken(self) -> tuple[Any, ...]:
        out, self._out = tuple(self._out), []
        return out

    # Inspection

    def facts(self) -> NodeFacts:
        """Return what properties and choices depend on."""
        raft, replica = self._raft, self._replica
        table = replica.table
        return NodeFacts(
            leads=raft.term if raft.role is Role.LEADER else 0,
            serving=replica.serving,
            log=tuple(raft.log),
            commit_index=raft.commit_index,
            round=raft.round,
            answered=raft.answered,
            token=table.token,
            grants=tuple(
                Held(c.resource, g.token, g.session, bool(g.ttl_ms) or g.state != GrantState.HELD)
                for g in table.grants
                if not table.is_orphan(g)
                for c in g.claims
            ),
            waiting=tuple((waiter.session, waiter.resource) for waiter in table.iter_waiters()),
            forgotten=self._forgotten(),
            broken=next(ClaimRules(table, raft.log).broken(), None),
        )

    def _forgotten(self) -> str:
        replica = self._replica
        leases, table = replica.leadership.leases, replica.table
        if not replica.serving or leases.wants_turn:
            return ""
        return next(without_timer(leases, table), "")

    def picture(self) -> object:
        """Return all state that affects future behaviour."""
        return (self._now_us, draw(self._replica, WAYS))


def _draw_table(painter: Painter, table: LockTable) -> Any:
    del painter
    return tuple(chunks.canonical(table))


def _omit(painter: Painter, thing: Any) -> Any:
    del painter, thing
    return "left out"


WAYS: dict[type, Way] = {
    SmallTable: _draw_table,
    LeaseClock: without("longest_gap_us", "previous_us"),
    Proposer: without("_has_due"),
    Applier: without("unmaintained_count"),
    Leadership: without("_answers_left"),
    Renewals: without("_work_left", "_answers_left", "_handled_us"),
    ReplicaConfig: _omit,
    # These worlds have no planned transfers, so only its timers would differ.
    Transfers: _omit,
    History: _omit,
    NameIndex: _omit,
    Scheduler: _omit,
    Task: _omit,
}
"""State left out of fingerprints.

The name index has no effect on a table this small, the configuration is constant, nobody watches,
no turn reaches its budget of renewals, and every turn looks at the deadlines.
"""


def hello_frame(hello: tuple[Any, ...]) -> bytes:
    """Return the first frame of a connection."""
    return pack([hello])
