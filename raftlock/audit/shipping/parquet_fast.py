"""Fast conversion of entries that hold only immediate grants and releases, as nearly all do.

Going through `rows_of` takes more than twice as long. The result must be identical, which a test
checks.
"""

from collections.abc import Iterator, Sequence
from itertools import repeat
from typing import Any

import pyarrow as pa

from raftlock.audit.segments.format import Record, decode_groups
from raftlock.audit.segments.results import all_compact
from raftlock_wire.entry import EntryKind
from raftlock_wire.errors import BadFrame
from raftlock_wire.messages import Op

_ACQUIRE = int(Op.ACQUIRE)
_ACQUIRED = (
    "index", "position", "time", "principal", "address", "resource", "owner", "session", "slot", "n",
    "ttl_ms", "wait_ms", "metadata", "token",
)  # fmt: skip
_RELEASED = ("index", "position", "time", "principal", "address", "resource", "token", "owner")


class FastRows:
    """Buffers the rows of such entries as tuples until they are taken as columns."""

    def __init__(self, schema: pa.Schema) -> None:
        self._schema = schema
        self._acquired: list[tuple[Any, ...]] = []
        self._released: list[tuple[Any, ...]] = []

    def __len__(self) -> int:
        return len(self._acquired) + len(self._released)

    def add(self, record: Record) -> bool:
        """Buffer an entry's rows. Return False, and buffer nothing, if it needs the general path."""
        entry = record.entry
        if entry.kind is not EntryKind.BATCH:
            return False
        try:
            compact = all_compact(record.results)
            if compact is None:
                return False
            acquired, released = _rows(
                entry.index, entry.wall_us, decode_groups(entry.data), *compact
            )
        except BadFrame, LookupError, StopIteration, TypeError, ValueError:
            # Leave malformed entries to `rows_of`, which reports them.
            return False
        self._acquired += acquired
        self._released += released
        return True

    def take(self) -> Iterator[pa.RecordBatch]:
        """Remove the rows and return them as columns."""
        for operation, names, rows in (
            ("acquire", _ACQUIRED, self._acquired),
            ("release", _RELEASED, self._released),
        ):
            if rows:
                columns = dict(zip(names, zip(*rows, strict=True), strict=True))
                columns |= {"operation": (operation,) * len(rows), "status": ("OK",) * len(rows)}
                yield pa.RecordBatch.from_arrays(
                    [
                        pa.array(columns[field.name], field.type)
                        if field.name in columns
                        else pa.nulls(len(rows), field.type)
                        for field in self._schema
                    ],
                    schema=self._schema,
                )
        self._acquired, self._released = [], []


def _rows(
    index: int, wall_us: int, groups: Any, compact: Any, owners: Sequence[str]
) -> tuple[list[tuple[Any, ...]], list[tuple[Any, ...]]]:
    acquired, released = [], []
    position = 0
    # Records of state machine version 1 have no owners.
    release_owners = iter(owners) if owners else repeat(None)
    for (principal, address, *requests), (token, _) in zip(groups, compact, strict=True):
        for request in requests:
            place = (index, position, wall_us, principal, address)
            position += 1
            if request[0] == _ACQUIRE:
                _, _, session, slot, n, resource, owner, ttl_ms, wait_ms, metadata = request
                token += 1
                what = list(metadata.items()) if metadata else None
                acquired.append(
                    (
                        *place,
                        resource,
                        owner,
                        session,
                        slot,
                        n,
                        ttl_ms or None,
                        wait_ms,
                        what,
                        token,
                    )
                )
            else:
                _, _, resource, held = request
                released.append((*place, resource, held, next(release_owners)))
    return acquired, released
