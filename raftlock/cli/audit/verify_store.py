"""`raftlock audit verify --from`: checks a store, and maintains the anchor file."""

import re
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

from raftlock.audit.segments.reader import Directory
from raftlock.audit.stores.store import Tier, TierRefused, TierUnavailable
from raftlock.audit.stores.whole_file import whole_file
from raftlock.cli.common import EXIT_UNAVAILABLE, EXIT_USAGE, counted, emit, fail, printable
from raftlock.cli.progress import Progress

if TYPE_CHECKING:
    from raftlock.audit.shipping.verify import ArchiveReport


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
    tier: Tier,
    directory: Directory | None,
    *,
    since: str | None,
    anchor: str | None,
    note: AnchorFile | None,
    cold: bool,
    as_json: bool,
) -> None:
    """Verify a store and print the report. Exit on damage, or else save the newest digest."""
    from raftlock.audit.shipping.verify import compare_with_node, verify_archive

    try:
        with Progress("verifying") as progress:

            def look(key: str) -> None:
                progress.detail = key

            report = verify_archive(
                tier, since=since or "", anchor=anchor or "", cold=cold, look=look
            )
            if directory is not None:
                compare_with_node(tier, directory, report)
    except TierUnavailable as error:
        fail(str(error), EXIT_UNAVAILABLE)
    except (TierRefused, FileNotFoundError) as error:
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
    if note is not None and report.manifests:
        note.write(report.digest, report.closed_until)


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
