"""A follower's connection that ends right after a request: the leader hears of the end after the request."""

import random

from raftlock.raft import AppendEntries
from raftlock.replica import peer_messages
from raftlock.replica.handshake import BootstrapSet
from raftlock.replica.replica import Replica
from raftlock.server.config.load import config_from
from raftlock.server.data_dir import open_store
from raftlock_wire.codec import pack
from raftlock_wire.ids import Index, NodeId, Term
from raftlock_wire.membership import Member, membership
from raftlock_wire.messages import Op
from tests.verification.disks.simulated import SimDisk


def follower_of_node_2() -> Replica:
    disk = SimDisk(rng=random.Random(1))
    store = open_store(disk, node_id=NodeId(1), segment_size=1 << 20, incarnation="a" * 32)
    first = membership(
        Member(NodeId(i), letter * 32, f"h:{i}", f"h:1{i}") for i, letter in ((1, "a"), (2, "b"))
    )
    store.set_cluster(BootstrapSet("c" * 32, first.encode(), 60_000))
    config = config_from({"node_id": 1, "data_dir": "unused"})
    replica = store.make_replica(config, now_us=0, rng=random.Random(1))
    heartbeat = AppendEntries(
        term=Term(1),
        leader_id=NodeId(2),
        prev_log_index=Index(0),
        prev_log_term=Term(0),
        entries=(),
        leader_commit=Index(0),
        round=1,
    )
    replica.peer_frame(NodeId(2), peer_messages.encode(heartbeat))
    replica.turn(1, 1)
    return replica


def test_the_end_of_a_connection_follows_its_requests() -> None:
    """A client that asks and closes at once is forwarded, then reported as gone: else the leader keeps it for ever."""
    replica = follower_of_node_2()
    hello = (int(Op.HELLO), 1, 1, 1, None, None, "")
    get = (int(Op.GET), 2, "r", False)

    replica.client_opened(5, "a:1")
    replica.client_frame(5, pack([hello]))
    replica.client_frame(5, pack([get]))
    replica.client_closed(5)
    effects = replica.turn(2, 2)
    forwarding = [
        peer_messages.decode(payload)
        for _, payload in effects.peer_frames
        if peer_messages.decode(payload)[0] >= peer_messages.FORWARD
    ]

    assert forwarding == [
        (peer_messages.FORWARD, ((5, "", "a:1", pack([get])),)),
        (peer_messages.FORWARD_CLOSED, (5,)),
    ]
