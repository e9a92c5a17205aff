"""`raftlock audit verify --from`: checks each log in a store, and keeps its anchors."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from raftlock.audit.segments.reader import Directory
from raftlock.audit.shards import ShardLog
from raftlock.audit.stores.manifest import CLUSTER_KEY
from raftlock.audit.stores.shard_store import full_key, part_of
from raftlock.audit.stores.store import StoreRefused, StoreUnavailable
from raftlock.audit.stores.whole_file import whole_file
from raftlock.cli.audit.sources.store import Shipments
from raftlock.cli.output import EXIT_UNAVAILABLE, EXIT_USAGE, counted, emit, fail, printable
from raftlock.cli.progress import Progress

if TYPE_CHECKING:
    from raftlock.audit.shipping.verify import ArchiveReport

_ANCHOR = re.compile(
    r"(?P<digest>\S+)(?:\s+(?P<day>\d{4}-\d\d-\d\d))?(?:\s+shard (?P<shard>\d{1,2}) generation (?P<generation>\d{1,4}))?"
)

type Place = tuple[int, int] | None
"""A log's shard and generation, or None if unsharded."""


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


def parse_digest(text: str) -> str | None:
    """Return a SHA-256 in lower-case hex, or None if the text is not one."""
    digest = text.strip().lower()
    return digest if re.fullmatch(r"[0-9a-f]{64}", digest) else None


class AnchorFile:
    """The digest of each log's newest manifest, kept where those who can write to the store cannot."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lines: dict[Place, str] = {}

    def read(self, *, sharded: bool) -> dict[Place, str]:
        """Return the saved digests, or none if the file does not exist. Exit if it is invalid."""
        try:
            text = self._path.read_text(encoding="utf-8-sig")
        except FileNotFoundError:
            return {}
        except OSError as error:
            fail(f"--anchor-file: {self._path}: {error.strerror or error}", EXIT_USAGE)
        except UnicodeDecodeError:
            fail(f"--anchor-file: {self._path} is not UTF-8 text", EXIT_USAGE)
        digests = {}
        # An empty file is one invalid line: a truncated anchor must not pass for a first run.
        for line in [line.strip() for line in text.splitlines() if line.strip()] or [""]:
            found = _ANCHOR.fullmatch(line)
            digest = found and parse_digest(found["digest"])
            place = (
                (int(found["shard"]), int(found["generation"]))
                if found and found["shard"]
                else None
            )
            if not digest or place in digests:
                problem = (
                    "contains no digest: write one into it, or use a file that does not exist yet"
                )
                fail(f"--anchor-file: {self._path} {problem}", EXIT_USAGE)
            if sharded == (place is None):
                problem = "belongs to another store: a set of shards has a line for each shard"
                fail(f"--anchor-file: {self._path} {problem}", EXIT_USAGE)
            digests[place], self._lines[place] = digest, line
        return digests

    def write(self, reports: Mapping[ShardLog | None, ArchiveReport]) -> None:
        """Atomically save each log's digest and the last day that it covers, keeping those of other logs."""
        for log, report in reports.items():
            where = "" if log is None else f" shard {log.shard} generation {log.generation}"
            self._lines[_place(log)] = f"{report.digest} {report.closed_until}{where}"
        try:
            with whole_file(self._path) as file:
                file.write("".join(f"{line}\n" for line in self._lines.values()).encode())
        except OSError as error:
            fail(f"--anchor-file: {self._path}: {error.strerror or error}", answered=True)


def _place(log: ShardLog | None) -> Place:
    return None if log is None else (log.shard, log.generation)


def _expected(shipments: Shipments, anchored: Mapping[Place, str]) -> Shipments:
    """Add the logs that the store may have had, so that deleting a log's claim does not hide it."""
    if shipments.shard_count == 1:
        return shipments
    known = [place for place in (*map(_place, shipments.logs), *anchored) if place]
    logs = [
        ShardLog(shipments.set_id, shipments.shard_count, shard, generation)
        for shard in range(shipments.shard_count)
        for generation in range(2 + max((g for n, g in known if n == shard), default=-1))
    ]
    return shipments._replace(logs=logs)


def verify_shipped(
    shipments: Shipments,
    directories: Mapping[ShardLog | None, Directory],
    *,
    shard: int | None,
    generation: int | None,
    since: str | None,
    anchor: str | None,
    anchor_store: AnchorFile | None,
    cold: bool,
    as_json: bool,
) -> None:
    """Verify a store and print the report. Exit on damage, or else save the newest digests."""
    from raftlock.audit.shipping.verify import compare_with_node, verify_archive

    sharded = shipments.shard_count > 1
    anchors = {} if anchor_store is None else anchor_store.read(sharded=sharded)
    if anchor is not None:
        shipped = shipments.select(shard, generation)
        if len(shipped) != 1:
            problem = "is the digest of one shipped log: choose it with --shard and --generation"
            fail(f"--anchor {problem}, or use --anchor-file", EXIT_USAGE)
        anchors[_place(shipped[0])] = anchor
    expected = _expected(shipments, anchors)
    for log, directory in directories.items():
        if log not in expected.logs:
            fail(
                f"{directory.path} and {shipments.tier.url} belong to different clusters",
                EXIT_USAGE,
            )
    reports = {}
    try:
        with Progress("verifying") as progress:

            def update_progress(key: str) -> None:
                progress.detail = key

            for log in expected.select(shard, generation):
                tier, its_anchor = part_of(shipments.tier, log), anchors.get(_place(log), "")
                reports[log] = report = verify_archive(
                    tier, since=since or "", anchor=its_anchor, cold=cold, progress=update_progress
                )
                if log in directories:
                    compare_with_node(tier, directories[log], report)
    except StoreUnavailable as error:
        fail(str(error), EXIT_UNAVAILABLE)
    except (StoreRefused, FileNotFoundError) as error:
        fail(str(error))
    verdicts = {}
    for log, report in reports.items():
        is_empty = not (report.objects or report.manifests) and [
            key for key, _ in report.problems
        ] == [CLUSTER_KEY]
        if log is None or log in shipments.logs or not is_empty:
            verdicts[log] = _verdict(shipments, log, report, since or "")
        elif not log.generation or log._replace(generation=log.generation + 1) in expected.logs:
            report.problems.clear()
            verdicts[log] = _verdict(
                shipments, log, report, "", ["this shard: it has shipped nothing"]
            )
    if not verdicts:
        fail(f"{shipments.tier.url} has no records of that shard and generation")
    print_verdicts(verdicts, as_json=as_json)
    closed = {log: report for log, report in reports.items() if report.manifests}
    if anchor_store is not None and closed:
        anchor_store.write(closed)


def _verdict(
    shipments: Shipments,
    log: ShardLog | None,
    report: ArchiveReport,
    since: str,
    skipped: Sequence[str] = (),
) -> Verdict:
    part = part_of(shipments.tier, log)
    report.problems = [(full_key(part, key), problem) for key, problem in report.problems]
    skipped = [*skipped, *_not_checked(report)]
    values = asdict(report) | {
        "ok": not report.problems,
        "complete": not skipped,
        "gaps": [gap._asdict() for gap in report.gaps],
        "problems": [{"key": key, "problem": problem} for key, problem in report.problems],
    }
    root = shipments.tier.url.rstrip("/")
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
