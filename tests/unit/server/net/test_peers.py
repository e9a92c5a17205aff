"""The links between members, without sockets."""

import asyncio
import ssl
from collections import Counter
from types import SimpleNamespace
from typing import Any, cast

import pytest

from raftlock.replica import handshake
from raftlock.server.net.peer_listener import CLAIMED_S, PeerListener
from raftlock.server.net.peers import Peers
from raftlock.transport.connections import Connection
from raftlock.transport.frames import why_too_large
from raftlock_wire.errors import FrameTooLarge
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.membership import Member, cluster_id_of, membership

MEMBERS = membership(Member(NodeId(i), str(i) * 32, f"n{i}:7411", f"n{i}:7401") for i in (1, 2, 3))


class Caller:
    """A connection that somebody opened: what it is sent, and whether it is cut off."""

    def __init__(self) -> None:
        self.tag = int(NO_NODE)
        self.sent: list[bytes] = []
        self.aborted = False
        self.timed_out = False
        self.address = "10.0.0.1:40000"

    def send(self, payload: bytes) -> None:
        """See Connection."""
        self.sent.append(payload)

    def abort(self) -> None:
        """See Connection."""
        self.aborted = True

    def close(self) -> None:
        """See Connection."""


def port_of(node: Any, store: Any) -> tuple[PeerListener, Peers]:
    """Return what takes a node's calls, and its links."""
    peers = Peers(node, store, jitter=lambda: 0.5)
    return PeerListener(node, store, peers), peers


def test_peer_that_connects_during_startup_is_disconnected() -> None:
    """Its port listens before it takes part: a member's hello gets no answer, and the member calls again."""
    store = SimpleNamespace(cluster_id=cluster_id_of(MEMBERS), incarnation="2" * 32, node_id=2)
    listener, _ = port_of(SimpleNamespace(replica=None), store)
    hello = handshake.PeerHello(
        1, NodeId(1), "1" * 32, NodeId(2), store.cluster_id, MEMBERS.encode(), 60_000, 1, MEMBERS.encode()
    )  # fmt: skip
    caller = Caller()

    listener.received(cast(Connection, caller), handshake.encode(hello))

    assert (caller.sent, caller.aborted, caller.tag) == ([], True, NO_NODE)


async def test_member_is_asked_only_while_its_inbound_link_is_up(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It answers on its own call: after a reset of that one alone, what is sent on would get no answer (R7)."""
    raft = SimpleNamespace(membership=MEMBERS, committed_membership=MEMBERS)
    node = SimpleNamespace(
        config=SimpleNamespace(etcd_address=""),
        replica=SimpleNamespace(raft=raft),
        version_max=1,
        greeted=lambda peer, removed: None,
        peer_connected=lambda peer, version_max: None,
        peer_lost=lambda peer: None,
    )
    cluster_id, incarnation = cluster_id_of(MEMBERS), "2" * 32
    callee = handshake.Callee(NodeId(2), incarnation, cluster_id, MEMBERS, MEMBERS)
    store = SimpleNamespace(
        cluster_id=cluster_id, incarnation=incarnation, node_id=2, callee=lambda *_: callee
    )
    listener, peers = port_of(node, store)
    monkeypatch.setattr(peers, "_learn_address", lambda hello: None)
    peers._members = {m.node_id: m for m in MEMBERS.members}
    hello = handshake.PeerHello(
        1, NodeId(1), "1" * 32, NodeId(2), cluster_id, MEMBERS.encode(), 60_000, 1, MEMBERS.encode()
    )  # fmt: skip
    ours, theirs = cast(Connection, Caller()), cast(Connection, Caller())

    peers.hello_answered(
        ours, NodeId(1), handshake.HelloAnswer(True, "", "1" * 32, 1, removed=False)
    )
    found = [peers.can_ask(NodeId(1))]
    listener.received(theirs, handshake.encode(hello))
    found.append(peers.can_ask(NodeId(1)))
    listener.disconnected(theirs)
    found.append(peers.can_ask(NodeId(1)))

    assert (found, peers.connected_to(NodeId(1))) == ([False, True, False], True)


@pytest.mark.parametrize(
    ("cluster_id", "told"), [(cluster_id_of(MEMBERS), "n2:2379"), ("other", "")]
)
def test_only_members_are_told_the_etcd_address(
    monkeypatch: pytest.MonkeyPatch, cluster_id: str, told: str
) -> None:
    raft = SimpleNamespace(membership=MEMBERS, committed_membership=MEMBERS)
    config = SimpleNamespace(etcd_address="n2:2379")
    node = SimpleNamespace(replica=SimpleNamespace(raft=raft), version_max=9, config=config)
    callee = handshake.Callee(NodeId(2), "2" * 32, cluster_id_of(MEMBERS), MEMBERS, MEMBERS)
    store = SimpleNamespace(**callee._asdict(), callee=lambda *_: callee)
    listener, peers = port_of(node, store)
    for method in ("inbound_accepted", "complain"):
        monkeypatch.setattr(peers, method, lambda *_: None)
    hello = handshake.PeerHello(
        1, NodeId(1), "1" * 32, NodeId(2), cluster_id, MEMBERS.encode(), 60_000, 9, MEMBERS.encode()
    )  # fmt: skip
    caller = Caller()

    listener.received(cast(Connection, caller), handshake.encode(hello))

    assert [handshake.decode(answer).etcd_address for answer in caller.sent] == [told]


async def test_new_member_may_connect_while_a_node_stops() -> None:
    """It is called back, by one link more than there were when the node began to end them. That one ends with the loop."""
    peers = Peers(cast(Any, None), cast(Any, None), jitter=lambda: 0.5)
    ended: list[int] = []

    class Ending:
        def __init__(self, peer: int) -> None:
            self.peer = peer

        async def stop(self) -> None:
            ended.append(self.peer)
            peers._links.setdefault(NodeId(4), cast(Any, None))

    peers._links = {NodeId(i): cast(Any, Ending(i)) for i in (1, 3)}

    await peers.stop()

    assert ended == [1, 3]


def test_tls_peer_on_a_plain_port_is_reported() -> None:
    """Its handshake is no frame of 369,295,618 bytes, which is what its first four bytes say."""
    size = int.from_bytes(ssl_hello()[:4], "big")

    assert why_too_large(FrameTooLarge(size=size, size_max=65_536)).startswith(
        "the other side uses TLS"
    )
    assert why_too_large(FrameTooLarge(size=65_537, size_max=65_536)) == (
        "frame of 65537 bytes exceeds 65536"
    )


def ssl_hello() -> bytes:
    """Return what a caller with TLS says first."""
    sent = ssl.MemoryBIO()
    caller = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), sent, server_hostname="n1")
    with pytest.raises(ssl.SSLWantReadError):
        caller.do_handshake()
    return sent.read()


async def test_a_member_with_an_emptied_disk_makes_no_cluster_of_its_own(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A member whose disk was wiped refuses `bootstrap`.

    Clients still know its address, so a second cluster there would grant the same locks as the first.
    """
    now_s = [0.0]
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: now_s[0])
    emptied = "f" * 32
    store = SimpleNamespace(
        cluster_id=None, incarnation=emptied, node_id=2, callee=lambda *_: handshake.Callee(NodeId(2), emptied, None)
    )  # fmt: skip
    taken: list[str] = []

    def take(message: handshake.BootstrapSet) -> str:
        taken.append(message.cluster_id)
        return ""

    node = SimpleNamespace(
        replica=None,
        version_max=1,
        log_throttle=SimpleNamespace(warn=lambda *_, **__: None),
        meter=SimpleNamespace(peers_refused=Counter()),
        bootstrap=take,
        config=SimpleNamespace(peers=""),
    )
    listener, _ = port_of(node, store)
    hello = handshake.PeerHello(
        1, NodeId(1), "1" * 32, NodeId(2), cluster_id_of(MEMBERS), MEMBERS.encode(), 60_000, 1, MEMBERS.encode()
    )  # fmt: skip
    alone = membership([Member(NodeId(2), emptied, "n2:7411", "n2:7401")])
    command = handshake.BootstrapSet(cluster_id_of(alone), alone.encode(), 60_000)

    def bootstrap() -> Any:
        caller = Caller()
        listener.received(cast(Connection, caller), handshake.encode(command))
        return handshake.decode(caller.sent[0])

    listener.received(cast(Connection, Caller()), handshake.encode(hello))
    refused = bootstrap()
    now_s[0] = CLAIMED_S  # and nobody of the old cluster called again
    accepted = bootstrap()

    assert (refused.accepted, "`raftlock members remove 2`" in refused.why) == (False, True)
    assert (accepted.accepted, taken) == (True, [command.cluster_id])


def test_dialing_alternates_between_both_known_addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who was down, or is new, knows old addresses; a caller may know old ones, too. So they take turns."""
    raft = SimpleNamespace(membership=MEMBERS, committed_membership=MEMBERS)
    log_throttle = SimpleNamespace(warn=lambda *_, **__: None)
    node = SimpleNamespace(replica=SimpleNamespace(raft=raft), log_throttle=log_throttle)
    peers = Peers(cast(Any, node), cast(Any, SimpleNamespace(node_id=2)), jitter=lambda: 0.5)
    monkeypatch.setattr(peers, "_update_links", lambda: None)
    peers._members = {m.node_id: m for m in MEMBERS.members}
    theirs = MEMBERS.with_member(Member(NodeId(1), "1" * 32, "n9:7411", "n9:7401"))
    hello = handshake.PeerHello(
        1, NodeId(1), "1" * 32, NodeId(2), cluster_id_of(MEMBERS), MEMBERS.encode(), 60_000, 1, theirs.encode()
    )  # fmt: skip
    peers._learn_address(hello)
    called = []

    for _ in range(3):
        called.append(peers._address(NodeId(1)))
        peers._dial_failed(NodeId(1), OSError("nobody there"))

    assert called == ["n1:7411", "n9:7411", "n1:7411"]


async def test_peer_disconnect_during_shutdown_raises_no_error() -> None:
    """Where nodes are stopped together, one that this node knew by its call alone takes its link with it."""
    known = MEMBERS.get(NodeId(1))
    assert known is not None
    theirs = Caller()
    theirs.tag = 4
    node = SimpleNamespace(peer_lost=lambda peer: None)
    peers = Peers(cast(Any, node), cast(Any, SimpleNamespace(node_id=2)), jitter=lambda: 0.5)
    stopped = []

    class Link:
        """One that is stopped while the caller hangs up."""

        def end(self) -> None:
            """See Link."""

        async def stop(self) -> None:
            """See Link."""
            stopped.append(self)
            peers.inbound_lost(cast(Connection, theirs))

    peers._followed = (MEMBERS, MEMBERS)
    peers._introduced = {NodeId(4): known._replace(node_id=NodeId(4))}
    peers._members = {m.node_id: m for m in MEMBERS.members if m.node_id != 2} | peers._introduced
    peers._links = {peer: cast(Any, Link()) for peer in peers._members}
    peers._in, peers._incarnations = {NodeId(4): cast(Connection, theirs)}, {NodeId(4): "4" * 32}

    await peers.stop()

    assert len(stopped) == 3
