"""`raftlock status`: the role and health of each node."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple

import click

from raftlock.cli.connect import asking, parse_endpoints, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.errors import BOOTSTRAP_HINT, NO_CLUSTER, UNREACHED_HINT
from raftlock.cli.output import EXIT_UNAVAILABLE, aligned, emit, fail, printable
from raftlock.cli.params import json_option
from raftlock.cli.shards import access
from raftlock.cli.shards.health import notes_on_others, why_absent
from raftlock.cli.shards.option import chosen, shard_option
from raftlock.cli.shards.survey import TIMEOUT_S, Answers, Survey, statuses_in, survey
from raftlock.cli.times import shown
from raftlock.client import NodeStatus, health

COLUMNS = ("node", "address", "role", "term", "commit", "applied", "health")
_NUMBERS = frozenset({"shard", "node", "term", "commit", "applied"})
_COLORS = {"good": "green", "warn": "yellow", "bad": "red"}
_PREFERENCES = {"prefer": " (prefers to lead)", "avoid": " (avoids leading)"}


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
    run(access.add_fingerprints(found, min(timeout, TIMEOUT_S)))
    numbers = chosen(shard, len(found.shards))
    report = _of_set(found, numbers) if found.is_sharded else _of_cluster(found.shards[0].answers)
    statuses = [one for number in numbers for one in found.shards[number].statuses.values()]
    report.values["warnings"] += [printable(one.text) for one in health.judge_access(statuses)]
    access_lines, access_values = access.summary(statuses)
    alerts = (click.style(f"warning: {w}", fg="yellow") for w in report.values["warnings"])
    lines = [*_table(report.rows, sharded=found.is_sharded), *report.notes]
    text = "\n".join([*lines, *_audit_reach(statuses), *access_lines, *alerts])
    values = {**report.values, **access_values, "nodes": [row.values for row in report.rows]}
    if not report.problem:
        emit(as_json, {"status": "OK", **values}, text)
        return
    if not as_json:
        click.echo(text)
    fail(report.problem, EXIT_UNAVAILABLE, **values)


class Row(NamedTuple):
    """One node."""

    values: dict[str, Any]
    """Its JSON form."""
    finding: health.Finding


class Report(NamedTuple):
    """The state of a cluster or a set."""

    rows: list[Row]
    notes: list[str]
    values: dict[str, Any]
    """Its JSON form, without the nodes."""
    problem: str
    """Why it cannot grant locks, or empty text."""


def _of_cluster(answers: Answers, *, is_shard: bool = False) -> Report:
    statuses = list(statuses_in(answers).values())
    verdict, lost = health.judge(statuses), health.rolled_back(statuses)
    advice = "raftlock members add" if statuses and not is_shard else "see its log"
    rows = [_row(endpoint, answer, lost, advice) for endpoint, answer in answers.items()]
    notes = _split_cluster_warning(rows)
    if verdict.leader not in (None, *(one.id for one in statuses if one.role == "leader")):
        notes.append(
            f"node {verdict.leader} is the leader, but is not among the nodes that responded"
        )
    values = {"leader": verdict.leader, "warnings": [one.text for one in verdict.warnings]}
    return Report(rows, notes, values, verdict.problem if statuses else _why_no_status(answers))


def _of_set(found: Survey, numbers: range) -> Report:
    rows, shards, notes, alerts = [], [], [], []
    for shard in (found.shards[number] for number in numbers):
        its, name = _of_cluster(shard.answers, is_shard=True), f"shard {shard.number}"
        # Sorted, so that the table is the same from every endpoint.
        nodes = sorted(its.rows, key=lambda row: (row.values["id"] is None, row.values["id"]))
        rows += [_on_shard(shard.number, row) for row in nodes]
        notes += [f"{name}: {line}" for line in its.notes]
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
    rows += [
        _on_shard(None, _row(at, answer, (), "see its log")) for at, answer in found.others.items()
    ]
    values = {
        "set_id": found.set_id or None,
        "shards": shards,
        "warnings": alerts + notes_on_others(found),
    }
    problems = (f"shard {one['shard']}: {one['problem']}" for one in shards if one["problem"])
    return Report(rows, notes, values, "\n".join(problems))


def _on_shard(number: int | None, row: Row) -> Row:
    return Row({"shard": number, **row.values}, row.finding)


def _table(rows: list[Row], *, sharded: bool) -> list[str]:
    """Return the rows as aligned lines, however long an address is."""
    first = ("shard",) if sharded else ()
    lines = [(*first, *COLUMNS)]
    for row, (tone, text) in rows:
        names = (*first, "id", "address", "role", "term", "commit_index", "applied_index")
        cells = ["-" if row[name] is None else printable(str(row[name])) for name in names]
        preference = _PREFERENCES.get(row["leader_preference"], "")
        lines.append((*cells, click.style(text, fg=_COLORS[tone]) + preference))
    return aligned(lines, right={at for at, name in enumerate(lines[0]) if name in _NUMBERS})


def _split_cluster_warning(rows: list[Row]) -> list[str]:
    """Return a warning line if the nodes belong to different clusters."""
    clusters: dict[str, list[str]] = {}
    for row, _ in rows:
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


def _why_no_status(answers: Answers) -> str:
    if NO_CLUSTER in answers.values():
        return f"there is no cluster yet ({BOOTSTRAP_HINT})"
    return f"no node can be reached ({UNREACHED_HINT})"


def _row(endpoint: str, answer: NodeStatus | str, lost: Sequence[int], advice: str) -> Row:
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
        values = {**dict.fromkeys(names), "address": endpoint, "healthy": False, "problem": answer}
        if answer == NO_CLUSTER:
            return Row(values, health.Finding("warn", f"no cluster yet: {advice}"))
        return Row(values, health.Finding("bad", f"unreachable: {answer}"))
    values = {name: getattr(answer, name) for name in names}
    # A removed node has no address in the membership.
    values |= {"address": answer.address or endpoint, "problem": None}
    if answer.id in lost:
        values |= {"healthy": False, "problem": health.ROLLED_BACK}
    return Row(values, health.judge_node(answer, lost))
