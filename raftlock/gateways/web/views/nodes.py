"""The members and their health, and what an operator should act on."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Literal, NamedTuple

from raftlock.gateways.web.visit import Visit
from raftlock.gateways.web.wording import duration
from raftlock_wire.answers import MemberInfo
from raftlock_wire.limits import PROMOTE_BEHIND_MAX
from raftlock_wire.shards import WHY_UNCONFIRMED

type Tone = Literal["good", "warn", "bad", "plain"]

TABLE_WARN_SHARE = 0.8
SILENT_ELECTIONS = 2
"""A member is down if the leader has not heard from it for this many election timeouts."""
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
    notices: list[tuple[Tone, str]]
    status: Mapping[str, Any]
    """The answer of the shard's node to NODE_STATUS. Empty if none can be reached."""


def health(visit: Visit, peers: Sequence[tuple[int, str, bool]] = ()) -> Health:
    """Judge the cluster by its leader's view, or by its node's connections to these `peers` if that is cut off."""
    status = visit.status
    if not status:
        return Health("Unreachable", "bad", [], [], status)
    notices = list(_notices(status, "This node" if visit.is_own else f"Node {status['id']}"))
    if visit.cluster is None:
        nodes = [Node(status["id"], status["address"], _role(status["role"]), "Cut off", "bad")]
        nodes = sorted(nodes + [_as_reached(*peer) for peer in peers])
        return Health("Cut off" if visit.is_own else "No leader", "bad", nodes, notices, status)
    nodes = [_as_led(member, status) for member in visit.cluster.members]
    if status["role"] != "leader" and visit.cluster.activity and visit.cluster.activity[-1].full:
        text = f"The leader is out of space ({visit.cluster.activity[-1].full}), and refuses new locks."
        notices.append(("bad", text))
    voters = [node for node in nodes if node.role != "Learner"]
    up = sum(node.tone != "bad" for node in voters)
    if up < len(voters) and up <= len(voters) // 2 + 1:
        text = f"{up} of {len(voters)} voters are up. One more failure would stop the cluster."
        notices.append(("warn", text))
    if any(tone == "bad" for tone, _ in notices):
        return Health("Not granting locks", "bad", nodes, notices, status)
    if notices or any(node.tone != "good" for node in nodes):
        return Health("Needs attention", "warn", nodes, notices, status)
    return Health("Healthy", "good", nodes, notices, status)


def _as_led(member: MemberInfo, status: Mapping[str, Any]) -> Node:
    if member.node_id == status["leader"]:
        return Node(member.node_id, member.client_address, "Leader", "Healthy", "good")
    silent_ms = SILENT_ELECTIONS * status.get("election_min_ms", ELECTION_MS_ASSUMED)
    verdict: tuple[str, Tone] = ("Healthy", "good")
    if str(member.node_id) in status.get("rolled_back", "").split(","):
        verdict = ("Has lost data", "bad")
    elif member.heard_ms is None or member.heard_ms > silent_ms:
        verdict = ("Not responding", "bad")
    elif member.behind > PROMOTE_BEHIND_MAX:
        verdict = ("Catching up", "warn")
    role = "Follower" if member.voter else "Learner"
    return Node(
        member.node_id, member.client_address, role, *verdict, member.behind, member.heard_ms
    )


def _as_reached(node_id: int, address: str, is_reached: bool) -> Node:
    if is_reached:
        return Node(node_id, address, "Unknown", "Connected, health unknown", "plain")
    return Node(node_id, address, "Unknown", "Not connected", "bad")


def _role(name: str) -> str:
    return name.replace("_", "-").capitalize()


def _notices(status: Mapping[str, Any], node: str) -> Iterator[tuple[Tone, str]]:
    if status.get("set_id") == "":
        yield "bad", "This shard has not joined its set. Its leader's log says what it waits for."
    if status.get("unconfirmed"):
        yield "bad", f"No locks are granted: {WHY_UNCONFIRMED}."
    if wait_ms := status.get("refuses_ms"):
        yield "bad", f"The cluster was recovered, and grants no locks for {duration(wait_ms)} more."
    share = status["table_size"] / status["table_size_max"] if status["table_size_max"] else 0
    if share >= TABLE_WARN_SHARE:
        text = f"The lock table is at {share:.0%} of its limit. Look for leaked locks."
        yield "bad" if share >= 1 else "warn", text
    share = (
        status["key_space_size"] / status["key_space_size_max"] if "key_space_size" in status else 0
    )
    if share >= TABLE_WARN_SHARE:
        yield "warn", f"etcd's key space is at {share:.0%} of its limit. Look for leaked keys."
    if full := status.get("full"):
        text = f"{node} is out of space ({full}). As the leader, it refuses new locks."
        yield "bad" if status["role"] == "leader" else "warn", text
    for files in filter(None, status.get("reload_failed", "").split(",")):
        yield "warn", f"{node} could not reload its {files} files, and still uses the old ones."
