"""A cluster of production replicas on perfect disks and a perfect network, in steps of a clock that the test moves.

What goes in and out are the payloads of client connections, so that the vectors hold what the server really says. Ids,
tokens and times are the same in every run.
"""

import dataclasses
import random
from pathlib import Path
from typing import Any

from raftlock.locks import VERSIONS
from raftlock.replica.effects import Effects
from raftlock.replica.handshake import BootstrapSet, BootstrapTell
from raftlock.replica.jobs.audit import AuditRunner
from raftlock.replica.jobs.disk import JobRunner
from raftlock.replica.jobs.queries import RecordsRunner
from raftlock.replica.replica import Replica
from raftlock.server.config.load import ServerConfig
from raftlock.server.data_dir import open_store
from raftlock_wire.codec import pack, unpack
from raftlock_wire.ids import NodeId
from raftlock_wire.membership import Member, cluster_id_of, membership
from raftlock_wire.requests import from_fields
from tests.verification.disks.simulated import SimDisk

START_US = 1_000_000
WALL_US = 1_800_000_000_000_000
STEP_US = 10_000
"""Below the stall of the lease clock, so that all time counts."""
LOGGED_RENEWAL_TTL_MS = 60_000
ADDRESS = "192.0.2.7:50000"
PID = 4_711
PASSES_MAX = 1_000

type Message = tuple[Any, ...]
STRANGER = BootstrapTell(NodeId(4), f"{4:032x}", "", "192.0.2.4:7411", "192.0.2.4:7401")
"""The one node outside the cluster that answers on its peer port."""


class Served:
    """The cluster. Node 1 alone leads at once; of several, one is elected when time is moved."""

    def __init__(
        self,
        nodes: int = 1,
        *,
        audit: bool = False,
        version: int = max(VERSIONS),
        shard: int | None = None,
    ) -> None:
        """With `shard`, it is that one of two shards, and has not joined a set."""
        self.now_us = START_US
        self.replicas: dict[int, Replica] = {}
        self.frames: dict[int, list[bytes]] = {}
        """Payloads for each connection, in order."""
        self.closed: set[int] = set()
        self.cut: set[int] = set()
        """Nodes that hear nobody and are heard by nobody."""
        self._runners: dict[int, JobRunner] = {}
        self._home: dict[int, int] = {}
        disks = {i: SimDisk(rng=random.Random(i)) for i in range(1, nodes + 1)} if audit else {}
        """Where the audits are."""
        self._auditors: dict[int, AuditRunner] = {}
        self._readers: dict[int, RecordsRunner] = {}
        configs = {
            i: ServerConfig(
                node_id=i,
                data_dir=Path("/simulated"),
                client_address=f"192.0.2.{i}:7401",
                peer_address=f"192.0.2.{i}:7411",
                segment_size=1 << 20,
                # The recorded vectors carry times that follow from these.
                election_min_ms=150,
                election_max_ms=300,
                shard=shard or 0,
                shard_peers="" if shard is None else "192.0.2.1:7411;192.0.2.1:7412",
            )
            for i in range(1, nodes + 1)
        }
        stores = {
            i: open_store(
                SimDisk(rng=random.Random(i)),
                node_id=NodeId(i),
                segment_size=1 << 20,
                incarnation=f"{i:032x}",
                open_audit=(lambda i=i: disks[i]) if audit else None,
            )
            for i in configs
        }
        first = membership(
            Member(NodeId(i), f"{i:032x}", config.peer_address, config.client_address)
            for i, config in configs.items()
        )
        command = BootstrapSet(
            cluster_id_of(first), first.encode(), LOGGED_RENEWAL_TTL_MS, first_version=version
        )
        for i, store in stores.items():
            store.set_cluster(command)
            self._runners[i] = JobRunner(store.store)
            known = {number: VERSIONS[number] for number in VERSIONS if number <= version}
            replica = store.make_replica(
                configs[i], now_us=self.now_us, rng=random.Random(i), versions=known
            )
            replica.config = dataclasses.replace(replica.config, pid=PID)
            self.replicas[i] = replica
            self._readers[i] = RecordsRunner(disks.get(i))
            if store.audit is not None:
                self._auditors[i] = AuditRunner(store.audit)

    # time

    def settle(self) -> None:
        """Take turns, without moving the clock, until nobody has anything to do."""
        for _ in range(PASSES_MAX):
            busy = [self._turn(i) for i in self.replicas]
            if not any(busy):
                return
        raise AssertionError("the cluster does not come to rest")

    def advance(self, ms: int) -> None:
        """Move the clock, in steps that the lease clock counts."""
        until_us = self.now_us + ms * 1_000
        while self.now_us < until_us:
            self.now_us = min(self.now_us + STEP_US, until_us)
            self.settle()

    def until_served(self) -> int:
        """Move the clock until a node that is not cut off serves. Return its id."""
        for _ in range(PASSES_MAX):
            self.advance(10)
            for i, replica in self.replicas.items():
                if replica.serving and i not in self.cut:
                    return i
        raise AssertionError("nobody serves")

    def _turn(self, i: int) -> bool:
        replica = self.replicas[i]
        wall_us = WALL_US + self.now_us - START_US
        # The clock stands still from one request to the next: a keep-alive would wait for ever for others to join it.
        replica.leadership.reads.is_urgent = True
        effects = replica.turn(self.now_us, wall_us)
        for job in effects.jobs:
            replica.job_done(job, self._runners[i].run(job))
        for audit_job in effects.audit_jobs:
            replica.audit_job_done(audit_job, self._auditors[i].run(audit_job))
        for records_job in effects.record_jobs:
            replica.audit_queries.done(self._readers[i].run(records_job))
        for asked in effects.identify_jobs:
            found = (
                STRANGER if asked.peer_address == STRANGER.peer_address else "Connection refused"
            )
            replica.identifications.done(asked, found)
        self._carry(i, effects)
        return bool(
            effects.jobs
            or effects.identify_jobs
            or effects.record_jobs
            or effects.peer_frames
            or effects.client_frames
            or effects.wake_us <= self.now_us
        )

    def _carry(self, i: int, effects: Effects) -> None:
        for peer, payload in effects.peer_frames:
            if peer in self.replicas and not self.cut & {i, peer}:
                self.replicas[peer].peer_frame(NodeId(i), payload)
        for conn_id, payload in effects.client_frames:
            self.frames[conn_id].append(payload)
        self.closed |= {conn_id for (conn_id,) in effects.client_closes}

    # connections

    def connect(self, node: int = 1, *, principal: str = "", may_link: bool = False) -> int:
        """Open a connection, without a hello. Return its id. The principal is the name in its certificate."""
        conn_id = len(self._home) + 1
        self._home[conn_id] = node
        self.frames[conn_id] = []
        self.replicas[node].client_opened(conn_id, ADDRESS, principal, may_link=may_link)
        return conn_id

    def send(self, conn_id: int, payload: bytes) -> list[bytes]:
        """Send one payload. Return those that came for the connection until the cluster was at rest."""
        before = len(self.frames[conn_id])
        self.replicas[self._home[conn_id]].client_frame(conn_id, payload)
        self.settle()
        return self.frames[conn_id][before:]

    def ask(self, conn_id: int, *request: Any) -> Message:
        """Send one request. Return its answer."""
        frames = self.send(conn_id, pack([request]))
        return next(m for m in messages(frames) if m[0] == request[1])

    def command(self, request: Message, node: int = 1) -> None:
        """Let the leader log a command of its own."""
        self.replicas[node].leadership.batcher.command(from_fields(request))
        self.settle()

    def drop_link(self, node: int, peer: int) -> None:
        """Let a node learn that its link with a peer is gone."""
        self.replicas[node].link_lost(NodeId(peer))


def messages(frames: list[bytes]) -> list[Message]:
    """Return the messages of frames, in order."""
    return [m for frame in frames for m in unpack(frame, array_count_max=1 << 20)[1:]]
