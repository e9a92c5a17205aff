"""Which shard of which set an audit log belongs to, and the order of rows from several logs."""

import heapq
import json
from collections.abc import Container, Iterable, Iterator, Sequence
from operator import itemgetter
from pathlib import Path
from typing import Any, NamedTuple

from raftlock.audit.segments.format import AuditDamaged
from raftlock.audit.stores.whole_file import whole_file

LABEL = "shard.json"
"""In the audit directory of a sharded node. Segments name only their cluster."""
COLUMNS = ("shard", "generation")
"""What the rows of a set have besides those of an unsharded cluster."""

type _Row = dict[str, Any]


class ShardLog(NamedTuple):
    """The log of one cluster in a set. Indexes, sessions and tokens mean nothing outside it."""

    set_id: str
    """Empty until the cluster has joined a set."""
    shard_count: int
    shard: int
    generation: int = 0
    """How often the shard had been replaced before this cluster took its place."""

    def __str__(self) -> str:
        return f"shard {self.shard}" + (
            f" (generation {self.generation})" if self.generation else ""
        )

    @property
    def columns(self) -> dict[str, int]:
        """Return the values of `COLUMNS`."""
        return {"shard": self.shard, "generation": self.generation}


def read_label(directory: Path) -> ShardLog | None:
    """Return whose log an audit directory holds, or None if unsharded. Raise AuditDamaged or OSError."""
    try:
        log = ShardLog(**json.loads((directory / LABEL).read_bytes()))
        if tuple(map(type, log)) == (str, int, int, int) and 0 <= log.shard < log.shard_count:
            return log
    except FileNotFoundError:
        return None
    except ValueError, TypeError:
        pass
    problem = "it does not name a shard; the node writes it again when it starts"
    raise AuditDamaged(file=LABEL, offset=0, problem=problem)


def write_label(directory: Path, log: ShardLog) -> None:
    """Say whose log an audit directory holds. Raise OSError."""
    with whole_file(directory / LABEL) as file:
        file.write(json.dumps(log._asdict()).encode())


def labelled(rows: Iterable[_Row], log: ShardLog | None) -> Iterator[_Row]:
    """Return the rows of a log, with their shard if it has one."""
    if log is None:
        return iter(rows)
    columns = log.columns
    return (columns | row for row in rows)


def by_time(logs: Sequence[Iterable[_Row]]) -> Iterator[_Row]:
    """Merge the rows of several logs. Time never goes backwards in a log, so each keeps its order."""
    return iter(logs[0]) if len(logs) == 1 else heapq.merge(*logs, key=itemgetter("time"))


def about(log: ShardLog | None, message: str) -> str:
    """Return a message about a log, with its shard if it has one."""
    return message if log is None else f"{log}: {message}"


def shard_count_of(logs: Iterable[ShardLog | None]) -> int:
    """Return the size of the set that the logs belong to: 1 if they are unsharded."""
    return max(log.shard_count if log else 1 for log in logs)


def select_logs(
    logs: Iterable[ShardLog | None], shards: Container[int], generation: int | None = None
) -> list[ShardLog | None]:
    """Return the logs of these shards and, if given, that generation. An unsharded log always matches."""
    return [
        log
        for log in logs
        if log is None or (log.shard in shards and generation in (None, log.generation))
    ]
