"""The history of one name, across the clusters that have been its shard."""

from collections.abc import Iterator

from raftlock.audit.analysis.key_history import KeyLifetime, key_lifetimes
from raftlock.audit.analysis.lock_history import OPEN, UNKNOWN, Episode, LockHistory
from raftlock.audit.sources.logs import Logs


def episodes_of(logs: Logs, name: str, *, of_keys: bool) -> Iterator[Episode | KeyLifetime]:
    """Yield the episodes of each cluster that has been the name's shard. None continues in the next."""
    for part in logs.parts:
        rows = part.rows(logs.row_filter)
        for episode in key_lifetimes(name, rows) if of_keys else LockHistory().episodes(rows):
            if episode.end == OPEN and part is not logs.parts[-1]:
                episode.end = UNKNOWN
            yield episode
