"""Keeps `audit/shard.json` current, from which shippers and queries learn a directory's shard."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from raftlock.audit import AuditDamaged
from raftlock.audit.shards import LABEL, ShardLog, read_label, write_label
from raftlock.locks import Placement

RETRY_EVERY_US = 10_000_000


class ShardLabel:
    """The label of a node's audit directory. It is final once the cluster has joined a set."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._retry_at_us = 0
        self._is_final = False
        self._noted: Placement | None = None
        """The placement that the file describes."""
        with suppress(AuditDamaged, OSError):
            found = read_label(directory)
            self._is_final = found is not None and bool(found.set_id)
            if found is not None and not self._is_final:
                # It may come from an earlier start with wrong settings, which `follow` then corrects.
                self._noted = Placement(found.shard, found.shard_count)

    def follow(self, placement: Placement | None, now_us: Callable[[], int]) -> None:
        """Write the label if the placement has changed."""
        if placement is self._noted or self._is_final or now_us() < self._retry_at_us:
            return
        try:
            if placement is None:
                (self._directory / LABEL).unlink(missing_ok=True)
            else:
                set_id = placement.set_id if placement.serves else ""
                generation = placement.shards[placement.shard].generation if set_id else 0
                log = ShardLog(set_id, placement.count, placement.shard, generation)
                write_label(self._directory, log)
                self._is_final = bool(set_id)
        except OSError:
            # On a full disk, locks go on and shipping waits.
            self._retry_at_us = now_us() + RETRY_EVERY_US
        else:
            self._noted = placement
