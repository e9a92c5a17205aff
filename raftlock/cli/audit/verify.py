"""`raftlock audit verify`: checks the integrity of a node's or a store's records."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from raftlock.audit.segments.reader import Directory, missing_text
from raftlock.audit.segments.verify import Report, verify
from raftlock.audit.shards import select_logs, shard_count_of
from raftlock.audit.shipping.anchors import AnchorFile, parse_digest
from raftlock.audit.sources.data_dir import last_before
from raftlock.cli.audit.sources.data_dir import data_option, find_all
from raftlock.cli.audit.sources.store import generation_option, open_archive, tier_options
from raftlock.cli.audit.verify_store import Verdict, print_verdicts, verify_shipped
from raftlock.cli.output import EXIT_USAGE, counted, fail
from raftlock.cli.params import UserPath, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.shards.option import chosen, shard_option
from raftlock.cli.times import FORMS, moment_or_none


@click.command(name="verify")
@data_option
@shard_option("Verify only this shard.")
@generation_option
@tier_options("--from", required=False)
@click.option(
    "--compare",
    is_flag=True,
    help="With --from, also compare the objects with the segments in --data.",
)
@click.option(
    "--cold",
    is_flag=True,
    help="With --from, also download objects in cold storage classes (retrieval fees apply).",
)
@click.option(
    "--since",
    metavar="TIME",
    help=f"Start at the segment (with --from, the UTC day) that contains this time, such as {FORMS}.",
)
@click.option(
    "--anchor",
    help="With --from, require this digest from an earlier run to be in the manifest chain.",
)
@click.option(
    "--anchor-file",
    type=UserPath(dir_okay=False, path_type=Path),
    help="Like --anchor, but read the digest from this file, and save the newest digest there on success.",
)
@json_option
def verify_command(
    data: Path,
    shard: int | None,
    generation: int | None,
    url: str | None,
    endpoint: str | None,
    region: str | None,
    compare: bool,
    cold: bool,
    since: str | None,
    anchor: str | None,
    anchor_file: Path | None,
    as_json: bool,
) -> None:
    """Check the audit log's hash chain, on a node or in a store.

    Prints a digest that covers all records up to an index and is the same on
    every node. With --from, it prints the digest of the newest daily
    manifest. Objects in cold storage classes are checked by name and size
    only, unless --cold is given; lines starting with NOT CHECKED list what
    was skipped. Each shard of a set has its own chain and digest; --from
    checks them all, and --anchor-file keeps a line for each.

    \b
    Examples:
      raftlock audit verify --data /var/lib/raftlock
      raftlock audit verify --from s3://locks-audit/prod --compare \\
          --data /var/lib/raftlock
      raftlock audit verify --from s3://locks-audit/prod \\
          --anchor-file /mnt/elsewhere/locks.anchor

    \b
    Exit codes:
      0   no damage found (recorded gaps are listed, but are not damage)
      1   the audit log is damaged or missing, or access was denied
      2   invalid usage
      69  the object store is unreachable
    """
    moment = moment_or_none(since, "since")
    if url is not None:
        if anchor is not None and anchor_file:
            fail("--anchor and --anchor-file cannot be combined: use one of them", EXIT_USAGE)
        digest = parse_digest(anchor or "")
        # An empty anchor, as from an unset variable, must not pass as verified.
        if anchor is not None and digest is None:
            fail(
                f"--anchor: {anchor!r} is not a digest: expected 64 hex digits, as printed by `verify`",
                EXIT_USAGE,
            )
        source = click.get_current_context().get_parameter_source("data")
        if source is ParameterSource.COMMANDLINE and not compare:
            # Other commands merge both sources, but here --data would be silently ignored.
            fail(
                "--data with --from requires --compare: add it, or verify each separately",
                EXIT_USAGE,
            )
        anchor_store = None if anchor_file is None else AnchorFile(anchor_file)
        verify_shipped(
            open_archive(url, endpoint, region),
            find_all(data) if compare else {},
            shard=shard,
            generation=generation,
            since="" if moment is None else f"{moment.astimezone(UTC):%Y-%m-%d}",
            anchor=digest,
            anchor_store=anchor_store,
            cold=cold,
            as_json=as_json,
        )
        return
    if compare or cold or anchor is not None or anchor_file:
        problem = "--compare, --cold, --anchor and --anchor-file apply only to shipped records"
        fail(f"{problem}: add --from", EXIT_USAGE)
    found = find_all(data)
    logs = select_logs(found, chosen(shard, shard_count_of(found)), generation)
    verdicts = {log: _verify_directory(found[log], moment) for log in logs}
    if not verdicts:
        fail(f"{data} has no records of that shard and generation")
    print_verdicts(verdicts, as_json=as_json)


def _verify_directory(directory: Directory, moment: datetime | None) -> Verdict:
    after = 0 if moment is None else last_before(directory, moment)
    with Progress("verifying") as progress:

        def update_progress(done: int, of: int) -> None:
            progress.detail = f"{done} of {of} segments"

        report = verify(directory, after=after, progress=update_progress)
    problem = f"{directory.path}: {report.damages[0]}" if report.damages else ""
    return Verdict(to_json(report), as_text(report, after=after), problem)


def to_json(report: Report) -> dict[str, Any]:
    """Return the report's JSON form."""
    missing = report.open_missing
    return {
        "ok": not report.damages,
        "segments": report.segments,
        "first": report.first,
        "last": report.last,
        "entries": report.entries,
        "commands": report.commands,
        "digest": report.digest.hex(),
        "open_last": report.open_last,
        "open_missing": missing and {"first": missing[0], "last": missing[1] or None},
        "gaps": [{"first": a, "last": b, "reason": why} for a, b, why in report.gaps],
        "damages": [
            {"file": d.file, "offset": d.offset, "problem": d.problem} for d in report.damages
        ],
    }


def as_text(report: Report, *, after: int = 0) -> str:
    """Format the report as text. `after` is the last index that was skipped."""
    lines = []
    if report.segments:
        whole = f"{counted(report.segments, 'segment')}, index {report.first} to {report.last}"
        entries = counted(report.entries, "entry", "entries")
        lines.append(f"{whole}: {entries}, {counted(report.commands, 'command')}")
        lines.append(f"digest {report.digest.hex()} at index {report.last}")
    else:
        lines.append("no finished segment yet")
    if report.first > 1:
        older = "older segments were deleted, by retention or by hand"
        if after:
            older = "older segments were not checked (--since)"
        lines.append(f"the records start at index {report.first}: {older}")
    if report.open_last or report.open_missing:
        shown = f"records up to index {report.open_last}" if report.open_last else "no records"
        missing = f": {missing_text(*report.open_missing)}" if report.open_missing else ""
        lines.append(f"the open segment has {shown}{missing}")
    lines += [f"gap {a} to {b}: {why}" for a, b, why in report.gaps]
    lines += [f"DAMAGED {damage}" for damage in report.damages]
    return "\n".join(lines)
