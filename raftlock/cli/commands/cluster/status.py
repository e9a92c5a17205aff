"""`raftlock status`: the role and health of each node."""

from datetime import UTC, datetime
from typing import Any, NamedTuple

import click

from raftlock.cli.connect import asking, parse_endpoints, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.errors import BOOTSTRAP_HINT, NO_CLUSTER, UNREACHED_HINT
from raftlock.cli.output import EXIT_UNAVAILABLE, aligned, emit, fail, printable
from raftlock.cli.params import json_option
from raftlock.cli.shards.health import notes_on_others, why_absent
from raftlock.cli.shards.option import chosen, shard_option
from raftlock.cli.shards.survey import TIMEOUT_S, Answers, Survey, statuses_in, survey
from raftlock.cli.times import shown
from raftlock.client import NodeStatus
from raftlock_wire.limits import PROMOTE_BEHIND_MAX
from raftlock_wire.shards import WHY_UNCONFIRMED

ROLLED_BACK = "has lost data"
COLUMNS = ("node", "address", "role", "term", "commit", "applied", "health")
_NUMBERS = frozenset({"shard", "node", "term", "commit", "applied"})
TABLE_WARN_SHARE = 0.8
_FREE_TABLE = "Look for leaked locks with `raftlock list`, and release them with `raftlock force-release --owner`"
_NO_ROOM = {
    "disk": "the leader's disk is full",
    "audit": "the leader's disk is full of audit segments that have not been shipped to the object store",
}
_PREFERENCES = {"prefer": " (prefers to lead)", "avoid": " (avoids leading)"}
_STALE_FILES = {
    "access": "its access file: the previous keys and rules are still in force",
    "tls": "its TLS files: the previous certificates are still in use",
}


@click.command()
@shard_option("Show only this shard.")
@json_option
@endpoints_option
def status(shard: int | None, as_json: bool, endpoints: str, timeout: float) -> None:
    """Show the role and health of each node.

    Queries every address in --endpoints, waiting at most 2 s, and says why a node is unreachable. `commit` is the
    last log entry that a node knows to be committed, and `applied` is the last one that it has applied. Warnings,
    such as "one more failure would stop the cluster", do not change the exit code.

    On a set of shards, one address is enough: it finds and queries the nodes of every shard.

    \b
    Example:
      raftlock status --endpoints 10.0.0.1:7401,10.0.0.2:7401,10.0.0.3:7401

    \b
    Exit codes:
      0   the cluster can grant locks; on a set, every shard can
      69  it cannot: it is unreachable, has no leader, has a full disk or lock
          table, is waiting after `raftlock recover`, or waits for other shards
    """
    asked = parse_endpoints(endpoints)
    surveying = survey(asked, timeout, lambda count: chosen(shard, count))
    found = run(surveying, asking(min(timeout, TIMEOUT_S)))
    numbers = chosen(shard, len(found.shards))
    report = _of_set(found, numbers) if found.is_sharded else _of_cluster(found.shards[0].answers)
    statuses = [one for number in numbers for one in found.shards[number].statuses.values()]
    alerts = (click.style(f"warning: {w}", fg="yellow") for w in report.values["warnings"])
    text = "\n".join([*report.lines, *_audit_reach(statuses), *alerts])
    if not report.problem:
        emit(as_json, {"status": "OK", **report.values}, text)
        return
    if not as_json:
        click.echo(text)
    fail(report.problem, EXIT_UNAVAILABLE, **report.values)


class Report(NamedTuple):
    """The state of a cluster or a set."""

    lines: list[str]
    values: dict[str, Any]
    """Its JSON form."""
    problem: str
    """Why it cannot grant locks, or empty text."""


def _of_cluster(answers: Answers) -> Report:
    rows = [_row(endpoint, answer) for endpoint, answer in answers.items()]
    _mark_rolled_back(rows)
    lines = [table(rows)]
    leader = next((r["id"] for r in rows if r["role"] == "leader" and r["healthy"]), None)
    if leader is None and (leader := _leader_elsewhere(answers)) is not None:
        lines.append(f"node {leader} is the leader, but is not among the nodes that responded")
    statuses = list(statuses_in(answers).values())
    why = _why_no_leader(rows) if leader is None else why_nothing_is_granted(statuses)
    return Report(lines, {"leader": leader, "nodes": rows, "warnings": warnings(statuses)}, why)


def _of_set(found: Survey, numbers: range) -> Report:
    rows, shards, notes, alerts = [], [], [], []
    for shard in (found.shards[number] for number in numbers):
        its, name = _of_cluster(shard.answers), f"shard {shard.number}"
        # Sorted, so that the table is the same from every endpoint.
        nodes = sorted(its.values["nodes"], key=lambda row: (row["id"] is None, row["id"]))
        rows += [{"shard": shard.number, **row} for row in nodes]
        notes += [f"{name}: {line}" for line in its.lines[1:]]
        alerts += [f"{name}: {warning}" for warning in its.values["warnings"]]
        problem = why_absent(found, shard) or its.problem
        if shard.statuses and not any(status.leader for status in shard.statuses.values()):
            problem = its.problem
        shards.append(
            {
                "shard": shard.number,
                "generation": shard.generation,
                "cluster_id": shard.cluster_id or None,
                "leader": its.values["leader"],
                "problem": problem or None,
            }
        )
    rows += [{"shard": None, **_row(at, answer)} for at, answer in found.others.items()]
    values = {
        "set_id": found.set_id or None,
        "shards": shards,
        "nodes": rows,
        "warnings": alerts + notes_on_others(found),
    }
    problems = (f"shard {one['shard']}: {one['problem']}" for one in shards if one["problem"])
    return Report([table(rows, sharded=True), *notes], values, "\n".join(problems))


def table(rows: list[dict[str, Any]], *, sharded: bool = False) -> str:
    """Return the rows as aligned lines, however long an address is."""
    first = ("shard",) if sharded else ()
    lines = [(*first, *COLUMNS)]
    has_cluster = not sharded and any(row["id"] is not None for row in rows)
    advice = "raftlock members add" if has_cluster else "see its log"
    for row in rows:
        names = (*first, "id", "address", "role", "term", "commit_index", "applied_index")
        cells = ["-" if row[name] is None else printable(str(row[name])) for name in names]
        preference = _PREFERENCES.get(row.get("leader_preference") or "", "")
        lines.append((*cells, _health(row, advice) + preference))
    numbers = {at for at, name in enumerate(lines[0]) if name in _NUMBERS}
    split = [] if sharded else _split_cluster_warning(rows)
    return "\n".join([*aligned(lines, right=numbers), *split])


def _split_cluster_warning(rows: list[dict[str, Any]]) -> list[str]:
    """Return a warning line if the nodes belong to different clusters."""
    clusters: dict[str, list[str]] = {}
    for row in rows:
        if row["cluster_id"]:
            clusters.setdefault(row["cluster_id"], []).append(row["address"])
    if len(clusters) < 2:
        return []
    whose = "; ".join(f"{', '.join(nodes)} in {name}" for name, nodes in clusters.items())
    text = f"these nodes belong to {len(clusters)} different clusters, which can each grant the same lock: {whose}"
    return [click.style(text, fg="red")]


def _audit_reach(statuses: list[NodeStatus]) -> list[str]:
    """Return a line with the time of the oldest audit record, if there is one."""
    first_us = min((one.audit_first_us for one in statuses if one.audit_first_us), default=0)
    if not first_us:
        return []
    since = shown(datetime.fromtimestamp(first_us / 1e6, UTC))
    return [f"the audit log on these nodes goes back to {since}"]


def _leader_elsewhere(answers: Answers) -> int | None:
    """Return the leader that a healthy follower names, as --endpoints may omit it."""
    known = (a.leader for a in answers.values() if isinstance(a, NodeStatus) and a.healthy)
    return next((leader for leader in known if leader), None)


def _mark_rolled_back(rows: list[dict[str, Any]]) -> None:
    """Mark nodes unhealthy if their leader reports that they have lost data."""
    lost = {node for row in rows for node in (row["rolled_back"] or "").split(",")}
    for row in rows:
        if str(row["id"]) in lost:
            row.update(healthy=False, problem=ROLLED_BACK)


def _why_no_leader(rows: list[dict[str, Any]]) -> str:
    if any(row["id"] is not None for row in rows):
        return "the cluster has no leader: a majority of the nodes must be up and able to reach each other"
    if any(row["problem"] == NO_CLUSTER for row in rows):
        return f"there is no cluster yet ({BOOTSTRAP_HINT})"
    return f"no node can be reached ({UNREACHED_HINT})"


def _health(row: dict[str, Any], advice: str) -> str:
    if row.get("draining"):
        return click.style("draining", fg="yellow")
    if row["healthy"] and row["full"]:
        refuses = ", refusing new locks" if row["role"] == "leader" else ""
        return click.style(f"out of space ({row['full']}){refuses}", fg="yellow")
    if row["healthy"] and row.get("unconfirmed"):
        return click.style("unconfirmed", fg="yellow")
    if row["healthy"] and row["refuses_ms"]:
        left_s = row["refuses_ms"] / 1_000
        return click.style(f"no new locks for another {left_s:.0f} s (restore)", fg="yellow")
    if row["healthy"]:
        # A restarted node follows at once, but could not lead until it has applied its log.
        behind = row["commit_index"] - row["applied_index"]
        if behind > PROMOTE_BEHIND_MAX:
            return click.style(f"catching up: {behind:,} entries to apply", fg="yellow")
        return click.style("ok", fg="green")
    if row["problem"] == ROLLED_BACK:
        return click.style(ROLLED_BACK, fg="red")
    if row["role"] == "removed":
        return click.style("removed from the cluster", fg="yellow")
    if row["problem"] == NO_CLUSTER:
        return click.style(f"no cluster yet: {advice}", fg="yellow")
    known = row["id"] is not None
    return click.style("no leader" if known else f"unreachable: {row['problem']}", fg="red")


def _row(endpoint: str, answer: NodeStatus | str) -> dict[str, Any]:
    names = (
        "id",
        "pid",
        "role",
        "term",
        "commit_index",
        "applied_index",
        "address",
        "healthy",
        "full",
        "refuses_ms",
        "unconfirmed",
        "cluster_id",
        "table_size",
        "table_size_max",
        "key_space_size",
        "key_space_size_max",
        "voters",
        "voters_up",
        "rolled_back",
        "reload_failed",
        "leader_preference",
        "draining",
        "audit_first_index",
        "audit_first_us",
    )
    if isinstance(answer, str):
        return {
            **dict.fromkeys(names), "address": endpoint, "healthy": False, "problem": answer,
        }  # fmt: skip
    values = {name: getattr(answer, name) for name in names}
    # A removed node has no address in the membership.
    return {**values, "address": answer.address or endpoint, "problem": None}


def why_nothing_is_granted(statuses: list[NodeStatus]) -> str:
    """Return why a cluster that has a leader refuses every acquire, or empty text."""
    best = _best_informed(statuses)
    if best is None:
        return ""
    if best.unconfirmed:
        return f"no locks can be granted: {WHY_UNCONFIRMED}"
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
    if best is not None and 0 < TABLE_WARN_SHARE * best.key_space_size_max <= best.key_space_size:
        found.append(
            f"etcd's key space is at {best.key_space_size / best.key_space_size_max:.0%} of its limit, from which its largest "
            "users can add nothing. Delete keys, or raise the setting key_space_size_max"
        )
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
