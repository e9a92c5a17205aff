"""Decides what an empty node does with the answers of the nodes in its `peers` (decision 22).

An empty disk looks the same whether it is new or replaces a lost one, and a silent node may hold a cluster. So forming
one takes an operator's `new-cluster` file, and every listed node. Each first pledges itself on disk to the one cluster
ID that their incarnations give. Only then does the node with the lowest ID create the cluster, and the others join when
it connects.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from raftlock.replica.handshake import BootstrapSet, BootstrapTell, PledgeTell
from raftlock.server.config.addresses import format_nodes
from raftlock_wire.limits import LOGGED_RENEWAL_TTL_MS_DEFAULT
from raftlock_wire.membership import Member, Membership, cluster_id_of, membership

AUDIT_FULL_OF_NEW_CLUSTERS = "refuse_acquires"
"""Unless the operator chooses otherwise, audit segments are never deleted before the store has them."""


class Report(NamedTuple):
    """What a listed node says about itself."""

    identity: BootstrapTell
    empty: PledgeTell | None
    """None if the node belongs to a cluster."""


class Wait(NamedTuple):
    """Nothing can be done now: a short label, what the node waits for, and what an operator can do."""

    why: str
    detail: str
    remedy: str


class Pledge(NamedTuple):
    """Record on disk that this node helps to form no cluster but this one."""

    cluster_id: str


def first_membership(identities: Iterable[BootstrapTell], nodes: Mapping[int, str]) -> Membership:
    """Return the membership that these nodes start with, given their peer addresses."""
    return membership(
        Member(t.node_id, t.incarnation, nodes[t.node_id], t.client_address) for t in identities
    )


def shared_client_address(identities: Iterable[BootstrapTell]) -> str:
    """Return which two nodes advertise the same client address, such as the default, or ""."""
    first: dict[str, int] = {}
    for t in identities:
        if (other := first.setdefault(t.client_address, t.node_id)) != t.node_id:
            return f"nodes {other} and {t.node_id} both advertise the client address {t.client_address}"
    return ""


OWN_CLIENT_ADDRESS = "give each its own client_address (use listen_host to choose where it listens)"


IF_DATA_IS_LOST = (
    "If a cluster here has lost its data, its locks may still be in use: stop the nodes and run "
    "`raftlock recover` on a backup or a surviving data directory. With neither, stop all its clients "
    "or wait for the longest TTL before you bootstrap"
)
WITHOUT_PEERS = Wait(
    "no_cluster",
    "this node's data directory is empty",
    "to join a cluster, run `raftlock members add`. For a new one, run `raftlock bootstrap`. "
    + IF_DATA_IS_LOST,
)


def decide(
    node_id: int,
    peers: Mapping[int, str],
    pledge: str,
    answers: Mapping[int, Report | str],
    *,
    has_new_cluster_file: bool,
) -> Wait | Pledge | BootstrapSet:
    """Return an empty node's next step. `answers` has each listed node's report, or why there is none."""
    if node_id not in peers:
        return Wait(
            "not_listed",
            f"node {node_id} is not in peers, so it takes no part in forming a cluster",
            "add it to the running cluster with `raftlock members add`",
        )
    reports = {i: answer for i, answer in answers.items() if isinstance(answer, Report)}
    for i, (identity, _) in reports.items():
        if identity.cluster_id:
            if not pledge:
                return Pledge(identity.cluster_id)
            return Wait(
                "cluster_exists",
                f"node {i} belongs to cluster {identity.cluster_id}, and this node's data directory is empty",
                f"run `raftlock members remove {node_id}` if node {node_id} lost its data, and then "
                f"`raftlock members add {peers[node_id]} --promote`. "
                "If a majority of the nodes has lost its data, use `raftlock recover` first",
            )
    if obstacle := _obstacle(peers, answers, reports):
        return obstacle

    first = first_membership((report.identity for report in reports.values()), peers)
    cluster_id = cluster_id_of(first)
    empty = {i: report.empty for i, report in reports.items() if report.empty is not None}
    # This node's own answer may be older than its pledge.
    pledges = {i: told.pledge for i, told in empty.items()} | {node_id: pledge}
    command = f"`raftlock bootstrap --nodes {format_nodes(peers)}`"
    for i, other in pledges.items():
        if other not in ("", cluster_id):
            return Wait(
                "earlier_cluster",
                f"node {i} knows of cluster {other}, which may still be running or have lock holders",
                f"if that cluster is running, use `raftlock members add`. {IF_DATA_IS_LOST} with {command}",
            )
    # A pledge names these very disks, so it passes the file's permission on to them, and to no later ones.
    if not has_new_cluster_file and not any(pledges.values()):
        return Wait(
            "not_bootstrapped",
            "all nodes are empty: either they are new, or they have lost their data",
            f"for a new cluster, run {command}, or create the file `new-cluster` in one node's "
            f"data directory. {IF_DATA_IS_LOST}",
        )
    if not pledge:
        return Pledge(cluster_id)
    if late := [i for i, other in pledges.items() if not other]:
        return Wait("forming", f"node {late[0]} has not agreed yet", f"see node {late[0]}'s log")
    if node_id != (founder := min(peers)):
        return Wait("forming", f"node {founder} creates the cluster", f"see node {founder}'s log")
    return BootstrapSet(
        cluster_id,
        first.encode(),
        LOGGED_RENEWAL_TTL_MS_DEFAULT,
        AUDIT_FULL_OF_NEW_CLUSTERS,
        min(told.state_machine_version_max for told in empty.values()),
    )


def _obstacle(
    peers: Mapping[int, str], answers: Mapping[int, Report | str], reports: Mapping[int, Report]
) -> Wait | None:
    """Return why the listed nodes are not all present and configured alike."""
    for i, (identity, empty) in reports.items():
        if identity.node_id != i:
            detail = f"the node at {peers[i]} has ID {identity.node_id}, not {i}"
            return Wait("misconfigured", detail, "correct peers or node_id, and restart")
        if empty is not None and empty.peers != format_nodes(peers):
            detail = f"node {i} has other peers: {empty.peers or 'none'}"
            return Wait("misconfigured", detail, "give every node the same peers, and restart")
    if silent := [i for i in peers if i not in reports]:
        return Wait(
            "unreached",
            "; ".join(f"node {i} at {peers[i]}: {answers[i]}" for i in silent),
            "start every node in peers. All must answer, because one that is silent may hold an existing cluster",
        )
    if shared := shared_client_address(report.identity for report in reports.values()):
        return Wait("misconfigured", shared, OWN_CLIENT_ADDRESS)
    return None
