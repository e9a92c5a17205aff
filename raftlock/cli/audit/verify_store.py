"""`raftlock audit verify --from`: checks each log in a store, and keeps its anchors."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Any, NamedTuple

from raftlock.audit.segments.reader import Directory
from raftlock.audit.shards import ShardLog, select_logs
from raftlock.audit.shipping.anchors import AnchorFile, BadAnchorFile, log_id
from raftlock.audit.sources.shipments import Shipments
from raftlock.cli.audit.errors import exit_on_error
from raftlock.cli.output import EXIT_USAGE, counted, emit, fail, printable
from raftlock.cli.progress import Progress
from raftlock.cli.shards.option import chosen

if TYPE_CHECKING:
    from raftlock.audit.shipping.verify import ArchiveReport
    from raftlock.audit.shipping.verify_logs import LogReport


class Verdict(NamedTuple):
    """The result of verifying one log."""

    values: dict[str, Any]
    text: str
    problem: str
    """The first damage, or empty text."""


def print_verdicts(verdicts: Mapping[ShardLog | None, Verdict], *, as_json: bool) -> None:
    """Print the results, those of a set by shard. Exit if there is damage."""
    if None in verdicts:
        emit(as_json, verdicts[None].values, verdicts[None].text)
    else:
        shards = [log.columns | one.values for log, one in verdicts.items() if log]
        values = {
            key: all(one[key] for one in shards) for key in ("ok", "complete") if key in shards[0]
        }
        text = "\n\n".join(f"{log}\n{one.text}" for log, one in verdicts.items())
        emit(as_json, values | {"shards": shards}, text)
    if problems := [one.problem for one in verdicts.values() if one.problem]:
        fail("\n".join(problems), answered=True)


def verify_shipped(
    shipments: Shipments,
    directories: Mapping[ShardLog | None, Directory],
    *,
    shard: int | None,
    generation: int | None,
    since: str,
    anchor: str | None,
    anchor_store: AnchorFile | None,
    cold: bool,
    as_json: bool,
) -> None:
    """Verify a store and print the report. Exit on damage, or else save the newest digests."""
    from raftlock.audit.shipping.verify_logs import verify_logs

    try:
        sharded = shipments.shard_count > 1
        anchors = {} if anchor_store is None else anchor_store.read(sharded=sharded)
    except BadAnchorFile as error:
        fail(f"--anchor-file: {error}", EXIT_USAGE)
    shards = chosen(shard, shipments.shard_count)
    if anchor is not None:
        shipped = select_logs(shipments.logs, shards, generation)
        if len(shipped) != 1:
            problem = "is the digest of one shipped log: choose it with --shard and --generation"
            fail(f"--anchor {problem}, or use --anchor-file", EXIT_USAGE)
        anchors[log_id(shipped[0])] = anchor
    with exit_on_error(FileNotFoundError), Progress("verifying") as progress:

        def update_progress(key: str) -> None:
            progress.detail = key

        results = verify_logs(
            shipments,
            shards,
            generation,
            directories=directories,
            anchors=anchors,
            since=since,
            cold=cold,
            progress=update_progress,
        )
    if not results:
        fail(f"{shipments.tier.url} has no records of that shard and generation")
    verdicts = {log: _verdict(shipments.tier.url, one, since) for log, one in results.items()}
    print_verdicts(verdicts, as_json=as_json)
    closed = {log: one.report for log, one in results.items() if one.report.manifests}
    if anchor_store is not None and closed:
        try:
            anchor_store.write(closed)
        except BadAnchorFile as error:
            fail(f"--anchor-file: {error}", answered=True)


def _verdict(url: str, result: LogReport, since: str) -> Verdict:
    report = result.report
    skipped = _not_checked(report)
    if not result.has_shipped:
        since, skipped = "", ["this shard: it has shipped nothing", *skipped]
    values = asdict(report) | {
        "ok": not report.problems,
        "complete": not skipped,
        "gaps": [gap._asdict() for gap in report.gaps],
        "problems": [{"key": key, "problem": problem} for key, problem in report.problems],
    }
    root = url.rstrip("/")
    problem = next((f"{root}/{key}: {problem}" for key, problem in report.problems), "")
    return Verdict(values, _report_text(report, since, skipped), problem)


def _report_text(report: ArchiveReport, since: str, skipped: Sequence[str]) -> str:
    lines = [f"no shipped records since {since}" if since else "nothing has been shipped yet"]
    if report.objects:
        lines = [
            f"{counted(report.objects, 'object')}, {report.size} bytes, index {report.first} to {report.last}"
        ]
    if report.first > 1:
        lines.append(f"the records start at index {report.first}")
    if report.manifests:
        closed = f"{counted(report.manifests, 'manifest')}, up to {report.closed_until}"
        lines += [closed, f"digest {report.digest} (newest manifest)"]
    if report.open_objects:
        lines.append(f"{counted(report.open_objects, 'object')} not yet covered by a manifest")
    if report.late:
        lines.append(
            f"{counted(report.late, 'object')} arrived too late to be listed in a manifest"
        )
    if report.compared:
        lines.append(f"the store matches {counted(report.compared, 'segment')} on this node")
    lines += [f"NOT CHECKED {what}" for what in skipped]
    lines += [
        f"gap {gap.first} to {gap.last}: {gap.reason} ({gap.by}, {gap.at})" for gap in report.gaps
    ]
    lines += [f"WRONG {key}: {problem}" for key, problem in report.problems]
    return "\n".join(map(printable, lines))


def _not_checked(report: ArchiveReport) -> list[str]:
    """Return what the verdict does not cover, each with the way to cover it."""
    lines = []
    if report.cold:
        objects = f"{counted(report.cold, 'object')} in cold storage, {report.cold_size} bytes"
        lines.append(
            f"the content of {objects}: use --cold to download them (retrieval fees apply)"
        )
    if report.frozen:
        objects = counted(report.frozen, "archived object")
        lines.append(f"the content of {objects}: restore them with `raftlock audit thaw`")
    if report.not_compared:
        segments = counted(report.not_compared, "segment")
        lines.append(f"{segments} on this node: not shipped, or archived in the store")
    if not report.versions_listed:
        lines.append("delete markers and overwritten objects: s3:ListBucketVersions is denied")
    return lines
