"""The command that makes a cluster: what it refuses before it has told any node."""

import socket
import threading
from contextlib import nullcontext
from typing import Any

import pytest

from raftlock.admin import bootstrap as module
from raftlock.admin.bootstrap import BootstrapError, ask_node, bootstrap
from raftlock.replica import handshake
from raftlock_wire.ids import NodeId
from raftlock_wire.membership import Member, cluster_id_of, membership


@pytest.mark.parametrize("known", [False, True], ids=["new", "repeated"])
def test_nodes_with_the_same_client_address_are_refused(
    monkeypatch: pytest.MonkeyPatch, known: bool
) -> None:
    """Each would tell clients that the leader is at 127.0.0.1. A cluster that was made so is left as it is."""
    sent: list[Any] = []
    cluster_id = cluster_id_of(membership(Member(NodeId(i), f"{i}" * 32, "", "") for i in (1, 2)))

    def ask(address: str, message: handshake.FirstFrame, *_: object) -> handshake.FirstFrame:
        if message is not None:
            sent.append(message)
            return handshake.BootstrapDone(True, "")
        node_id = NodeId(int(address[1]))
        return handshake.BootstrapTell(
            node_id, f"{node_id}" * 32, cluster_id if known else "", address, "127.0.0.1:7401"
        )

    monkeypatch.setattr(module, "_ask", ask)
    if known:
        assert bootstrap({1: "n1:7411", 2: "n2:7411"}) == cluster_id
    else:
        with pytest.raises(
            BootstrapError, match=r"nodes 1 and 2 both advertise .* 127\.0\.0\.1:7401"
        ):
            bootstrap({1: "n1:7411", 2: "n2:7411"})

    assert bool(sent) == known


@pytest.mark.parametrize(
    ("before", "asked", "after"),
    [
        ((None, None), None, ("refuse_acquires", "refuse_acquires")),
        ((None, None), "drop_oldest", ("drop_oldest", "drop_oldest")),
        (("drop_oldest", "drop_oldest"), None, ("drop_oldest", "drop_oldest")),
        ((None, "drop_oldest"), None, ("drop_oldest", "drop_oldest")),
        ((None, "refuse_acquires"), None, ("refuse_acquires", "refuse_acquires")),
        ((None, "drop_oldest"), "refuse_acquires", (None, "drop_oldest")),
    ],
)
def test_a_new_cluster_keeps_unshipped_records_and_an_existing_one_keeps_its_choice(
    monkeypatch: pytest.MonkeyPatch,
    before: tuple[str | None, ...],
    asked: str | None,
    after: tuple[str | None, ...],
) -> None:
    """A repeated or half-finished bootstrap follows the members; one that contradicts them changes no node."""
    chosen = dict(enumerate(before, 1))
    cluster_id = cluster_id_of(membership(Member(NodeId(i), f"{i}" * 32, "", "") for i in chosen))

    def ask(address: str, message: handshake.FirstFrame, *_: object) -> handshake.FirstFrame:
        node_id = NodeId(int(address[1]))
        command = handshake.decode(handshake.encode(message))
        if isinstance(command, handshake.BootstrapSet):
            chosen[node_id] = chosen[node_id] or command.audit_full
            accepted = chosen[node_id] == command.audit_full
            return handshake.BootstrapDone(accepted, "" if accepted else "audit_full differs")
        if isinstance(command, handshake.VersionAsk):
            return handshake.VersionTell(7)
        known = cluster_id if chosen[node_id] else ""
        return handshake.BootstrapTell(node_id, f"{node_id}" * 32, known, address, address)

    monkeypatch.setattr(module, "_ask", ask)
    with pytest.raises(BootstrapError, match="differs") if None in after else nullcontext():
        bootstrap({1: "n1:7411", 2: "n2:7411"}, audit_full=asked)

    assert tuple(chosen.values()) == after


@pytest.mark.parametrize("answer", [b"\x00\x00\x00\x02\x91\x01", b""])
def test_wrong_node_port_is_reported(answer: bytes) -> None:
    """Its client port answers in its own way, and that for HTTP hangs up: neither is the port that members use."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            connection = server.accept()[0]
            with connection:
                connection.recv(100)
                connection.sendall(answer)

        thread = threading.Thread(target=serve)
        thread.start()
        address = f"127.0.0.1:{server.getsockname()[1]}"
        with pytest.raises(BootstrapError, match=r"the peer port.*, 7411 by default"):
            ask_node(address, wait_s=0)
        thread.join()


def test_a_cluster_begins_at_the_newest_version_that_all_founders_know(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each node is told, so that whichever leads first knows it."""
    told = []

    def ask(address: str, message: handshake.FirstFrame, *_: object) -> handshake.FirstFrame:
        node_id = NodeId(int(address[1]))
        match handshake.decode(handshake.encode(message)):
            case handshake.VersionAsk():
                return handshake.VersionTell({1: 9, 2: 8, 3: 9}[node_id])
            case handshake.BootstrapSet(first_version=version):
                told.append(version)
                return handshake.BootstrapDone(True, "")
        return handshake.BootstrapTell(node_id, f"{node_id}" * 32, "", address, address)

    monkeypatch.setattr(module, "_ask", ask)
    bootstrap({i: f"n{i}:7411" for i in (1, 2, 3)})

    assert told == [8, 8, 8]
