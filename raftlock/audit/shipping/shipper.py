"""Ships a node's finished segments to a store, and closes completed days with manifests.

The shipper has no durable state: it finds out what remains by listing the store. It can therefore
be killed at any time, and several can run at once. It only reads the node's files.
"""

import time
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from raftlock.audit.segments.format import AuditDamaged, Header
from raftlock.audit.segments.reader import Directory
from raftlock.audit.shards import ShardLog, read_label
from raftlock.audit.shipping.backoff import Backoff
from raftlock.audit.shipping.compare import difference
from raftlock.audit.shipping.lost_ranges import list_gaps
from raftlock.audit.shipping.parquet import encode_segment
from raftlock.audit.stores.manifest import (
    CLUSTER_KEY,
    MANIFESTS,
    NO_MANIFEST,
    RECORDS,
    Item,
    ListedGap,
    Manifest,
    Missing,
    Shipped,
    complete_days,
    day_of,
    day_prefix,
    decode_manifest,
    encode_cluster,
    encode_manifest,
    key_of,
    manifest_day,
    manifest_key,
    parse_key,
    shipped,
)
from raftlock.audit.stores.shard_store import SET_KEY, encode_set, part_of
from raftlock.audit.stores.store import Listed, ObjectStore, StoreUnavailable, sha256_of

SPANS_MAX = 256
"""Bounds the report to the node. Without gaps there is a single span."""


class AuditConflict(Exception):
    """The store has different content for one of this node's keys or index ranges.

    Nothing was overwritten. An operator must find out which copy is wrong.
    """


class Lag(NamedTuple):
    """Finished segments of this node that the store lacks."""

    segments: int = 0
    size: int = 0
    since_us: int = 0
    """The end time of the oldest of them; 0 if there is none."""


@dataclass(slots=True)
class PassResult:
    """The result of one shipping pass."""

    shipped: list[str] = field(default_factory=list)
    """Keys of objects that this pass wrote."""
    already_shipped: int = 0
    """Segments of this node that the store has."""
    closed: list[str] = field(default_factory=list)
    """Days whose manifests this pass wrote."""
    damages: list[AuditDamaged] = field(default_factory=list)
    """Segments not shipped because they are damaged on this node."""
    older: int = 0
    """Segments not shipped because they precede the store's first manifest."""
    given_up: int = 0
    """Segments not shipped because their day was closed with them declared lost."""
    missing: list[Missing] = field(default_factory=list)
    """Gaps that prevent closing a day."""


class Shipper:
    """One node's shipper. Not thread-safe."""

    def __init__(self, directory: Directory, tier: ObjectStore) -> None:
        self._directory = directory
        self._whole = self._tier = tier
        """The store, and the part of it that is this log's."""
        self._log: ShardLog | None = None
        self._headers: dict[str, Header] = {}
        self._keys: dict[str, str] = {}
        """The object key of each local segment, by file name."""
        self._in_store: set[str] = set()
        """Local segments' keys seen in the store. Later deletions are left for `verify` to find."""
        self._days: set[str] = set()
        """Open days that are known to have objects in the store."""
        self._newest = 0
        """The last index that was seen in the store."""
        self._has_listed = False
        """Whether the store has been listed successfully."""
        self._manifests: dict[str, tuple[Manifest, str]] = {}
        """Manifests with their hashes, by key. Only the first and last are kept between passes."""
        self._closed: list[str] = []
        """Keys of all manifests, the oldest first."""
        self._probed_after: str | None = None
        """The last closed day after which the store's first object has been looked up."""
        self._skipped: set[str] = set()
        """Local segments' keys that no manifest can ever list, and that are therefore not shipped.
        """
        self._cluster = ""

    @property
    def log(self) -> ShardLog | None:
        """Return the shard whose log this ships, once a pass has found it."""
        return self._log

    def run_once(
        self,
        *,
        holes_only: bool = False,
        should_continue: Callable[[], bool] = lambda: True,
        on_shipped: Callable[[str], None] = lambda _: None,
    ) -> PassResult:
        """Ship missing segments and close completed days.

        With `holes_only`, as on a follower, ship only what the leader's shipper has skipped, and
        close nothing. `should_continue` is checked before each segment, and `on_shipped` receives the key of each
        object written. Raise AuditConflict, StoreUnavailable or StoreRefused.
        """
        found = PassResult()
        names = self._refresh(found)
        if not names or not self._find_part(found):
            return found
        self._claim(self._headers[names[0]].cluster_id)
        self._list_manifests()
        ends = {*self._closed[:1], *self._closed[-1:]}
        self._manifests = {key: one for key, one in self._manifests.items() if key in ends}
        self._list_days(names)
        newest = self._newest if holes_only else None
        for name in names:
            if name not in self._keys:
                # The node deleted the segment, and the callback refreshed `_keys` since.
                continue
            if self._keys[name] in self._in_store:
                found.already_shipped += 1
            elif self._is_skipped(name, found):
                continue
            elif newest is not None and self._headers[name].first > newest:
                # The leader's shipper has not got this far yet.
                break
            elif not should_continue():
                return found
            else:
                self._ship(name, found, on_shipped)
        if not holes_only:
            self._close(found)
        return found

    def lag(self) -> Lag:
        """List the store and return the current lag. Raise StoreUnavailable or StoreRefused."""
        names = self._refresh(PassResult())
        if not self._find_part(PassResult()):
            return self.waiting()[0]
        self._list_manifests()
        self._list_days(names)
        for name in names:
            if self._keys[name] not in self._in_store and not self._is_older(name):
                self._is_given_up(name)
        return self.waiting()[0]

    def waiting(self) -> tuple[Lag, int]:
        """Return the lag and the number of shipped segments, without contacting the store."""
        names = self._refresh(PassResult())
        already_shipped = sum(self._keys[name] in self._in_store for name in names)
        waiting = [
            name
            for name in names
            if self._keys[name] not in self._in_store and self._keys[name] not in self._skipped
        ]
        if not waiting:
            return Lag(), already_shipped
        size = sum(self._directory.size(name) for name in waiting)
        return Lag(len(waiting), size, self._headers[waiting[0]].last_wall_us), already_shipped

    def spans(self) -> list[tuple[int, int]] | None:
        """Return the oldest index ranges that the node need not keep for shipping.

        These are already shipped, or never will be. Return None until the store has been listed.
        """
        if not self._has_listed:
            return None
        spans: list[tuple[int, int]] = []
        for name in self._refresh(PassResult()):
            header = self._headers[name]
            if self._keys[name] in self._in_store or self._keys[name] in self._skipped:
                begin = header.first
                if spans and spans[-1][1] + 1 == begin:
                    begin = spans.pop()[0]
                spans.append((begin, header.last))
        return spans[:SPANS_MAX]

    def _refresh(self, found: PassResult) -> list[str]:
        """Refresh the cached headers, and return the finished segments' names, oldest first."""
        names = [name for _, _, name in self._directory.segments()]
        for name in set(self._headers) - set(names):
            del self._headers[name]
            key = self._keys.pop(name)
            self._in_store.discard(key)
            self._skipped.discard(key)
        for name in names:
            if name not in self._headers:
                try:
                    header = self._directory.header(name)
                except FileNotFoundError:
                    # Retention deleted it since the listing.
                    continue
                except AuditDamaged as damage:
                    found.damages.append(damage)
                    continue
                self._headers[name], self._keys[name] = header, key_of(header)
        return [name for name in names if name in self._headers]

    def _find_part(self, found: PassResult) -> bool:
        """Choose this log's part of the store. Return False while a shard has not joined a set."""
        if self._log is None:
            try:
                log = read_label(self._directory.path)
            except AuditDamaged as damage:
                found.damages.append(damage)
                return False
            if log is not None and not log.set_id:
                return False
            self._log, self._tier = log, part_of(self._whole, log)
        return True

    def _claim(self, cluster: str) -> None:
        """Claim the store for this cluster. Raise AuditConflict if it belongs to another.

        Raise StoreUnavailable if an earlier claim has vanished, because writing to an empty mount
        point must not count as shipping.
        """
        data = encode_cluster(cluster)
        where = f"{self._tier.url}{CLUSTER_KEY}"
        try:
            # Read first: a versioned bucket may let a put replace another cluster's claim.
            already_shipped = self._tier.read(CLUSTER_KEY)
        except FileNotFoundError as error:
            if self._cluster == cluster:
                problem = "has disappeared: the store was unmounted or emptied"
                raise StoreUnavailable(f"{where} {problem}") from error
            self._claim_whole()
            put(self._tier, CLUSTER_KEY, data)
        else:
            if self._log is not None and not self._cluster:
                self._claim_whole()
            if already_shipped != data:
                problem = f"belongs to another cluster, not to {cluster[:16]}...: use a separate prefix for each cluster"
                raise AuditConflict(f"{where} {problem}")
        self._cluster = cluster

    def _claim_whole(self) -> None:
        """Claim the store for this log's set, if it has one. Raise AuditConflict if it is another's."""
        ours = {} if self._log is None else {SET_KEY: encode_set(self._log)}
        for key in (SET_KEY, CLUSTER_KEY) if ours else (SET_KEY,):
            with suppress(FileNotFoundError):
                if self._whole.read(key) != ours.pop(key, None):
                    problem = "belongs to another cluster or set: use a separate prefix for each, and a new one after a recovery"
                    raise AuditConflict(f"{self._whole.url}{key} {problem}")
        for key, data in ours.items():
            put(self._whole, key, data)

    def _list_manifests(self) -> None:
        keys = (listed.key for listed in self._tier.list(MANIFESTS))
        self._closed = [key for key in keys if manifest_day(key) is not None]

    def _manifest(self, key: str) -> tuple[Manifest, str]:
        """Return a manifest and the hash of its bytes. Raise AuditConflict if it is invalid."""
        if key not in self._manifests:
            data = self._tier.read(key)
            try:
                self._manifests[key] = decode_manifest(data, file=key), sha256_of(data)
            except AuditDamaged as damage:
                raise AuditConflict(f"{self._tier.url}{damage}") from damage
        return self._manifests[key]

    def _list_days(self, names: list[str]) -> None:
        ours = set(self._keys.values())
        unknown = [name for name in names if self._keys[name] not in self._in_store]
        for day in sorted({day_of(self._headers[name].first_wall_us) for name in unknown}):
            already_shipped = shipped(self._tier.list(day_prefix(day)))
            self._in_store |= ours & {one.key for one in already_shipped}
            self._observe(already_shipped)
        self._has_listed = True

    def _observe(self, objects: Iterable[Shipped]) -> None:
        # Keep no keys: a store has a hundred thousand after a few months.
        for one in objects:
            self._days.add(one.day)
            self._newest = max(self._newest, one.last)

    def _is_skipped(self, name: str, found: PassResult) -> bool:
        """Return whether no manifest can ever list this segment, and count it if so."""
        if self._is_older(name):
            found.older += 1
        elif self._is_given_up(name):
            found.given_up += 1
        else:
            return False
        return True

    def _is_older(self, name: str) -> bool:
        """Return whether this segment precedes the store's first manifest."""
        older = (
            bool(self._closed)
            and self._headers[name].last < self._manifest(self._closed[0])[0].first
        )
        if older:
            self._skipped.add(self._keys[name])
        return older

    def _is_given_up(self, name: str) -> bool:
        """Return whether this segment was declared lost and its day closed without it."""
        header, key = self._headers[name], self._keys[name]
        if key in self._skipped:
            return True
        own = manifest_key(day_of(header.first_wall_us))
        since = self._closed[bisect_left(self._closed, own) :]
        gaps: Sequence[Item | ListedGap] = ()
        for manifest, _ in map(self._manifest, since):
            # A gap is listed under the day of the object after it, which may be a later day.
            if header.first <= manifest.last:
                gaps = manifest.gaps
                break
        else:
            if own in since:
                # The gap follows a closed day but precedes an open one, so no manifest has it yet.
                gaps = list_gaps(self._tier)
        lost = any(gap.first <= header.first and header.last <= gap.last for gap in gaps)
        if lost:
            self._skipped.add(key)
        return lost

    def _ship(self, name: str, found: PassResult, on_shipped: Callable[[str], None]) -> None:
        header, key = self._headers[name], self._keys[name]
        self._check_closed_day(header, key)
        self._check_no_overlap(key)
        try:
            _, data = encode_segment(self._directory.read(name), file=name)
        except FileNotFoundError:
            return
        except AuditDamaged as damage:
            found.damages.append(damage)
            return
        # Encoding took seconds, in which another shipper may have closed the day.
        self._list_manifests()
        if self._is_skipped(name, found):
            return
        self._check_closed_day(header, key)
        created = put(self._tier, key, data)
        # Check that the store was not unmounted during the put.
        self._claim(self._cluster)
        self._in_store.add(key)
        self._observe(shipped([Listed(key, len(data))]))
        if created:
            found.shipped.append(key)
            on_shipped(key)
        else:
            found.already_shipped += 1
        # Check again, since another node may have shipped an overlapping object meanwhile.
        self._check_no_overlap(key)

    def _check_closed_day(self, header: Header, key: str) -> None:
        """Raise AuditConflict if the segment's day was closed without this object."""
        closed = manifest_key(day_of(header.first_wall_us))
        if closed not in self._closed:
            return
        if key not in {item.key for item in self._manifest(closed)[0].objects}:
            raise AuditConflict(f"{self._tier.url}{closed} already exists and does not list {key}")

    def _check_no_overlap(self, key: str) -> None:
        """Raise AuditConflict if another object of the same hour overlaps this one's indexes."""
        ours = parse_key(Listed(key, 0))
        assert ours is not None
        for one in shipped(self._tier.list(key.rpartition("/")[0] + "/")):
            if one.key != key and one.first <= ours.last and ours.first <= one.last:
                raise AuditConflict(f"{self._tier.url}{one.key} overlaps this node's segment {key}")

    def _close(self, found: PassResult) -> None:
        previous, after, closed_until = NO_MANIFEST, None, ""
        if self._closed:
            manifest, previous = self._manifest(self._closed[-1])
            after, closed_until = manifest.last, manifest.day
        after_key = f"{RECORDS}day={closed_until}~" if closed_until else ""
        if self._probed_after != closed_until:
            # The oldest open day may predate this node's segments, so a new shipper must look it
            # up.
            self._observe(islice(self._objects(after_key), 1))
            self._probed_after = closed_until
        self._days = {day for day in self._days if day > closed_until}
        if len(self._days) < 2:
            # The newest day is never complete.
            return
        # List lazily and stop at the first gap, since every pass meets a gap that nobody can fill.
        objects = self._without_overlap(self._objects(after_key), after=after)
        for day in complete_days(objects, after=after, noted=list_gaps(self._tier)):
            if isinstance(day, Missing):
                found.missing.append(day)
                return
            items, gaps = tuple(map(self._item, day.objects)), tuple(map(self._gap_item, day.gaps))
            data = encode_manifest(Manifest(self._cluster, day.name, previous, items, gaps))
            key = manifest_key(day.name)
            if put(self._tier, key, data):
                found.closed.append(day.name)
            previous = sha256_of(data)
            self._closed.append(key)

    def _objects(self, after_key: str) -> Iterator[Shipped]:
        return filter(None, map(parse_key, self._tier.list(RECORDS, after=after_key)))

    def _without_overlap(
        self, objects: Iterable[Shipped], *, after: int | None
    ) -> Iterator[Shipped]:
        """Yield the objects. Raise AuditConflict if one overlaps its predecessor or a manifest."""
        for one in objects:
            if after is not None and one.first <= after:
                # `_check_no_overlap` covers only one hour.
                problem = f"records {one.first} to {min(one.last, after)} are duplicated"
                raise AuditConflict(f"{self._tier.url}{one.key}: {problem}")
            after = one.last
            yield one

    def _gap_item(self, one: ListedGap) -> Item:
        # Hash the newest version, as `verify` does: two operators may have declared the same gap.
        data = self._tier.read(one.key)
        return Item(one.key, one.first, one.last, len(data), sha256_of(data))

    def _item(self, one: Shipped) -> Item:
        hashes = self._tier.hashes(one.key) - {""}
        if len(hashes) > 1:
            raise AuditConflict(f"{self._tier.url}{one.key} has {len(hashes)} versions that differ")
        sha256 = next(iter(hashes), None) or sha256_of(self._tier.read(one.key))
        return Item(one.key, one.first, one.last, one.size, sha256)


def put(tier: ObjectStore, key: str, data: bytes) -> bool:
    """Write an object unless it exists, and return whether this call created it.

    Raise AuditConflict if the existing object differs.
    """
    sha256 = sha256_of(data)
    created = tier.put_new(key, data)
    # Check even after a successful put: a versioned bucket may have accepted a second version.
    hashes = tier.hashes(key)
    if not hashes:
        raise StoreUnavailable(f"{tier.url}{key} is missing right after its upload")
    if hashes == {sha256}:
        return created
    if len(hashes) > 1:
        problem: str | None = "its versions differ"
    elif key.startswith(RECORDS):
        # The object may lack its hash metadata, or hold the same records from another writer.
        problem = difference(tier.read(key), data, key=key)
    else:
        problem = None if tier.read(key) == data else "its bytes differ"
    if problem is not None:
        raise AuditConflict(
            f"{tier.url}{key} already exists with different content ({problem}); it was not changed"
        )
    return created


def run_with_retries(
    shipper: Shipper,
    *,
    backoff: Backoff,
    attempts_max: int | None,
    on_retry: Callable[[StoreUnavailable, float], None],
    sleep: Callable[[float], None] = time.sleep,
) -> PassResult:
    """Complete one pass, retrying outages. Raise StoreUnavailable after `attempts_max` failures."""
    while True:
        try:
            found = shipper.run_once()
        except StoreUnavailable as error:
            wait_s = backoff.next_s()
            if attempts_max is not None and backoff.failures >= attempts_max:
                raise
            on_retry(error, wait_s)
            sleep(wait_s)
        else:
            backoff.reset()
            return found
