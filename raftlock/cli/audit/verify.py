"""`raftlock audit verify`: checks the integrity of a node's or a store's records."""

from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from raftlock.audit.query.filter import Question
from raftlock.audit.segments.format import AuditDamaged, decode_header
from raftlock.audit.segments.reader import Directory, missing_text
from raftlock.audit.segments.verify import Report, verify
from raftlock.cli.audit.sources.data_dir import data_option, find
from raftlock.cli.audit.sources.store import open_archive, tier_options
from raftlock.cli.audit.sources.times import FORMS, moment_or_none
from raftlock.cli.audit.verify_store import AnchorFile, parse_digest, verify_shipped
from raftlock.cli.common import EXIT_USAGE, UserPath, counted, emit, fail, json_option
from raftlock.cli.progress import Progress


@click.command(name="verify")
@data_option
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
    was skipped.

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
        note = None if anchor_file is None else AnchorFile(anchor_file)
        verify_shipped(
            open_archive(url, endpoint, region),
            find(data) if compare else None,
            since=None if moment is None else f"{moment.astimezone(UTC):%Y-%m-%d}",
            anchor=digest if note is None else note.read(),
            note=note,
            cold=cold,
            as_json=as_json,
        )
        return
    if compare or cold or anchor is not None or anchor_file:
        problem = "--compare, --cold, --anchor and --anchor-file apply only to shipped records"
        fail(f"{problem}: add --from", EXIT_USAGE)
    directory = find(data)
    after = 0 if moment is None else last_before(directory, moment)
    with Progress("verifying") as progress:

        def look(done: int, of: int) -> None:
            progress.detail = f"{done} of {of} segments"

        report = verify(directory, after=after, look=look)
    emit(as_json, as_values(report), as_text(report, after=after))
    if report.damages:
        fail(f"{directory.path}: {report.damages[0]}", answered=True)


def last_before(directory: Directory, moment: datetime) -> int:
    """Return the last index of the finished segments that end before `moment`, or 0.

    The newest is never skipped, since the open segment is checked against it. Damaged headers are
    ignored here, and reported by `verify` if they are in range.
    """
    asked = Question(since=moment)
    for _, last, name in reversed(directory.segments()[:-1]):
        with suppress(AuditDamaged, FileNotFoundError):
            if not asked.may_fit_segment(decode_header(directory.head(name), file=name)):
                return last
    return 0


def as_values(report: Report) -> dict[str, Any]:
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
