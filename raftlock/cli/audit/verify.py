"""`raftlock audit verify`: checks the integrity of a node's or a store's records."""

import re
from contextlib import suppress
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from raftlock.audit.query.filter import RowFilter
from raftlock.audit.segments.format import AuditDamaged, decode_header
from raftlock.audit.segments.reader import Directory, missing_text
from raftlock.audit.segments.verify import Report, verify
from raftlock.audit.stores.store import ObjectStore, StoreRefused, StoreUnavailable
from raftlock.audit.stores.whole_file import whole_file
from raftlock.cli.audit.sources.data_dir import data_option, find
from raftlock.cli.audit.sources.store import open_archive, tier_options
from raftlock.cli.output import EXIT_UNAVAILABLE, EXIT_USAGE, counted, emit, fail, printable
from raftlock.cli.params import UserPath, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.times import FORMS, moment_or_none

if TYPE_CHECKING:
    from raftlock.audit.shipping.verify import ArchiveReport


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
        anchor_store = None if anchor_file is None else AnchorFile(anchor_file)
        verify_shipped(
            open_archive(url, endpoint, region),
            find(data) if compare else None,
            since=None if moment is None else f"{moment.astimezone(UTC):%Y-%m-%d}",
            anchor=digest if anchor_store is None else anchor_store.read(),
            anchor_store=anchor_store,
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

        def update_progress(done: int, of: int) -> None:
            progress.detail = f"{done} of {of} segments"

        report = verify(directory, after=after, progress=update_progress)
    emit(as_json, to_json(report), as_text(report, after=after))
    if report.damages:
        fail(f"{directory.path}: {report.damages[0]}", answered=True)


def last_before(directory: Directory, moment: datetime) -> int:
    """Return the last index of the finished segments that end before `moment`, or 0.

    The newest is never skipped, since the open segment is checked against it. Damaged headers are
    ignored here, and reported by `verify` if they are in range.
    """
    asked = RowFilter(since=moment)
    for _, last, name in reversed(directory.segments()[:-1]):
        with suppress(AuditDamaged, FileNotFoundError):
            if not asked.may_fit_segment(decode_header(directory.head(name), file=name)):
                return last
    return 0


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


def parse_digest(text: str) -> str | None:
    """Return a SHA-256 in lower-case hex, or None if the text is not one."""
    digest = text.strip().lower()
    return digest if re.fullmatch(r"[0-9a-f]{64}", digest) else None


class AnchorFile:
    """The digest of the newest manifest, kept where those who can write to the store cannot."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def read(self) -> str | None:
        """Return the saved digest, or None if the file does not exist. Exit if it is invalid."""
        try:
            text = self._path.read_text(encoding="utf-8-sig")
        except FileNotFoundError:
            return None
        except OSError as error:
            fail(f"--anchor-file: {self._path}: {error.strerror or error}", EXIT_USAGE)
        except UnicodeDecodeError:
            fail(f"--anchor-file: {self._path} is not UTF-8 text", EXIT_USAGE)
        digest = parse_digest(re.sub(r"\s\d{4}-\d\d-\d\d\s*\Z", "", text))
        if digest is None:
            # This includes an empty file: a truncated anchor must not pass for a first run.
            problem = "contains no digest: write one into it, or use a file that does not exist yet"
            fail(f"--anchor-file: {self._path} {problem}", EXIT_USAGE)
        return digest

    def write(self, digest: str, day: str) -> None:
        """Atomically save a digest and the last day that it covers."""
        try:
            with whole_file(self._path) as file:
                file.write(f"{digest} {day}\n".encode("ascii"))
        except OSError as error:
            fail(f"--anchor-file: {self._path}: {error.strerror or error}", answered=True)


def verify_shipped(
    tier: ObjectStore,
    directory: Directory | None,
    *,
    since: str | None,
    anchor: str | None,
    anchor_store: AnchorFile | None,
    cold: bool,
    as_json: bool,
) -> None:
    """Verify a store and print the report. Exit on damage, or else save the newest digest."""
    from raftlock.audit.shipping.verify import compare_with_node, verify_archive

    try:
        with Progress("verifying") as progress:

            def update_progress(key: str) -> None:
                progress.detail = key

            report = verify_archive(
                tier, since=since or "", anchor=anchor or "", cold=cold, progress=update_progress
            )
            if directory is not None:
                compare_with_node(tier, directory, report)
    except StoreUnavailable as error:
        fail(str(error), EXIT_UNAVAILABLE)
    except (StoreRefused, FileNotFoundError) as error:
        fail(str(error))
    values = asdict(report) | {
        "ok": not report.problems,
        "complete": not _not_checked(report),
        "gaps": [gap._asdict() for gap in report.gaps],
        "problems": [{"key": key, "problem": problem} for key, problem in report.problems],
    }
    emit(as_json, values, _report_text(report, since or ""))
    if report.problems:
        key, problem = report.problems[0]
        fail(f"{tier.url.rstrip('/')}/{key}: {problem}", answered=True)
    if anchor_store is not None and report.manifests:
        anchor_store.write(report.digest, report.closed_until)


def _report_text(report: ArchiveReport, since: str) -> str:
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
    lines += [f"NOT CHECKED {what}" for what in _not_checked(report)]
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
