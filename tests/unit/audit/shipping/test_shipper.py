"""Each segment is shipped once, whatever fails on the way, and what differs is never overwritten."""

import random
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.audit.shipping.backoff import BACKOFF_MAX_S, Backoff
from raftlock.audit.shipping.shipper import (
    AuditConflict,
    Lag,
    PassResult,
    Shipper,
    run_with_retries,
)
from raftlock.audit.shipping.verify import verify_archive
from raftlock.audit.stores.directory import FileStore
from raftlock.audit.stores.manifest import MANIFESTS, RECORDS, shipped
from raftlock.audit.stores.store import Listed, ObjectStore, StoreUnavailable
from tests.properties import examples
from tests.unit.audit.ship_kit import FEW, MemoryTier, ShakyTier, contents, files_of_days, node


@pytest.fixture
def tier() -> MemoryTier:
    """An empty store."""
    return MemoryTier()


def shipped_whole(folder: Path, files: dict[str, bytes]) -> dict[str, bytes]:
    """Return what a store holds that nothing happened to."""
    store = MemoryTier()
    Shipper(node(folder, files), store).run_once()
    return contents(store)


@pytest.fixture(scope="module")
def expected(tmp_path_factory: pytest.TempPathFactory) -> dict[str, bytes]:
    """What a store holds of three days."""
    return shipped_whole(tmp_path_factory.mktemp("expected"), files_of_days())


@pytest.fixture(scope="module")
def expected_few(tmp_path_factory: pytest.TempPathFactory) -> dict[str, bytes]:
    """What a store holds of three days with few segments."""
    return shipped_whole(tmp_path_factory.mktemp("few"), FEW)


def test_it_ships_each_segment_and_closes_each_day_that_is_over(
    tmp_path: Path, tier: MemoryTier
) -> None:
    """Three days of segments are one object each, and the two days that are over have manifests."""
    files = files_of_days()

    found = Shipper(node(tmp_path / "node"), tier).run_once()

    assert (len(found.shipped), found.closed) == (len(files), ["2026-11-25", "2026-11-26"])
    assert len(shipped(tier.list(RECORDS))) == len(files) > 20
    report = verify_archive(tier)
    assert (report.problems, report.objects, report.manifests) == ([], len(files), 2)
    assert report.open_objects == len([k for k in found.shipped if "day=2026-11-27" in k]) > 0


def test_a_second_pass_finds_nothing_to_do(tmp_path: Path, tier: MemoryTier) -> None:
    """What is there is seen by listing, by the same process and by a new one."""
    directory = node(tmp_path / "node")
    shipper = Shipper(directory, tier)
    before = (shipper.lag().segments, shipper.run_once(), contents(tier))

    again = [shipper.run_once(), Shipper(directory, tier).run_once()]

    assert before[0] == len(files_of_days())
    assert again == [PassResult(already_shipped=len(files_of_days()))] * 2
    assert contents(tier) == before[2]
    assert shipper.lag() == Lag()


@settings(max_examples=examples(30))
@given(st.integers(0, 1 << 32), st.integers(1, 3))
def test_store_converges_despite_failures_and_restarts(
    expected_few: dict[str, bytes], seed: int, nodes: int
) -> None:
    """Calls that fail before and behind their effect, shippers that die and others that begin: the same objects."""
    # Not hypothesis's own randoms: these let two of three calls fail whatever the weights, and no pass gets anywhere.
    rng = random.Random(seed)
    with TemporaryDirectory() as folder:
        store = MemoryTier()
        directories = [node(Path(folder) / f"node-{i}", FEW) for i in range(nodes)]
        trouble = iter(rng.choices(["", "before", "behind"], [94, 3, 3], k=2_000))
        shaky = ShakyTier(store, lambda: next(trouble, ""))
        shippers = [Shipper(directory, shaky) for directory in directories]
        for _ in count():
            which = rng.randrange(nodes)
            try:
                shippers[which].run_once()
            except StoreUnavailable:
                if rng.random() < 0.3:
                    shippers[which] = Shipper(directories[which], shaky)
            else:
                break

        assert contents(store) == expected_few


@settings(max_examples=examples(8))
@given(st.data())
def test_nodes_with_partial_logs_together_ship_everything(
    expected_few: dict[str, bytes], data: st.DataObject
) -> None:
    """Where each segment is on one node at least, the store ends complete, in whatever order they come."""
    names = sorted(FEW)
    # The first is on both: the store would begin where the first to close a day begins.
    where = data.draw(
        st.lists(st.sampled_from((1, 2, 3)), min_size=len(names), max_size=len(names))
    )
    where[0] = 3
    with TemporaryDirectory() as folder:
        store = MemoryTier()
        for bit in (1, 2, 1, 2):
            has = {n: FEW[n] for n, w in zip(names, where, strict=True) if w & bit}
            Shipper(node(Path(folder) / f"node-{bit}", has), store).run_once()

        assert contents(store) == expected_few


def test_shipper_memory_does_not_grow_with_the_store(tmp_path: Path, tier: MemoryTier) -> None:
    """Its node deletes what is old; days that are closed are not needed either."""
    files = sorted(files_of_days(length=600).items())
    directory, kept = node(tmp_path, {}), list[int]()
    shipper = Shipper(directory, tier)
    for begin in range(0, len(files), 10):
        for name in directory.list():
            (tmp_path / name).unlink()
        node(tmp_path, dict(files[begin : begin + 10]))
        shipper.run_once()
        shipper.run_once()
        parts = vars(shipper).values()
        kept.append(sum(len(part) for part in parts if isinstance(part, dict | set)))

    # Three things of each segment that the node has, the open day, and the first and the last manifest.
    assert (len(list(tier.list(MANIFESTS))), max(kept)) == (4, 3 * 10 + 3)


def test_a_day_with_a_hole_stays_open_until_another_node_fills_it(
    tmp_path: Path, tier: MemoryTier, expected: dict[str, bytes]
) -> None:
    """No manifest says that a day is whole when it is not, and it says which indexes are missing."""
    files = files_of_days()
    hole = sorted(files)[3]
    found = Shipper(
        node(tmp_path / "a", {n: d for n, d in files.items() if n != hole}), tier
    ).run_once()
    held_up = ([(m.first, m.last) for m in found.missing], list(tier.list(MANIFESTS)))

    filled = Shipper(node(tmp_path / "b"), tier).run_once()

    first, last = (int(part) for part in hole.removesuffix(".seg").split("-")[1:])
    assert held_up == ([(first, last)], [])
    assert filled.closed == ["2026-11-25", "2026-11-26"]
    assert contents(tier) == expected


def test_unfilled_gap_does_not_cause_a_full_listing(tmp_path: Path) -> None:
    """Each pass meets it again, and must not take longer with each day that passes."""
    files = files_of_days()
    hole = sorted(files)[3]
    listed: list[str] = []

    class Counting(MemoryTier):
        def list(self, prefix: str, *, after: str = "") -> Iterator[Listed]:
            for one in super().list(prefix, after=after):
                listed.extend([one.key] if prefix == RECORDS else [])
                yield one

    directory = node(tmp_path, {name: data for name, data in files.items() if name != hole})
    shipper = Shipper(directory, Counting())
    shipper.run_once()
    listed.clear()
    again = shipper.run_once()

    assert [one.day for one in again.missing] == ["2026-11-25"]
    assert 0 < len(listed) < len(files) // 2


def test_a_new_shipper_names_a_hole_in_days_that_its_node_has_deleted(
    tmp_path: Path, tier: MemoryTier
) -> None:
    """All that the node still has is of one day, and the open day before it is seen in the store."""
    files = dict(sorted(files_of_days().items()))
    hole = list(files)[3]
    Shipper(node(tmp_path / "a", {n: d for n, d in files.items() if n != hole}), tier).run_once()

    found = Shipper(node(tmp_path / "b", dict(list(files.items())[-2:])), tier).run_once()

    first, last = (int(part) for part in hole.removesuffix(".seg").split("-")[1:])
    assert [(m.first, m.last) for m in found.missing] == [(first, last)]


def test_a_day_that_does_not_follow_the_last_manifest_stays_open(
    tmp_path: Path, tier: MemoryTier
) -> None:
    """What was removed since from the beginning of the next day is missing, and no manifest hides it."""
    files = dict(sorted(files_of_days().items()))
    closed = Shipper(node(tmp_path / "a", dict(list(files.items())[:20])), tier).run_once().closed
    behind = [one for one in shipped(tier.list(RECORDS)) if one.day > closed[-1]]
    del tier.objects[behind[0].key]

    found = Shipper(node(tmp_path / "b", dict(list(files.items())[20:])), tier).run_once()

    assert closed == ["2026-11-25"]
    assert [(m.first, m.last) for m in found.missing] == [(behind[0].first, behind[0].last)]
    assert found.closed == []


def test_conflicting_object_raises_an_alarm_and_is_kept(
    tmp_path: Path, tier: MemoryTier, expected: dict[str, bytes]
) -> None:
    """An object that somebody changed is never overwritten."""
    key = next(key for key in sorted(expected) if key.startswith(RECORDS))
    tier.put_new(key, b"something else")
    directory = node(tmp_path / "node")
    # It did not see it in its listing: as if it came in between.
    shipper = Shipper(directory, BlindTier(tier))

    with pytest.raises(AuditConflict, match="different content"):
        shipper.run_once()
    assert tier.read(key) == b"something else"


def test_a_bucket_with_versions_is_not_overwritten_unseen(
    tmp_path: Path, expected: dict[str, bytes]
) -> None:
    """Where a second put of a name works, what differs is noticed after it; the same once more is no alarm."""
    key = next(key for key in sorted(expected) if key.startswith(RECORDS))
    for there, alarm in ((b"something else", True), (expected[key], False)):
        tier = MemoryTier(versions=True)
        tier.put_new(key, there)
        shipper = Shipper(node(tmp_path / f"node-{alarm}"), BlindTier(tier))

        if alarm:
            with pytest.raises(AuditConflict, match="different content"):
                shipper.run_once()
        else:
            shipper.run_once()
        assert tier.objects[key] == [there, expected[key]]


class BlindTier(ShakyTier):
    """A store whose listing is behind."""

    def __init__(self, inner: ObjectStore) -> None:
        super().__init__(inner, lambda: "")

    def list(self, prefix: str, *, after: str = "") -> Iterator[Listed]:
        """Return nothing."""
        return iter(())


@pytest.mark.parametrize("seed", range(2, 8))
def test_other_records_of_the_same_indexes_are_an_alarm(
    tmp_path: Path, tier: MemoryTier, seed: int
) -> None:
    """A node whose segments have other digests ships nothing over the others', before a day is closed and after."""
    files = files_of_days()
    first_day = dict(sorted(files.items())[:8])
    theirs = node(tmp_path / "b", dict(sorted(files_of_days(seed=seed).items())[:8]))
    ours = {"open": first_day, "closed": files}
    for when, has in ours.items():
        Shipper(node(tmp_path / when, has), tier).run_once()
        before = contents(tier)

        with pytest.raises(
            AuditConflict, match="overlaps this node's segment" if when == "open" else "."
        ):
            Shipper(theirs, tier).run_once()
        assert contents(tier) == before


def test_duplicate_indexes_keep_the_day_open(tmp_path: Path, tier: MemoryTier) -> None:
    """In another hour than their own nobody looked when they were put. It is a conflict, and no hole to give up."""
    files = dict(sorted(files_of_days().items()))
    Shipper(node(tmp_path / "a", dict(list(files.items())[:8])), tier).run_once()
    one = shipped(tier.list(RECORDS))[1]
    again = f"{RECORDS}day={one.day}/hour=23/{one.first:020d}-{one.last:020d}-{'0' * 64}.parquet"
    tier.put_new(again, b"")

    with pytest.raises(AuditConflict, match=f"{one.first} to {one.last} are duplicated"):
        Shipper(node(tmp_path / "b", files), tier).run_once()
    assert list(tier.list(MANIFESTS)) == []


@pytest.mark.parametrize("versions", [False, True])
def test_another_cluster_is_refused(tmp_path: Path, versions: bool) -> None:
    """A place holds the records of one cluster, also where a bucket with versions would take those of two."""
    tier = MemoryTier(versions=versions)
    Shipper(node(tmp_path / "a"), tier).run_once()
    there = {key: list(data) for key, data in tier.objects.items()}
    other = node(tmp_path / "b", files_of_days(cluster="f" * 32))

    with pytest.raises(AuditConflict, match="another cluster"):
        Shipper(other, tier).run_once()
    assert tier.objects == there


@pytest.mark.parametrize("when", ["between two passes", "in the middle of one"])
def test_upload_to_a_bare_mount_point_does_not_count_as_shipped(tmp_path: Path, when: str) -> None:
    """Segments do not count as shipped while the target directory is unmounted, or the node would delete its only copy."""
    files, mount = dict(sorted(files_of_days().items())), tmp_path / "mount"
    tier = FileStore(mount)
    shipper = Shipper(node(tmp_path / "node", dict(list(files.items())[:8])), tier)
    shipper.run_once()
    node(tmp_path / "node", files)

    def unmount(_: str = "") -> None:
        mount.rename(tmp_path / "away")
        mount.mkdir()

    if when == "between two passes":
        unmount()
    with pytest.raises(StoreUnavailable, match="has disappeared"):
        shipper.run_once(on_shipped=unmount)
    there = shipper.waiting()[1]
    mount.rename(tmp_path / "bare")
    (tmp_path / "away").rename(mount)

    assert there == len(shipped(tier.list(RECORDS)))
    assert shipper.run_once().already_shipped == there
    assert verify_archive(tier).objects == len(files)


def test_a_damaged_segment_is_named_and_the_rest_is_shipped(
    tmp_path: Path, tier: MemoryTier
) -> None:
    """One bad block holds up its own day only; another node can ship that segment."""
    directory = node(tmp_path / "node")
    name = sorted(files_of_days())[2]
    broken = bytearray(directory.read(name))
    broken[300] ^= 1
    (directory.path / name).write_bytes(broken)

    found = Shipper(directory, tier).run_once()

    assert [damage.file for damage in found.damages] == [name]
    assert (len(found.shipped), found.closed) == (len(files_of_days()) - 1, [])


def test_a_segment_that_the_node_deletes_meanwhile_is_passed_over(
    tmp_path: Path, tier: MemoryTier
) -> None:
    """A node at its disk limit deletes segments while the shipper catches up. The shipper skips them instead of crashing."""
    directory = node(tmp_path / "node")
    shipper, names = Shipper(directory, tier), sorted(files_of_days())

    def on_shipped(_: str) -> None:
        (directory.path / names[5]).unlink(missing_ok=True)
        shipper.waiting()

    found = shipper.run_once(on_shipped=on_shipped)

    assert len(found.shipped) == len(names) - 1


def test_segments_from_before_the_stores_first_closed_day_are_not_shipped(
    tmp_path: Path, tier: MemoryTier
) -> None:
    """A closed day stays as it is: what is older than the first manifest is counted, and left out."""
    files = files_of_days()
    late = dict(sorted(files.items())[2:])
    Shipper(node(tmp_path / "late", late), tier).run_once()

    found = Shipper(whole := node(tmp_path / "whole"), tier).run_once()

    assert (found.shipped, found.older, found.already_shipped) == ([], 2, len(late))
    assert Shipper(whole, tier).lag() == Lag()
    assert verify_archive(tier).problems == []


def test_retries_back_off_and_stop_at_the_attempt_limit(tmp_path: Path) -> None:
    """The waits lie below a limit that doubles up to a bound; after the last attempt the failure comes out."""
    shipper = Shipper(node(tmp_path / "node"), ShakyTier(MemoryTier(), lambda: "before"))
    waits: list[float] = []

    with pytest.raises(StoreUnavailable):
        run_with_retries(
            shipper,
            backoff=Backoff(random.Random(1)),
            attempts_max=12,
            on_retry=lambda error, wait_s: None,
            sleep=waits.append,
        )

    limits = [min(BACKOFF_MAX_S, 0.5 * 2**i) for i in range(11)]
    assert all(wait <= limit for wait, limit in zip(waits, limits, strict=True))
    assert max(waits) > BACKOFF_MAX_S / 2
