"""Judges a cluster and its nodes by what they report. `raftlock status` and the web page both show these verdicts."""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from raftlock.client.values import NodeStatus
from raftlock_wire.answers import MemberInfo
from raftlock_wire.limits import PROMOTE_BEHIND_MAX
from raftlock_wire.messages import ACCESS_HIDDEN
from raftlock_wire.shards import WHY_UNCONFIRMED

type Tone = Literal["good", "plain", "warn", "bad"]

WARN_SHARE = 0.8
"""Of the limit on the lock table or the key space."""
SILENT_ELECTIONS = 2
"""A member is down if the leader has not heard from it for this many election timeouts."""
ROLLED_BACK = "has lost data"
NO_LEADER = (
    "the cluster has no leader: a majority of the nodes must be up and able to reach each other"
)
NOT_JOINED = "it has not joined the set yet: it does so once it has a leader that can reach the other shards' peer ports"
_FREE_TABLE = "Look for leaked locks with `raftlock list`, and release them with `raftlock force-release --owner`"
_NO_ROOM = {
    "disk": "the leader's disk is full",
    "audit": "the leader's disk is full of audit segments that have not been shipped to the object store",
}
_STALE_FILES = {
    "access": "its access file: the previous keys and rules are still in force",
    "tls": "its TLS files: the previous certificates are still in use",
}
_NO_FINGERPRINT = {
    "": "none (or version 0.2.0)",
    ACCESS_HIDDEN: "one that does not give you the permission `members`",
}


class Finding(NamedTuple):
    """A statement, and how serious it is. Commands in the text are between backticks."""

    tone: Tone
    text: str


class Verdict(NamedTuple):
    """The state of one cluster or shard."""

    leader: int | None
    problem: str
    """Why it cannot grant locks, or empty text."""
    warnings: list[Finding]
    """What an operator should act on before it stops the cluster."""


def judge(
    statuses: Sequence[NodeStatus], *, voters_up: int | None = None, leader_full: str = ""
) -> Verdict:
    """Judge a cluster by some of its nodes. The keywords add what a leader has said whose status is not among them."""
    of_nodes = [warning for status in statuses for warning in _node_warnings(status)]
    healthy = (status for status in statuses if status.healthy and status.leader)
    # The leader or, if it was not asked, the follower that has applied most.
    best = max(healthy, key=lambda s: (s.term, s.role == "leader", s.applied_index), default=None)
    if best is None:
        return Verdict(None, NO_LEADER, of_nodes)
    problem = _why_nothing_is_granted(best, best.full if best.role == "leader" else leader_full)
    of_cluster = _cluster_warnings(best, best.voters_up if voters_up is None else voters_up)
    return Verdict(best.leader, problem, [*of_cluster, *of_nodes])


def _why_nothing_is_granted(best: NodeStatus, leader_full: str) -> str:
    if best.shard_count > 1 and not best.set_id:
        return NOT_JOINED
    if best.unconfirmed:
        return f"no locks can be granted: {WHY_UNCONFIRMED}"
    if best.refuses_ms:
        return (
            f"no locks can be granted for another {best.refuses_ms / 1_000:.0f} s: the cluster was recovered and is "
            "waiting for the old leases to expire (see `raftlock shorten-wait`)"
        )
    if 0 < best.table_size_max <= best.table_size:
        return f"no locks can be granted: the lock table is full. {_FREE_TABLE}"
    if leader_full:
        why = _NO_ROOM.get(leader_full, f"out of space ({leader_full})")
        return f"no locks can be granted: {why}"
    return ""


def _cluster_warnings(best: NodeStatus, voters_up: int) -> Iterator[Finding]:
    if voters_up == best.voters // 2 + 1:
        text = (
            f"{voters_up} of {best.voters} voters are up: one more failure would stop the cluster"
        )
        # Nobody expects a single node to survive a failure.
        yield Finding("warn" if best.voters > 1 else "plain", text)
    if WARN_SHARE * best.table_size_max <= best.table_size < best.table_size_max:
        share = best.table_size / best.table_size_max
        yield Finding("warn", f"the lock table is at {share:.0%} of its limit. {_FREE_TABLE}")
    if 0 < WARN_SHARE * best.key_space_size_max <= best.key_space_size:
        yield Finding(
            "warn",
            f"etcd's key space is at {best.key_space_size / best.key_space_size_max:.0%} of its limit, from which its largest "
            "users can add nothing. Delete keys, or raise the setting key_space_size_max",
        )


def _node_warnings(status: NodeStatus) -> Iterator[Finding]:
    for node in rolled_back([status]):
        yield Finding(
            "warn",
            f"node {node} has lost log entries that it had acknowledged (was it started from an old copy of its data directory?): "
            f"run `raftlock members remove {node}`, then add it again with an empty directory",
        )
    if status.full and status.role != "leader":
        text = f"node {status.id} is out of space ({status.full}): as the leader, it would refuse new locks"
        yield Finding("warn", text)
    for files, what in _STALE_FILES.items():
        if files in status.reload_failed.split(","):
            yield Finding("warn", f"node {status.id} could not reload {what} (its log says why)")


class AccessCopy(NamedTuple):
    """The access file that a node or a gateway has loaded."""

    name: str
    is_gateway: bool
    fingerprint: str
    """Empty for a node without an access file, or of 0.2.0."""
    reload_failed: bool


def access_copies(statuses: Sequence[NodeStatus]) -> list[AccessCopy]:
    """Return what the nodes and their gateways have loaded. A separate gateway is linked to every shard."""
    copies = []
    for one in statuses:
        node = f"node {one.id}" + (f" of shard {one.shard}" if one.shard_count > 1 else "")
        copies.append(AccessCopy(node, False, one.access, "access" in one.reload_failed.split(",")))
        copies += [
            AccessCopy(
                f"gateway {name}" if name else f"the gateway of {node}", True, fingerprint, failed
            )
            for name, fingerprint, failed in one.gateways
        ]
    shown = {copy.name for copy in copies if copy.fingerprint != ACCESS_HIDDEN}
    known = (copy for copy in copies if copy.fingerprint != ACCESS_HIDDEN or copy.name not in shown)
    return list(dict.fromkeys(known))


def judge_access(statuses: Sequence[NodeStatus]) -> list[Finding]:
    """Name the gateways that could not reload their access file, and whoever has another than most."""
    copies = access_copies(statuses)
    texts = [
        f"{copy.name} could not reload {_STALE_FILES['access']} (its log says why)"
        for copy in copies
        if copy.is_gateway and copy.reload_failed
    ]
    names: dict[str, list[str]] = {}
    for copy in copies:
        names.setdefault(copy.fingerprint, []).append(copy.name)
    if len(names) > 1:
        *others, usual = sorted(
            names, key=lambda one: (one not in _NO_FINGERPRINT, len(names[one]))
        )
        groups = [f"{_NO_FINGERPRINT.get(one, one)} on {', '.join(names[one])}" for one in others]
        rest = f"{_NO_FINGERPRINT.get(usual, usual)} on the rest"
        texts.append(f"the access files differ: {'; '.join([*groups, rest])}")
    return [Finding("warn", text) for text in texts]


def rolled_back(statuses: Sequence[NodeStatus]) -> list[int]:
    """Return the nodes that have lost data, according to their leader."""
    return [int(node) for one in statuses for node in one.rolled_back.split(",") if node]


def judge_node(status: NodeStatus, lost: Sequence[int]) -> Finding:
    """Judge a node by its own status. `lost` is the result of `rolled_back`."""
    if status.draining:
        return Finding("warn", "draining")
    if status.id in lost:
        return Finding("bad", ROLLED_BACK)
    if status.role == "removed":
        return Finding("warn", "removed from the cluster")
    if not status.healthy:
        return Finding("bad", "no leader")
    if status.full:
        refuses = ", refusing new locks" if status.role == "leader" else ""
        return Finding("warn", f"out of space ({status.full}){refuses}")
    if status.unconfirmed:
        return Finding("warn", "unconfirmed")
    if status.refuses_ms:
        left_s = status.refuses_ms / 1_000
        return Finding("warn", f"no new locks for another {left_s:.0f} s (restore)")
    # A restarted node follows at once, but could not lead until it has applied its log.
    if (behind := status.commit_index - status.applied_index) > PROMOTE_BEHIND_MAX:
        return Finding("warn", f"catching up: {behind:,} entries to apply")
    return Finding("good", "ok")


def judge_member(member: MemberInfo, lost: Sequence[int], election_ms: int) -> Finding:
    """Judge a node that was not asked, by its row in the leader's list of members."""
    if member.node_id in lost:
        return Finding("bad", ROLLED_BACK)
    if member.heard_ms is None or member.heard_ms > SILENT_ELECTIONS * election_ms:
        return Finding("bad", "not responding")
    if member.behind > PROMOTE_BEHIND_MAX:
        return Finding("warn", "catching up")
    return Finding("good", "healthy")
