"""The one command that makes a cluster of formatted, empty nodes (decision 13).

It asks each listed node who it is, makes the first membership and the cluster id of the answers, and tells each node.
Repeated with the same list it finishes what was half done; another list is refused while a listed node has a cluster.
"""

import ssl
import time
from collections.abc import Mapping

from raftlock.replica import handshake
from raftlock.server.config.addresses import split_advertised
from raftlock.transport.blocking import connect, receive
from raftlock.transport.frames import frame
from raftlock.transport.tls import why_of
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NodeId
from raftlock_wire.limits import AUDIT_FULL_CHOICES, LOGGED_RENEWAL_TTL_MS_DEFAULT
from raftlock_wire.membership import Member, cluster_id_of, membership

ANSWER_TIMEOUT_S = 5.0
RETRY_S = 0.05
PEER_PORT = "the peer port of a node, 7411 by default"
AUDIT_FULL_OF_NEW_CLUSTERS = "refuse_acquires"
"""Unless the operator chooses otherwise, audit segments are never deleted before the store has them."""


class BootstrapError(Exception):
    """A node could not be asked, or refused."""


def bootstrap(
    nodes: Mapping[int, str],
    *,
    wait_s: float = 10.0,
    logged_renewal_ttl_ms: int = LOGGED_RENEWAL_TTL_MS_DEFAULT,
    audit_full: str | None = None,
    tls: ssl.SSLContext | None = None,
) -> str:
    """Make the nodes (id to peer address) one cluster and return its id. Nodes that are not up are waited for.

    With `tls` they are asked as one of them, by a certificate that their `tls_ca` has signed. Without `audit_full`, a
    cluster that already exists keeps its own choice.
    """
    until = time.monotonic() + wait_s
    told = [_tell(node_id, address, until, tls) for node_id, address in sorted(nodes.items())]
    first = membership(
        Member(t.node_id, t.incarnation, nodes[t.node_id], t.client_address) for t in told
    )
    cluster_id = cluster_id_of(first)
    for t in told:
        if t.cluster_id not in ("", cluster_id):
            raise BootstrapError(
                f"node {t.node_id} already belongs to cluster {t.cluster_id}, which was bootstrapped with other nodes: "
                f"list the nodes of that cluster, or replace the node with an empty one"
            )
    if not any(t.cluster_id for t in told):
        _check_client_addresses(told)
    command = handshake.BootstrapSet(
        cluster_id, first.encode(), logged_renewal_ttl_ms, audit_full or AUDIT_FULL_OF_NEW_CLUSTERS
    )
    if not all(t.cluster_id for t in told):
        known = [_version_max(nodes[t.node_id], until, tls) for t in told]
        command = command._replace(first_version=min(known))
    member = next((t for t in told if t.cluster_id), None)
    if member is not None and audit_full is None:
        command = _as_chosen_before(nodes[member.node_id], command, until, tls)
    # Members first: if they refuse, no empty node has been given a choice that differs from theirs.
    for t in sorted(told, key=lambda t: not t.cluster_id):
        if why := _refusal(nodes[t.node_id], command, until, tls):
            raise BootstrapError(f"node {t.node_id} at {nodes[t.node_id]} refused: {why}")
    return cluster_id


def _version_max(address: str, until: float, tls: ssl.SSLContext | None) -> int:
    """Return the newest state machine version that a node's build knows."""
    try:
        told = _ask(address, handshake.VersionAsk(), until, tls)
    except BootstrapError as error:
        raise BootstrapError(
            f"the node at {address} did not report its version: it has stopped, or it runs an older release and must be upgraded first"
        ) from error
    if not isinstance(told, handshake.VersionTell):
        raise BootstrapError(f"{address} is not {PEER_PORT}")
    return told.state_machine_version_max


def _as_chosen_before(
    address: str, command: handshake.BootstrapSet, until: float, tls: ssl.SSLContext | None
) -> handshake.BootstrapSet:
    """Return the command with the `audit_full` of the member at `address`, which accepts its own choice and no other."""
    commands = (command._replace(audit_full=choice) for choice in AUDIT_FULL_CHOICES)
    return next((one for one in commands if not _refusal(address, one, until, tls)), command)


def _refusal(
    address: str, command: handshake.BootstrapSet, until: float, tls: ssl.SSLContext | None
) -> str:
    """Send the command to a node. Return why it refused, or empty text."""
    done = _ask(address, command, until, tls)
    if not isinstance(done, handshake.BootstrapDone):
        return "its reply was not a bootstrap response"
    return "" if done.accepted else done.why


def _check_client_addresses(told: list[handshake.BootstrapTell]) -> None:
    """Raise BootstrapError if two nodes send clients to one address, as they do where it was left at its default."""
    first: dict[str, NodeId] = {}
    for t in told:
        if t.client_address in first:
            raise BootstrapError(
                f"nodes {first[t.client_address]} and {t.node_id} both advertise the client address {t.client_address}: "
                "give each its own client_address (use listen_host to choose where it listens)"
            )
        first[t.client_address] = t.node_id


def ask_node(
    address: str, *, wait_s: float = 10.0, tls: ssl.SSLContext | None = None
) -> handshake.BootstrapTell:
    """Ask the node with this peer address who it is. Raise ValueError for an address that is none, BootstrapError."""
    try:
        split_advertised(address)
    except ValueError as error:
        raise ValueError(f"{address!r} {error}") from error
    return _told(address, time.monotonic() + wait_s, tls)


def _told(address: str, until: float, tls: ssl.SSLContext | None) -> handshake.BootstrapTell:
    told = _ask(address, None, until, tls)
    if not isinstance(told, handshake.BootstrapTell):
        raise BootstrapError(f"{address} is not {PEER_PORT}")
    return told


def _tell(
    node_id: int, address: str, until: float, tls: ssl.SSLContext | None
) -> handshake.BootstrapTell:
    told = _told(address, until, tls)
    if told.node_id != node_id:
        raise BootstrapError(f"the node at {address} has ID {told.node_id}, not {node_id}")
    return told


def _ask(
    address: str, message: handshake.FirstFrame, until: float, tls: ssl.SSLContext | None
) -> handshake.FirstFrame:
    while True:
        try:
            with connect(address, timeout_s=ANSWER_TIMEOUT_S, tls=tls) as sock:
                sock.sendall(frame(handshake.encode(message)))
                size = int.from_bytes(receive(sock, 4), "big")
                return handshake.decode(receive(sock, min(size, 1 << 20)))
        except OSError as error:
            if time.monotonic() >= until or isinstance(error, ssl.SSLCertVerificationError):
                closed = isinstance(error, ConnectionResetError | BrokenPipeError)
                hint = (
                    f" (is this {PEER_PORT}? does it require TLS, or a certificate signed by its tls_ca?)"
                    if closed
                    else ""
                )
                raise BootstrapError(f"no answer from {address}: {why_of(error)}{hint}") from error
            time.sleep(RETRY_S)
        except BadFrame as error:
            raise BootstrapError(f"{address} is not {PEER_PORT}") from error
