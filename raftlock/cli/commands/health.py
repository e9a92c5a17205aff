"""Derives cluster-wide problems and warnings from the nodes' statuses."""

from raftlock.client import NodeStatus

TABLE_WARN_SHARE = 0.8
_FREE_TABLE = "Look for leaked locks with `raftlock list`, and release them with `raftlock force-release --owner`"
_NO_ROOM = {
    "disk": "the leader's disk is full",
    "audit": "the leader's disk is full of audit segments that have not been shipped to the object store",
}
_STALE_FILES = {
    "access": "its access file: the previous keys and rules are still in force",
    "tls": "its TLS files: the previous certificates are still in use",
}


def why_nothing_is_granted(statuses: list[NodeStatus]) -> str:
    """Return why a cluster that has a leader refuses every acquire, or empty text."""
    best = _best_informed(statuses)
    if best is None:
        return ""
    if best.refuses_ms:
        return (
            f"no locks can be granted for another {best.refuses_ms / 1_000:.0f} s: the cluster was recovered and is "
            "waiting for the old leases to expire (see `raftlock shorten-wait`)"
        )
    if 0 < best.table_size_max <= best.table_size:
        return f"no locks can be granted: the lock table is full. {_FREE_TABLE}"
    if best.full and best.role == "leader":
        return f"no locks can be granted: {_NO_ROOM.get(best.full, f'out of space ({best.full})')}"
    return ""


def warnings(statuses: list[NodeStatus]) -> list[str]:
    """Return what an operator should act on before it stops the cluster."""
    found = []
    best = _best_informed(statuses)
    if best is not None and best.voters_up == best.voters // 2 + 1:
        found.append(
            f"{best.voters_up} of {best.voters} voters are up: one more failure would stop the cluster"
        )
    if best is not None and best.table_size_max:
        share = best.table_size / best.table_size_max
        if TABLE_WARN_SHARE <= share < 1:
            found.append(f"the lock table is at {share:.0%} of its limit. {_FREE_TABLE}")
    for status in statuses:
        found += [
            f"node {node} has lost log entries that it had acknowledged (was it started from an old copy of its data directory?): "
            f"run `raftlock members remove {node}`, then add it again with an empty directory"
            for node in filter(None, status.rolled_back.split(","))
        ]
        found += [
            f"node {status.id} could not reload {what} (its log says why)"
            for files, what in _STALE_FILES.items()
            if files in status.reload_failed.split(",")
        ]
    return found


def _best_informed(statuses: list[NodeStatus]) -> NodeStatus | None:
    """Return the leader's status or, if it was not asked, that of the follower that has applied most."""
    healthy = (status for status in statuses if status.healthy)
    return max(healthy, key=lambda s: (s.term, s.role == "leader", s.applied_index), default=None)
