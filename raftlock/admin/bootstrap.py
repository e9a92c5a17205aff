"""Forms a cluster from formatted, empty nodes, on an operator's command.

It asks each node for its identity, derives the first membership and the cluster id from the answers,
and sends both to every node. Repeating it with the same nodes completes an interrupted run. A different list
is refused if any listed node already belongs to a cluster.
"""

import ssl
import time
from collections.abc import Mapping

from raftlock.replica import handshake
from raftlock.server.bootstrap.rule import (
    AUDIT_FULL_OF_NEW_CLUSTERS,
    OWN_CLIENT_ADDRESS,
    first_membership,
    shared_client_address,
)
from raftlock.server.config.addresses import split_advertised
from raftlock.transport.blocking import connect, receive
from raftlock.transport.frames import frame
from raftlock.transport.tls import why_of
from raftlock_wire.errors import BadFrame
from raftlock_wire.limits import AUDIT_FULL_CHOICES, LOGGED_RENEWAL_TTL_MS_DEFAULT
from raftlock_wire.membership import cluster_id_of

ANSWER_TIMEOUT_S = 5.0
RETRY_S = 0.05
PEER_PORT = "the peer port of a node, 7411 by default"


class BootstrapError(Exception):
    """A node was unreachable or refused the request."""


def bootstrap(
    nodes: Mapping[int, str],
    *,
    wait_s: float = 10.0,
    logged_renewal_ttl_ms: int = LOGGED_RENEWAL_TTL_MS_DEFAULT,
    audit_full: str | None = None,
    tls: ssl.SSLContext | None = None,
) -> str:
    """Form a cluster from `nodes` (node id to peer address) and return its id.

    Wait up to `wait_s` seconds for nodes that are not up yet. `tls` must hold a certificate signed
    by the nodes' `tls_ca`. Without `audit_full`, an existing cluster keeps its policy.
    """
    deadline = time.monotonic() + wait_s
    identities = [
        _identify_as(node_id, address, deadline, tls) for node_id, address in sorted(nodes.items())
    ]
    first = first_membership(identities, nodes)
    cluster_id = cluster_id_of(first)
    for t in identities:
        if t.cluster_id not in ("", cluster_id):
            raise BootstrapError(
                f"node {t.node_id} already belongs to cluster {t.cluster_id}, which was bootstrapped with other nodes: "
                f"list the nodes of that cluster, or replace the node with an empty one"
            )
    if not any(t.cluster_id for t in identities) and (shared := shared_client_address(identities)):
        raise BootstrapError(f"{shared}: {OWN_CLIENT_ADDRESS}")
    command = handshake.BootstrapSet(
        cluster_id, first.encode(), logged_renewal_ttl_ms, audit_full or AUDIT_FULL_OF_NEW_CLUSTERS
    )
    if not all(t.cluster_id for t in identities):
        known = [_version_max(nodes[t.node_id], deadline, tls) for t in identities]
        command = command._replace(first_version=min(known))
    member = next((t for t in identities if t.cluster_id), None)
    if member is not None and audit_full is None:
        command = _with_existing_policy(nodes[member.node_id], command, deadline, tls)
    # Members first: if they refuse, no empty node has been given a choice that differs from theirs.
    for t in sorted(identities, key=lambda t: not t.cluster_id):
        if why := _refusal(nodes[t.node_id], command, deadline, tls):
            raise BootstrapError(f"node {t.node_id} at {nodes[t.node_id]} refused: {why}")
    return cluster_id


def _version_max(address: str, deadline: float, tls: ssl.SSLContext | None) -> int:
    """Return the newest state machine version that a node's build supports."""
    answer = _ask(address, handshake.VersionAsk(), deadline, tls)
    if not isinstance(answer, handshake.VersionTell):
        raise BootstrapError(f"{address} is not {PEER_PORT}")
    return answer.state_machine_version_max


def _with_existing_policy(
    address: str, command: handshake.BootstrapSet, deadline: float, tls: ssl.SSLContext | None
) -> handshake.BootstrapSet:
    """Return the command with the `audit_full` policy of the member at `address`.

    A member accepts only its own policy, so each is tried in turn.
    """
    commands = (command._replace(audit_full=choice) for choice in AUDIT_FULL_CHOICES)
    return next((one for one in commands if not _refusal(address, one, deadline, tls)), command)


def _refusal(
    address: str, command: handshake.BootstrapSet, deadline: float, tls: ssl.SSLContext | None
) -> str:
    """Send the command to a node. Return why it refused, or ""."""
    done = _ask(address, command, deadline, tls)
    if not isinstance(done, handshake.BootstrapDone):
        return "its reply was not a bootstrap response"
    return "" if done.accepted else done.why


def ask_node(
    address: str, *, wait_s: float = 10.0, tls: ssl.SSLContext | None = None
) -> handshake.BootstrapTell:
    """Return the identity of the node at a peer address.

    Raise ValueError if the address is invalid, and BootstrapError if no node answers.
    """
    try:
        split_advertised(address)
    except ValueError as error:
        raise ValueError(f"{address!r} {error}") from error
    return _identify(address, time.monotonic() + wait_s, tls)


def _identify(address: str, deadline: float, tls: ssl.SSLContext | None) -> handshake.BootstrapTell:
    answer = _ask(address, None, deadline, tls)
    if not isinstance(answer, handshake.BootstrapTell):
        raise BootstrapError(f"{address} is not {PEER_PORT}")
    return answer


def _identify_as(
    node_id: int, address: str, deadline: float, tls: ssl.SSLContext | None
) -> handshake.BootstrapTell:
    answer = _identify(address, deadline, tls)
    if answer.node_id != node_id:
        raise BootstrapError(f"the node at {address} has ID {answer.node_id}, not {node_id}")
    return answer


def _ask(
    address: str, message: handshake.FirstFrame, deadline: float, tls: ssl.SSLContext | None
) -> handshake.FirstFrame:
    while True:
        try:
            with connect(address, timeout_s=ANSWER_TIMEOUT_S, tls=tls) as sock:
                sock.sendall(frame(handshake.encode(message)))
                size = int.from_bytes(receive(sock, 4), "big")
                return handshake.decode(receive(sock, min(size, 1 << 20)))
        except OSError as error:
            if time.monotonic() >= deadline or isinstance(error, ssl.SSLCertVerificationError):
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
