"""Verifies a store: object hashes, the segment and manifest chains, and missing or extra objects.

It never writes, and reports what it could not check.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from raftlock.audit.segments.format import HEADER_SIZE, AuditDamaged, decode_header
from raftlock.audit.segments.reader import Directory
from raftlock.audit.shipping.compare import difference
from raftlock.audit.shipping.lost_ranges import GAPS, Gap, decode_gap, list_gaps, parse_gap_key
from raftlock.audit.shipping.parquet import Origin, encode_segment, hours_of, origin_of, read_schema
from raftlock.audit.stores.manifest import (
    CLUSTER_KEY,
    MANIFESTS,
    NO_MANIFEST,
    RECORDS,
    Item,
    Manifest,
    Shipped,
    decode_manifest,
    encode_cluster,
    key_of,
    manifest_day,
    manifest_key,
    parse_key,
    shipped,
)
from raftlock.audit.stores.store import HIDDEN, NO_CHANGES, Frozen, Listed, ObjectStore, sha256_of


@dataclass(slots=True)
class ArchiveReport:
    """The result of verifying a store."""

    objects: int = 0
    size: int = 0
    first: int = 0
    """The first index of the oldest object; 0 if there is none."""
    last: int = 0
    manifests: int = 0
    digest: str = NO_MANIFEST
    """The hash of the newest manifest, which covers all days up to it."""
    closed_until: str = ""
    open_objects: int = 0
    """Objects without a manifest, checked only against their metadata and the segment chain."""
    late: int = 0
    """Objects that arrived just as a manifest declared them lost or began after them. Not damage.
    """
    compared: int = 0
    """Segments of a node whose objects hold the same records."""
    not_compared: int = 0
    """Segments of a node whose objects are frozen or not in the store."""
    cold: int = 0
    """Objects in a cold storage class that were not downloaded: checked by name and size only."""
    cold_size: int = 0
    frozen: int = 0
    """Objects that were to be read, but need a restore first: checked by name and size only."""
    versions_listed: bool = True
    """False if the store denied that: objects behind delete markers may have gone unnoticed."""
    gaps: list[Gap] = field(default_factory=list)
    """Declared gaps, each with its actual range. Not damage."""
    problems: list[tuple[str, str]] = field(default_factory=list)
    """Pairs of key and description."""


def verify_archive(
    tier: ObjectStore,
    *,
    since: str = "",
    anchor: str = "",
    cold: bool = False,
    progress: Callable[[str], None] = lambda _: None,
) -> ArchiveReport:
    """Verify a store, oldest first, continuing after damage so that all of it is reported.

    Objects of days before `since` are ignored, as they may have expired. `anchor` is an earlier
    digest that must be in the manifest chain. `cold` also downloads objects in cold storage
    classes. `progress` receives each key. Raise StoreUnavailable or StoreRefused.
    """
    report = ArchiveReport()
    after = f"{RECORDS}day={since}" if since else ""
    manifests, unread = _manifests(tier, report, anchor)
    objects = shipped(tier.list(RECORDS, after=after))
    hidden, overwritten = _versions(tier, after, report)
    named = {item.key: item for m in manifests if m.day >= since for item in m.objects}
    late = _compare_names(objects, named, report, manifests, unread)
    declarations = _gaps(tier, manifests, report)
    # A hidden object is also missing from the listing: name it once, with the cause.
    others = [problem for problem in report.problems if problem[0] not in hidden]
    report.problems = [*((key, HIDDEN) for key in sorted(hidden)), *others]
    report.objects, report.size = len(objects), sum(one.size for one in objects)
    origins: dict[str, Origin] = {}
    for one in objects:
        if one.cold and not cold and one.key not in overwritten:
            report.cold += 1
            report.cold_size += one.size
            continue
        progress(one.key)
        origin = _object(tier, one, named.get(one.key), report)
        if origin is not None:
            origins[one.key] = origin
    _chain([one for one in objects if one.key not in late], origins, declarations, report)
    clusters = {o.cluster for o in origins.values()} | {m.cluster for m in manifests}
    clusters |= {gap.cluster for gap in report.gaps}
    _one_cluster(tier, clusters, report)
    return report


def compare_with_node(tier: ObjectStore, directory: Directory, report: ArchiveReport) -> None:
    """Compare a node's segments with their objects, in whatever storage class: both must hold the same records."""
    stored = shipped(tier.list(RECORDS))
    keys = {one.key for one in stored}
    wrong = {key for key, _ in report.problems}
    for first, last, name in directory.segments():
        key = ""
        try:
            data = directory.read(name)
            key = key_of(decode_header(data[:HEADER_SIZE], file=name))
            if key not in keys:
                # Either it is not shipped yet, or an object with another key covers its indexes.
                at = bisect_right(stored, last, key=lambda one: one.first)
                if at and stored[at - 1].last >= first:
                    problem = f"this node has a different segment for these indexes: {key}"
                    report.problems.append((stored[at - 1].key, problem))
                else:
                    report.not_compared += 1
                continue
            theirs = tier.read(key)
            _, ours = encode_segment(data, file=name)
        except Frozen:
            report.not_compared += 1
            continue
        except FileNotFoundError:
            # Deleted meanwhile, by the node's retention or the store's lifecycle rules.
            continue
        except AuditDamaged as damage:
            report.problems.append((key or name, damage.problem))
            continue
        if key in wrong and theirs != ours:
            # Already reported. Do not parse it: pyarrow aborts on some damaged footers.
            continue
        if differs := difference(theirs, ours, key=key):
            report.problems.append((key, f"does not match this node's segment: {differs}"))
        else:
            report.compared += 1


def _versions(tier: ObjectStore, after: str, report: ArchiveReport) -> tuple[set[str], set[str]]:
    """Return the keys behind delete markers and the overwritten records, and report overwritten manifests.

    Object Lock protects versions, not names: anybody who may write can cover an object with a marker or a new version.
    """
    listings = [tier.changes(RECORDS, after=after), tier.changes(MANIFESTS), tier.changes(GAPS)]
    report.versions_listed = None not in listings
    records, manifests, gaps = (listing or NO_CHANGES for listing in listings)
    for key, read_first in manifests.overwritten.items():
        if key in manifests.hidden:
            continue
        try:
            if read_first() != tier.read(key):
                report.problems.append((key, "overwritten: it differs from its first version"))
        except Frozen:
            report.problems.append(
                (key, "overwritten, and one of its versions is archived and cannot be compared")
            )
    hidden = {key for key in records.hidden if parse_key(Listed(key, 0))}
    hidden |= {key for key in manifests.hidden if manifest_day(key)}
    hidden |= {key for key in gaps.hidden if parse_gap_key(Listed(key, 0))}
    return hidden, set(records.overwritten)


def _read_json(tier: ObjectStore, key: str, report: ArchiveReport) -> bytes | None:
    """Read a manifest or declaration. An archived one is a problem, as other checks need it."""
    try:
        return tier.read(key)
    except Frozen:
        problem = "archived and unreadable: restore it, and limit lifecycle rules to records/"
        report.problems.append((key, problem))
        return None


def _manifests(
    tier: ObjectStore, report: ArchiveReport, anchor: str
) -> tuple[list[Manifest], set[str]]:
    """Check the manifest chain. Return the manifests, and the keys of archived ones."""
    found: list[Manifest] = []
    unread: set[str] = set()
    digests: set[str] = set()
    previous: str | None = NO_MANIFEST
    last: int | None = None
    for listed in tier.list(MANIFESTS):
        if manifest_day(listed.key) is None:
            report.problems.append((listed.key, "not a manifest"))
            continue
        data = _read_json(tier, listed.key, report)
        if data is None:
            unread.add(listed.key)
            previous = last = None
            continue
        report.digest = sha256_of(data)
        try:
            manifest = decode_manifest(data, file=listed.key)
        except AuditDamaged as damage:
            report.problems.append((listed.key, damage.problem))
            previous, last = report.digest, None
            continue
        if previous is not None and manifest.previous != previous:
            problem = f"broken hash chain: expects the previous manifest to be {manifest.previous[:16]}..., but it is {previous[:16]}..."
            report.problems.append((listed.key, problem))
        elif last is not None and manifest.first != last + 1:
            problem = f"starts at index {manifest.first}, but the previous manifest ends at {last}"
            report.problems.append((listed.key, problem))
        previous, last = report.digest, manifest.last
        digests.add(report.digest)
        found.append(manifest)
    report.manifests = len(found)
    report.closed_until = found[-1].day if found else ""
    if anchor and anchor not in digests:
        report.problems.append((MANIFESTS, f"no manifest has the anchor digest {anchor[:16]}..."))
    return found, unread


def _compare_names(
    objects: Iterable[Shipped],
    named: dict[str, Item],
    report: ArchiveReport,
    manifests: Sequence[Manifest],
    unread: set[str],
) -> set[str]:
    """Compare the listing with the manifests. Return the keys of objects that arrived late."""
    late = set()
    keys = {one.key for one in objects}
    days = {manifest.day for manifest in manifests}
    for key in named.keys() - keys:
        report.problems.append((key, "listed in a manifest but missing from the store"))
    for one in objects:
        if one.key in named:
            item = named[one.key]
            if (item.first, item.last, item.size) != (one.first, one.last, one.size):
                report.problems.append(
                    (one.key, "its index range or size does not match the manifest")
                )
            continue
        if manifest_key(one.day) in unread:
            continue
        if _is_late(one, manifests):
            late.add(one.key)
        elif one.day in days:
            report.problems.append((one.key, "not listed in the manifest for its day"))
        elif one.day <= report.closed_until:
            problem = f"{manifest_key(one.day)} is missing, although later days have manifests"
            report.problems.append((one.key, problem))
        else:
            report.open_objects += 1
    report.problems.sort()
    report.late = len(late)
    return late


def _is_late(one: Shipped, manifests: Sequence[Manifest]) -> bool:
    """Return whether a manifest declared an object's records lost, or started after them.

    This happens when one shipper closes a day while another's upload is in flight.
    """
    if manifests and manifests[0].previous == NO_MANIFEST and one.last < manifests[0].first:
        return True
    gaps = (gap for manifest in manifests for gap in manifest.gaps)
    return any(gap.first <= one.first and one.last <= gap.last for gap in gaps)


def _gaps(tier: ObjectStore, manifests: Iterable[Manifest], report: ArchiveReport) -> list[Gap]:
    """Return all gap declarations, checking those that manifests list."""
    declarations: list[Gap] = []
    named = [item for manifest in manifests for item in manifest.gaps]
    stored = {one.key for one in list_gaps(tier)}
    for key in sorted({item.key for item in named} - stored):
        report.problems.append((key, "listed in a manifest but missing from the store"))
    for key in sorted(stored):
        data = _read_json(tier, key, report)
        if data is None:
            continue
        # One declaration may cover several gaps, if part of its range was shipped after all.
        items = [item for item in named if item.key == key]
        if any(item.sha256 != sha256_of(data) for item in items):
            report.problems.append((key, "the content does not match the hash in its manifest"))
        try:
            declarations.append(decode_gap(data, file=key))
        except AuditDamaged as damage:
            report.problems.append((key, damage.problem))
        else:
            report.gaps += [declarations[-1]._replace(first=i.first, last=i.last) for i in items]
    return declarations


def _object(
    tier: ObjectStore, one: Shipped, item: Item | None, report: ArchiveReport
) -> Origin | None:
    """Check one object. Return its metadata if its content is intact."""
    try:
        data = tier.read(one.key)
    except Frozen:
        report.frozen += 1
        return None
    except FileNotFoundError:
        report.problems.append((one.key, "deleted during verification"))
        return None
    recorded = {item.sha256} if item is not None else tier.hashes(one.key) - {""}
    if recorded and recorded != {sha256_of(data)}:
        who = "its manifest" if item is not None else "its metadata"
        report.problems.append((one.key, f"the content does not match the hash in {who}"))
        # Do not parse it: pyarrow aborts on some damaged footers.
        return None
    try:
        origin = origin_of(read_schema(data, file=one.key), file=one.key)
        others = hours_of(data, file=one.key) - {f"{one.day}T{one.hour:02d}"}
    except AuditDamaged as damage:
        report.problems.append((one.key, damage.problem))
        return None
    if (origin.first, origin.last, origin.segment) != (one.first, one.last, one.segment):
        report.problems.append((one.key, "its metadata does not match its name"))
    if others:
        # Queries prune objects by the hour in their keys, and would miss these records.
        report.problems.append((one.key, f"contains records from another hour, {min(others)}"))
    return origin


def _one_cluster(tier: ObjectStore, clusters: set[str], report: ArchiveReport) -> None:
    """Check that everything belongs to the cluster that claimed the store."""
    try:
        claim = tier.read(CLUSTER_KEY)
    except FileNotFoundError:
        report.problems.append((CLUSTER_KEY, "missing from the store"))
        return
    others = sorted(cluster for cluster in clusters if encode_cluster(cluster) != claim)
    if others:
        problem = f"the store has records of another cluster, {others[0][:16]}..."
        report.problems.append((CLUSTER_KEY, problem))


def _chain(
    objects: list[Shipped],
    origins: dict[str, Origin],
    declarations: list[Gap],
    report: ArchiveReport,
) -> None:
    """Check that each object continues the previous one, by its key and its metadata."""
    if objects:
        report.first, report.last = objects[0].first, objects[-1].last
    for before, one in pairwise(objects):
        origin = origins.get(one.key)
        if one.first > before.last + 1 and _is_given_up(before, one, declarations, report):
            continue
        if one.first > before.last + 1:
            problem = f"records {before.last + 1} to {one.first - 1} are missing before this object"
        elif one.first <= before.last:
            problem = f"records {one.first} to {min(one.last, before.last)} are duplicated"
        elif origin is not None and origin.previous != before.segment:
            problem = "broken hash chain: its segment does not follow the previous object's"
        else:
            continue
        report.problems.append((one.key, problem))


def _is_given_up(
    before: Shipped, one: Shipped, declarations: list[Gap], report: ArchiveReport
) -> bool:
    """Return whether the gap between two objects was declared, by the manifest if there is one."""
    first, last = before.last + 1, one.first - 1
    if one.day <= report.closed_until:
        return any((gap.first, gap.last) == (first, last) for gap in report.gaps)
    declaration = next(
        (
            declaration
            for declaration in declarations
            if declaration.first <= first and last <= declaration.last
        ),
        None,
    )
    if declaration is not None:
        report.gaps.append(declaration._replace(first=first, last=last))
    return declaration is not None
