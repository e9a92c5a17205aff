"""How much of a node's disk the audit may still use: what is free, less what the log and the next snapshot will need.

The log must never find the disk full of audit segments: a node that cannot preallocate its next log segment refuses
acquires, and one that cannot write its log exits.
"""

import os
import shutil
from collections.abc import Mapping
from contextlib import suppress

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.replica.disk.snapshot_policy import log_size_due
from raftlock.server.config.load import ServerConfig
from raftlock.storage import deferred_delete, snapshots, wal

SNAPSHOT_GROWTH = 1.25
"""The next snapshot is expected to be at most this much larger than the last. One that is takes from the audit's margin."""


def spare_size(config: ServerConfig) -> int:
    """Return how many more bytes the audit may use; if negative, how many it should give back."""
    audit_dir = config.data_dir / AUDIT_DIRECTORY
    free = shutil.disk_usage(audit_dir).free
    if audit_dir.stat().st_dev != config.data_dir.stat().st_dev:
        return free
    sizes: dict[str, int] = {}
    with os.scandir(config.data_dir) as entries:
        for entry in entries:
            # The log's thread renames and deletes files meanwhile.
            with suppress(FileNotFoundError):
                sizes[entry.name] = entry.stat().st_size
    return free - reserved_size(sizes, config)


def reserved_size(sizes: Mapping[str, int], config: ServerConfig) -> int:
    """Return how much the log and snapshots may yet grow, given the sizes of the data directory's files by name.

    What they already occupy counts towards their peak, so the audit's share does not swing with each compaction.
    """
    snapshot = log = being_freed = 0
    for name, size in sizes.items():
        if name.endswith(deferred_delete.SUFFIX):
            being_freed += size
        elif name.startswith(snapshots.PREFIX):
            snapshot = max(snapshot, size)
        elif name.startswith(wal.PREFIX) or name == wal.SPARE:
            log += size
    between_snapshots = log_size_due(
        config.snapshot_log_size, snapshot, increment=False, calm=False
    )
    # Those entries may straddle one more segment than they fill, and the next segment is preallocated.
    log_peak = (-(-between_snapshots // config.segment_size) + 2) * config.segment_size
    # A whole snapshot is written beside the one that it replaces.
    next_snapshot = int(snapshot * SNAPSHOT_GROWTH) - sizes.get(snapshots.SAVING, 0)
    return max(0, max(0, log_peak - log) + max(0, next_snapshot) - being_freed)
