"""A cluster of replicas without sockets, threads or files. The test controls time, disks and links.

In one step each node takes a turn, and what it sends and writes arrives at the next step. So
everything takes a known number of steps, and a test can stop between any two of them.
"""

import random
from collections import defaultdict, deque
from typing import Any

from raftlock.locks import VERSIONS, LockTable, Versions
from raftlock.raft import Raft, RaftConfig
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.effects import Notice
from raftlock.replica.jobs.disk import Job, PrepareJob, WriteDone, WriteJob
from raftlock.replica.jobs.queries import RecordsJob
from raftlock.replica.replica import Replica
from raftlock.storage import Prepared
from raftlock_wire.codec import pack, unpack
from raftlock_wire.entry import EntryKind, HardState
from raftlock_wire.ids import NO_NODE, NodeId, Term
from raftlock_wire.limits import FRAME_MESSAGES_MAX
from raftlock_wire.membership import Member, Membership, membership
from raftlock_wire.messages import Op

MS = 1_000
WALL_US = 1_800_000_000_000_000
CLUSTER_ID = "c" * 32
ACQUIRE, RELEASE, RENEW = int(Op.ACQUIRE), int(Op.RELEASE), int(Op.RENEW)
SNAPSHOT_LOG_SIZE = 128 << 20
LATE_MS = 250
"""A lease ends within its ttl and this (guarantee 4)."""

type Message = tuple[Any, ...]


def members_of(count: int) -> Membership:
    """Return the nodes 1 to `count`."""
    return membership(
        Member(NodeId(i), f"{i:032x}", f"n{i}:1", f"n{i}:2") for i in range(1, count + 1)
    )


def make_replica(
    node_id: int,
    count: int,
    *,
    logged_renewal_ttl_ms: int,
    now_us: int = 0,
    versions: Versions = VERSIONS,
    audit_ships: bool = False,
    first_version: int = max(VERSIONS),
    snapshot_log_size: int = SNAPSHOT_LOG_SIZE,
    leader_preference: str = "neutral",
) -> Replica:
    """Return a node that has just been bootstrapped, and holds nothing."""
    of = members_of(count)
    raft = Raft(
        config=RaftConfig(node_id=NodeId(node_id)),
        hard_state=HardState(Term(0), NO_NODE),
        membership=of,
        snapshot=None,
        entries=[],
        rng=random.Random(node_id),
        now_us=now_us,
    )
    config = ReplicaConfig(
        node_id=NodeId(node_id),
        cluster_id=CLUSTER_ID,
        logged_renewal_ttl_ms=logged_renewal_ttl_ms,
        election_min_us=150 * MS,
        incarnation=f"{node_id:032x}",
        audit=audit_ships,
        audit_ships=audit_ships,
        first_version=first_version,
        leader_preference=leader_preference,
        snapshot_log_size=snapshot_log_size,
    )
    return Replica(config=config, raft=raft, table=LockTable(versions), applied=None, membership=of)


def commands_of(data: bytes) -> list[Message]:
    """Return the commands of an entry."""
    groups = unpack(data, array_count_max=1 << 20)
    return [command for _principal, _address, *commands in groups for command in commands]


def versions_of(nodes: Nodes) -> list[int]:
    """Return the state machine's version in force on each node."""
    return [replica.table.version for replica in nodes.replicas.values()]


class Nodes:
    """A few replicas, and clients that send and receive wire tuples."""

    def __init__(
        self,
        count: int = 3,
        *,
        logged_renewal_ttl_ms: int = 60_000,
        versions: Versions = VERSIONS,
        snapshot_log_size: int = SNAPSHOT_LOG_SIZE,
    ) -> None:
        self.now_us = 0
        self._count = count
        self._logged_renewal_ttl_ms = logged_renewal_ttl_ms
        self.replicas = {
            i: make_replica(
                i,
                count,
                logged_renewal_ttl_ms=logged_renewal_ttl_ms,
                versions=versions,
                first_version=min(max(versions), max(VERSIONS)),
                snapshot_log_size=snapshot_log_size,
            )
            for i in range(1, count + 1)
        }
        self.cut: set[tuple[int, int]] = set()
        """Links (from, to) that lose everything."""
        self.frozen: set[int] = set()
        """Nodes that take no turn; what is sent to them waits."""
        self.slow_disks: set[int] = set()
        """Nodes whose writes of the log are not done until the test says so."""
        self.no_room: set[int] = set()
        """Nodes whose disk has no room for the next segment."""
        self.wakes: dict[int, int] = {}
        self.notices: list[tuple[int, Notice]] = []
        self.closed: list[int] = []
        self.resumed: list[int] = []
        self.record_jobs: list[RecordsJob] = []
        """Pages of the audit that are to be read; tests answer them."""
        self.jobs: dict[int, list[Job]] = defaultdict(list)
        """Every disk job that each node has asked for."""
        self.peer_frames: list[tuple[int, int, bytes]] = []
        """(from, to, payload) of every frame that a link has carried."""
        self.wanted_turn: list[tuple[int, Job | bytes, bool]] = []
        """(node, a finished job or a peer's frame, whether the node asked for a turn for it)"""
        self.forwarded: list[tuple[int, int]] = []
        """(from, to) of each frame of forwarded requests."""
        self._waiting: dict[int, deque[Any]] = {i: deque() for i in self.replicas}
        self._jobs: dict[int, deque[Job]] = {i: deque() for i in self.replicas}
        self._inbox: dict[int, list[Message]] = {}
        self._node_of: dict[int, int] = {}
        self._next_id = 100

    def start(self, node: int) -> None:
        """Start a node that the first members do not list: it knows them, and nothing else."""
        self._waiting[node], self._jobs[node] = deque(), deque()
        self.replicas[node] = make_replica(
            node,
            self._count,
            logged_renewal_ttl_ms=self._logged_renewal_ttl_ms,
            now_us=self.now_us,
        )

    # time

    def step(self, us: int = MS) -> None:
        """Let time pass, and each node take a turn."""
        self.now_us += us
        for i, replica in self.replicas.items():
            if i in self.frozen:
                continue
            while self._waiting[i]:
                self._waiting[i].popleft()()
            effects = replica.turn(self.now_us, WALL_US + self.now_us)
            self.wakes[i] = effects.wake_us
            self.notices += [(i, notice) for notice in effects.notices]
            self._jobs[i].extend(effects.jobs)
            self.jobs[i] += effects.jobs
            self.record_jobs += effects.record_jobs
            for asked in effects.identify_jobs:
                self.replicas[i].identifications.done(asked, "Connection refused")
            self._do_jobs(i)
            for peer, payload in effects.peer_frames:
                if (i, peer) not in self.cut and peer in self.replicas:
                    if payload[1] == 16:
                        self.forwarded.append((i, int(peer)))
                    self.peer_frames.append((i, int(peer), payload))
                    self._later(int(peer), self._peer_frame, peer, i, payload)
            for conn_id, payload in effects.client_frames:
                self._inbox[conn_id] += unpack(payload, array_count_max=FRAME_MESSAGES_MAX + 1)[1:]
            self.closed += [conn_id for (conn_id,) in effects.client_closes]
            self.resumed += effects.client_resumes

    def _later(self, node: int, call: Any, *arguments: Any) -> None:
        self._waiting[node].append(lambda: call(*arguments))

    def _do_jobs(self, i: int) -> None:
        jobs = self._jobs[i]
        while jobs and not (isinstance(jobs[0], WriteJob) and i in self.slow_disks):
            job = jobs.popleft()
            result: Any = None
            if isinstance(job, WriteJob):
                result = WriteDone(job.writes[-1].number, i not in self.no_room)
            elif isinstance(job, PrepareJob):
                result = Prepared.NO_ROOM if i in self.no_room else Prepared.READY
            self._later(i, self._job_done, i, job, result)

    def _peer_frame(self, node: int, sender: int, payload: bytes) -> None:
        wants_turn = self.replicas[node].peer_frame(NodeId(sender), payload)
        self.wanted_turn.append((node, payload, wants_turn))

    def _job_done(self, node: int, job: Job, result: Any) -> None:
        self.wanted_turn.append((node, job, self.replicas[node].job_done(job, result)))

    def run(self, ms: int) -> None:
        """Let some milliseconds pass, with a turn in each for which a node wants to be woken or has something to take."""
        until_us = self.now_us + ms * MS
        self.step()
        while self.now_us < until_us:
            wake_us = min((us for i, us in self.wakes.items() if i not in self.frozen), default=0)
            idle_ms = 0 if self._under_way() else (wake_us - self.now_us) // MS
            self.step(min(max(idle_ms, 1) * MS, until_us - self.now_us))

    def _under_way(self) -> bool:
        return any(waiting for i, waiting in self._waiting.items() if i not in self.frozen)

    def until(self, condition: Any, *, ms: int = 2_000) -> int:
        """Run until a condition holds. Return how many milliseconds that took."""
        for passed in range(ms):
            if condition():
                return passed
            self.step()
        raise AssertionError(f"not within {ms} ms")

    # faults

    def isolate(self, node: int) -> None:
        """Cut a node off from its peers, both ways, without anybody being told."""
        self.cut |= {(node, i) for i in self.replicas} | {(i, node) for i in self.replicas}

    def link_lost(self, node: int, peer: int) -> None:
        """Let a node learn that its link to a peer is gone."""
        self._later(node, self.replicas[node].link_lost, NodeId(peer))

    def disk_goes_on(self, node: int) -> None:
        """Let the writes that wait be done."""
        self.slow_disks.discard(node)
        self._do_jobs(node)

    # roles

    def lead(self) -> int:
        """Run until a node serves, and return it."""
        self.until(self.leader)
        return self.leader()

    def leader(self) -> int:
        """Return the node that serves in the newest term, 0 if none does."""
        serving = [
            (r.raft.term, i) for i, r in self.replicas.items() if r.serving and i not in self.frozen
        ]
        return max(serving)[1] if serving else 0

    def follower(self) -> int:
        """Return a node that does not lead."""
        return min(i for i in self.replicas if i != self.leader())

    def table(self, node: int = 0) -> LockTable:
        """Return a node's table, the leader's by default."""
        return self.replicas[node or self.leader()].table

    def logged(self, node: int = 0) -> list[bytes]:
        """Return the data of each entry of commands that a node has written, the leader by default."""
        return [
            entry.data
            for job in self.jobs[node or self.leader()]
            if isinstance(job, WriteJob)
            for write in job.writes
            for entry in write.entries
            if entry.kind == EntryKind.BATCH
        ]

    # clients

    def connect(
        self, node: int, *, greet: bool = True, gateway: bool = False, principal: str = ""
    ) -> int:
        """Open a connection, and say hello on it. Return its id."""
        self._next_id += 1
        conn_id = self._next_id
        self._inbox[conn_id] = []
        self._node_of[conn_id] = node
        self.replicas[node].client_opened(conn_id, f"c{conn_id}", principal, gateway=gateway)
        if greet:
            answer = self.ask(conn_id, (int(Op.HELLO), 1, 1, 1, None, None, "test"))
            assert answer[1:3] == (0, True), answer
        return conn_id

    def send(self, conn_id: int, *requests: Message) -> None:
        """Send one frame of requests."""
        self.send_bytes(conn_id, pack(requests))

    def send_bytes(self, conn_id: int, payload: bytes) -> None:
        """Send the payload of a frame."""
        node = self._node_of[conn_id]
        self._later(node, self.replicas[node].client_frame, conn_id, payload)

    def disconnect(self, conn_id: int) -> None:
        """Close a connection."""
        node = self._node_of[conn_id]
        self._later(node, self.replicas[node].client_closed, conn_id)

    def received(self, conn_id: int) -> list[Message]:
        """Return what `took` would, and leave it in the inbox."""
        return list(self._inbox[conn_id])

    def took(self, conn_id: int) -> list[Message]:
        """Return all that arrived on a connection since the last call."""
        messages, self._inbox[conn_id] = self._inbox[conn_id], []
        return messages

    def ask(self, conn_id: int, request: Message, *, ms: int = 200) -> Message:
        """Send one request and return its answer; what else comes stays in the inbox."""
        self.send(conn_id, request)

        def found() -> Message | None:
            return next((m for m in self._inbox[conn_id] if m[0] == request[1]), None)

        self.until(found, ms=ms)
        answer = found()
        assert answer is not None
        self._inbox[conn_id].remove(answer)
        return answer

    def open(self, conn_id: int, *, ttl_ms: int = 10_000) -> int:
        """Open a session on a connection. Return its id."""
        nonce = conn_id.to_bytes(8, "big") + self.now_us.to_bytes(8, "big")
        answer = self.ask(conn_id, (int(Op.OPEN_SESSION), 2, nonce, ttl_ms))
        session: int = answer[3]
        return session

    def acquire(
        self,
        conn_id: int,
        session: int,
        resource: str = "r",
        *,
        slot: int = 0,
        n: int = 1,
        ttl_ms: int = 1_000,
        wait_ms: int = 0,
    ) -> Message:
        """Acquire and return the answer."""
        request = (ACQUIRE, 3, session, slot, n, resource, "ann", ttl_ms, wait_ms, None)
        return self.ask(conn_id, request)


def renew(request_id: int, *leases: tuple[str, int]) -> Message:
    """Return a renew."""
    return (RENEW, request_id, leases)


def keep_alive(request_id: int, session: int) -> Message:
    """Return a keep-alive."""
    return (int(Op.KEEP_ALIVE), request_id, session)


def held(nodes: Nodes) -> bool:
    """Return whether the leader's table holds `r`."""
    leader = nodes.leader()
    return leader != 0 and nodes.table(leader).lookup("r") is not None


def with_lock(
    *, ttl_ms: int = 1_000, count: int = 3, logged_renewal_ttl_ms: int = 60_000
) -> tuple[Nodes, int, int, int]:
    """Return nodes, the leader, a connection to it, and the token of `r`."""
    nodes = Nodes(count, logged_renewal_ttl_ms=logged_renewal_ttl_ms)
    leader = nodes.lead()
    conn = nodes.connect(leader)
    session = nodes.open(conn, ttl_ms=60_000)
    token = nodes.acquire(conn, session, ttl_ms=ttl_ms)[4]
    return nodes, leader, conn, token


def fail_over(nodes: Nodes) -> int:
    """Freeze the leader, let its peers know, and run until another serves. Return that one."""
    old = nodes.leader()
    nodes.frozen.add(old)
    for peer in nodes.replicas:
        if peer != old:
            nodes.link_lost(peer, old)
    return nodes.lead()
