"""The members and their health, and what an operator should act on."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from msgspec import convert

from raftlock.client.health import Finding, Tone, judge, judge_access, judge_member, rolled_back
from raftlock.client.values import NodeStatus
from raftlock.gateways.web.visit import Visit
from raftlock_wire.answers import MemberInfo

ELECTION_MS_ASSUMED = 1_000
"""For a node that does not state its timeout."""


class Node(NamedTuple):
    """One row of the table of nodes."""

    id: int
    address: str
    role: str
    health: str
    tone: Tone
    behind: int | None = None
    heard_ms: int | None = None


class Health(NamedTuple):
    """The top of the overview."""

    verdict: str
    tone: Tone
    nodes: list[Node]
    notices: list[Finding]
    status: Mapping[str, Any]
    """The answer of the shard's node to NODE_STATUS. Empty if none can be reached."""


def health(visit: Visit, peers: Sequence[tuple[int, str, bool]] = ()) -> Health:
    """Judge the cluster by its leader's view, or by its node's connections to these `peers` if that is cut off."""
    status, cluster = visit.status, visit.cluster
    if visit.is_overloaded:
        return Health("Overloaded", "warn", [], [], status)
    if not status:
        return Health("Unreachable", "bad", [], [], status)
    asked = convert(status, NodeStatus)
    if not visit.is_loaded:
        # These come from its table, which is replaying the past.
        asked = replace(asked, shard_count=1, refuses_ms=0, table_size=0, key_space_size=0)
    if cluster is None:
        nodes = [Node(asked.id, asked.address, _role(asked.role), "Cut off", "bad")]
        nodes = sorted(nodes + [_as_reached(*peer) for peer in peers])
        notices = judge([replace(asked, healthy=False)]).warnings
        return Health("Cut off" if visit.is_own else "No leader", "bad", nodes, notices, status)
    election_ms = status.get("election_min_ms", ELECTION_MS_ASSUMED)
    nodes = [_as_led(member, asked, election_ms) for member in cluster.members]
    verdict = judge(
        [asked],
        voters_up=sum(node.role != "Learner" and node.tone != "bad" for node in nodes),
        leader_full=cluster.activity[-1].full if cluster.activity else "",
    )
    verdict.warnings.extend(judge_access([asked]))
    if verdict.problem:
        notices = [Finding("bad", verdict.problem), *verdict.warnings]
        return Health("Not granting locks", "bad", nodes, notices, status)
    tones = {node.tone for node in nodes} | {warning.tone for warning in verdict.warnings}
    if tones & {"warn", "bad"}:
        return Health("Needs attention", "warn", nodes, verdict.warnings, status)
    return Health("Healthy", "good", nodes, verdict.warnings, status)


def _as_led(member: MemberInfo, asked: NodeStatus, election_ms: int) -> Node:
    node_id, address = member.node_id, member.client_address
    if node_id == asked.leader:
        return Node(node_id, address, "Leader", "Healthy", "good")
    tone, text = judge_member(member, rolled_back([asked]), election_ms)
    role = "Follower" if member.voter else "Learner"
    return Node(node_id, address, role, text.capitalize(), tone, member.behind, member.heard_ms)


def _as_reached(node_id: int, address: str, is_reached: bool) -> Node:
    if is_reached:
        return Node(node_id, address, "Unknown", "Connected, health unknown", "plain")
    return Node(node_id, address, "Unknown", "Not connected", "bad")


def _role(name: str) -> str:
    return name.replace("_", "-").capitalize()
