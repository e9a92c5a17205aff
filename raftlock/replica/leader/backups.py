"""The backups that clients are reading from a leader, a page at a time.

A recovery ends every lock and session, so a backup holds none of them. It holds the counters, the
settings, the keys without a lease and the jobs' runs, all as of the first page. Only the longest TTL
needs a pass over the table. That pass reads the live table, so it misses only leases that end meanwhile.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from raftlock.locks import LockTable
from raftlock.locks.keys.reads import busy
from raftlock.locks.placement import Placement
from raftlock.locks.queries import ttl_slices
from raftlock.locks.store.runs import Run
from raftlock.replica.clients.frames import overloaded
from raftlock.replica.leader.queries import settings_of
from raftlock_wire import limits
from raftlock_wire.answers import Answer, BackupKey, BackupPage, Refused
from raftlock_wire.keys import KeyValue
from raftlock_wire.requests import ReadBackup

SCAN_WORK_MAX = 2_000
"""Sessions and grants whose TTLs one page examines, which takes about two milliseconds."""
RUNS_PER_PAGE = 250
"""Even with the longest names, they stay below the size of a page of keys."""
_SLICE_WORK = 2
_EXPIRED = "the backup was idle for too long, or the leader has changed"


@dataclass(slots=True)
class _Backup:
    """One backup in progress."""

    values: dict[str, int | str]
    settings: dict[str, int | str]
    keys: list[KeyValue]
    """Including those with a lease. The records are immutable, so this list is the copy."""
    runs: list[Run]
    ttls: Iterator[list[int]]
    lease_count: int
    used_us: int
    longest_ttl_ms: int = 0
    scanned: int = 0

    def keys_from(self, position: int) -> tuple[list[BackupKey], int]:
        """Return a page of keys without a lease, and the position after it."""
        page: list[BackupKey] = []
        size = 0
        for kv in self.keys[position : position + limits.BACKUP_PAGE_MAX]:
            position += 1
            if not kv.lease:
                page.append((kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version))
                size += len(kv.key) + len(kv.value)
                if size >= limits.BACKUP_PAGE_SIZE_MAX:
                    break
        return page, position

    def runs_from(self, position: int) -> list[Run]:
        """Return a page of runs, whose positions follow those of the keys."""
        first = position - len(self.keys)
        return self.runs[first : first + RUNS_PER_PAGE] if first >= 0 else []

    def scan(self) -> bool:
        """Examine some more TTLs. Return whether that was the last of them."""
        work = 0
        for ttls in filter(None, self.ttls):
            self.longest_ttl_ms = max(self.longest_ttl_ms, *ttls)
            self.scanned += len(ttls)
            work += _SLICE_WORK + len(ttls)
            if work >= SCAN_WORK_MAX:
                return False
        return True


class Backups:
    """Answers BACKUP requests whose ReadIndex round is confirmed, so that no backup is stale."""

    def __init__(self, *, cluster_id: str, audit_full: str) -> None:
        """`audit_full` is the policy that was chosen at bootstrap."""
        self._cluster_id = cluster_id
        self._audit_full = audit_full
        self._open: dict[str, _Backup] = {}
        self._begun_count = 0
        self._pages_left = 0

    def begin_turn(self) -> None:
        """Renew the budget."""
        self._pages_left = limits.BACKUPS_MAX

    def forget_idle(self, now_us: int) -> None:
        """Forget the backups whose clients have gone."""
        idle_us = now_us - limits.BACKUP_IDLE_MS * 1_000
        self._open = {name: one for name, one in self._open.items() if one.used_us > idle_us}

    def end(self) -> None:
        """Forget all backups, after a loss of leadership."""
        self._open.clear()

    def page(self, table: LockTable, request: ReadBackup, now_us: int, wall_us: int) -> Answer:
        """Return the page at a cursor. A repeated request gets the same keys again."""
        if not self._pages_left:
            return busy(request.id)
        self._pages_left -= 1
        self.forget_idle(now_us)
        name, _, at = request.cursor.rpartition(":")
        if not request.cursor:
            if len(self._open) >= limits.BACKUPS_MAX:
                return overloaded(request.id)
            name, at = self._begin(table, now_us, wall_us), "0"
        backup = self._open.get(name)
        if backup is None or not at.isdecimal():
            return Refused(id=request.id, cause="expired", why=_EXPIRED)
        backup.used_us = now_us
        copied_count = len(backup.keys) + len(backup.runs)
        start = min(int(at), copied_count)
        keys, position = backup.keys_from(start)
        runs = backup.runs_from(start)
        position += len(runs)
        # A page either copies records or examines TTLs, so that its turn stays short.
        is_last = position == start and backup.scan()
        if is_last:
            del self._open[name]
        total = copied_count + backup.lease_count
        values = {**backup.values, "longest_ttl_ms": backup.longest_ttl_ms}
        return BackupPage(
            id=request.id,
            # On every page, so that a client that does not know runs fails, and does not drop them.
            values={**values, "runs": runs} if backup.runs else values,
            settings=backup.settings,
            keys=keys,
            done=total if is_last else min(total, position + backup.scanned),
            total=total,
            cursor="" if is_last else f"{name}:{position}",
        )

    def _begin(self, table: LockTable, now_us: int, wall_us: int) -> str:
        """Capture the state at the applied index. Return the backup's name."""
        # An idle cluster's last entry may be weeks old, and a recovery compares its clock with this.
        wall_us = max(wall_us, table.wall_us)
        self._begun_count += 1
        # Each leader has its own order of keys, so no other must ever accept this name. A leader's
        # first entry makes its applied index higher than any at which an earlier one served.
        name = f"{table.applied_index}.{wall_us}.{self._begun_count}"
        self._open[name] = _Backup(
            values={
                "cluster_id": self._cluster_id,
                "index": table.applied_index,
                "wall_us": wall_us,
                "version": table.version,
                "token": table.token,
                "session_counter": table.session_counter,
                "refuses_ms": table.refuses_ms,
                **_place_of(table.placement),
            },
            settings=settings_of(table, audit_full=self._audit_full),
            keys=table.keys.unordered(),
            runs=table.runs.copy(),
            ttls=ttl_slices(table),
            lease_count=table.session_count + table.lock_count + len(table.grants.key_leases),
            used_us=now_us,
        )
        return name


def _place_of(placement: Placement | None) -> dict[str, int | str]:
    """Return the values that only a shard has."""
    if placement is None:
        return {}
    peers = placement.shards[placement.shard].peer_addresses if placement.set_id else ()
    return {
        "set_id": placement.set_id,
        "shard": placement.shard,
        "shard_count": placement.count,
        "peer_addresses": " ".join(peers),
    }
