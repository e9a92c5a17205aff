"""Verifies all logs of a store, including those that it should have but no longer lists."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from raftlock.audit.segments.reader import Directory
from raftlock.audit.shards import ShardLog, select_logs
from raftlock.audit.shipping.anchors import LogId, log_id
from raftlock.audit.shipping.verify import ArchiveReport, compare_with_node, verify_archive
from raftlock.audit.sources.errors import MixedSources
from raftlock.audit.sources.shipments import Shipments
from raftlock.audit.stores.manifest import CLUSTER_KEY
from raftlock.audit.stores.shard_store import full_key, part_of


class LogReport(NamedTuple):
    """The result of verifying one log."""

    report: ArchiveReport
    has_shipped: bool
    """False for a log that the set must have had, but of which the store has nothing."""


def verify_logs(
    shipments: Shipments,
    shards: range,
    generation: int | None,
    *,
    directories: Mapping[ShardLog | None, Directory],
    anchors: Mapping[LogId, str],
    since: str,
    cold: bool,
    progress: Callable[[str], None],
) -> dict[ShardLog | None, LogReport]:
    """Verify the logs of these shards as `verify_archive` does, and compare them with `directories`.

    Problems have their keys in the whole store.
    Raise MixedSources, FileNotFoundError or the store's errors.
    """
    expected = _expected_logs(shipments, anchors)
    for log, directory in directories.items():
        if log not in expected:
            raise MixedSources(directory.path, shipments.tier.url)
    reports: dict[ShardLog | None, LogReport] = {}
    for log in select_logs(expected, shards, generation):
        tier, anchor = part_of(shipments.tier, log), anchors.get(log_id(log), "")
        report = verify_archive(tier, since=since, anchor=anchor, cold=cold, progress=progress)
        if log in directories:
            compare_with_node(tier, directories[log], report)
        if log is None or log in shipments.logs or not _is_empty(report):
            report.problems = [(full_key(tier, key), problem) for key, problem in report.problems]
            reports[log] = LogReport(report, has_shipped=True)
        elif not log.generation or log._replace(generation=log.generation + 1) in expected:
            report.problems.clear()
            reports[log] = LogReport(report, has_shipped=False)
    return reports


def _expected_logs(shipments: Shipments, anchored: Iterable[LogId]) -> Sequence[ShardLog | None]:
    """Return the logs that the store may have had, so that deleting a log's claim does not hide it."""
    if shipments.shard_count == 1:
        return shipments.logs
    known = [log for log in (*map(log_id, shipments.logs), *anchored) if log]
    return [
        ShardLog(shipments.set_id, shipments.shard_count, shard, generation)
        for shard in range(shipments.shard_count)
        for generation in range(2 + max((g for n, g in known if n == shard), default=-1))
    ]


def _is_empty(report: ArchiveReport) -> bool:
    """Return whether a log has no objects, and nothing is wrong but that it has no claim."""
    keys = [key for key, _ in report.problems]
    return not (report.objects or report.manifests) and keys == [CLUSTER_KEY]
