"""What no node has any more: one who says so gets the days behind it closed, and `verify` goes on telling it."""

import json
from itertools import pairwise
from operator import itemgetter
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from click.testing import CliRunner, Result
from hypothesis import given
from hypothesis import strategies as st

from raftlock.audit.segments.format import decode_header
from raftlock.audit.segments.reader import Directory
from raftlock.audit.shipping.lost_ranges import (
    GAPS,
    Gap,
    NotMissing,
    encode_gap,
    gap_key,
    give_up,
    holes,
)
from raftlock.audit.shipping.shipper import Shipper
from raftlock.audit.shipping.verify import verify_archive
from raftlock.audit.stores.manifest import MANIFESTS, RECORDS, day_of, shipped
from raftlock.cli.main import main
from tests.unit.audit.kit import CLUSTER
from tests.unit.audit.ship_kit import FEW, MemoryTier, files_of_days, node


def gap(first: int, last: int) -> Gap:
    """Return a note."""
    return Gap(CLUSTER, first, last, "the store was away", "ann@ops", "2026-11-28T08:00:00Z")


def indexes(name: str) -> tuple[int, int]:
    """Return what a segment's file holds."""
    first, last = name.removesuffix(".seg").split("-")[1:]
    return int(first), int(last)


def without(lost: set[int], files: dict[str, bytes] | None = None) -> dict[str, bytes]:
    """Return the segments of three days but for some, by their place."""
    whole = sorted((files or files_of_days()).items())
    return {n: d for i, (n, d) in enumerate(whole) if i not in lost}


def given_up(folder: Path, lost: set[int], files: dict[str, bytes] | None = None) -> MemoryTier:
    """Return a store that was closed over what is lost."""
    tier = MemoryTier()
    shipper = Shipper(node(folder, without(lost, files)), tier)
    shipper.run_once()
    for hole in list(holes(shipped(tier.list(RECORDS)))):
        give_up(tier, gap(hole.first, hole.last))
    shipper.run_once()
    return tier


@given(st.sets(st.integers(1, len(FEW) - 2), min_size=1))
def test_days_close_and_losses_are_reported_for_any_lost_range(lost: set[int]) -> None:
    """Whole days too, and what is lost where one day ends and the next begins."""
    with TemporaryDirectory() as folder:
        tier = given_up(Path(folder), lost, FEW)

    report = verify_archive(tier)
    objects = shipped(tier.list(RECORDS))
    days = sorted({one.day for one in objects})
    assert report.problems == []
    assert [(g.first, g.last) for g in report.gaps] == [
        (a.last + 1, b.first - 1) for a, b in pairwise(objects) if a.last + 1 < b.first
    ]
    assert report.manifests == len(days) - 1


def test_late_segment_is_skipped(tmp_path: Path) -> None:
    """Its day has its manifest. It waits for nothing, and the node may delete it."""
    lost = {3, 4}
    tier = given_up(tmp_path / "a", lost)
    before = dict(tier.objects)
    late = Shipper(node(tmp_path / "b"), tier)

    found, lag = late.run_once(), late.lag()

    assert (found.given_up, found.shipped, tier.objects) == (len(lost), [], before)
    assert (lag.segments, late.spans()) == (0, [(1, indexes(max(files_of_days()))[1])])
    assert Shipper(node(tmp_path / "b"), tier).lag().segments == 0


def test_late_last_segment_of_a_closed_day_does_not_block_shipping(tmp_path: Path) -> None:
    """Its hole belongs to the next day, which is still open: no manifest names the gap yet."""
    files, tier = files_of_days(), MemoryTier()
    names = sorted(files)
    days = [day_of(decode_header(files[n], file=n).first_wall_us) for n in names]
    last = days.count(days[0]) - 1
    early = node(tmp_path / "a", {n: files[n] for n in names[: last + 3] if n != names[last]})
    Shipper(early, tier).run_once()
    give_up(tier, gap(*indexes(names[last])))
    Shipper(early, tier).run_once()

    found = Shipper(node(tmp_path / "b"), tier).run_once()

    assert (found.given_up, found.closed) == (1, ["2026-11-26"])
    assert verify_archive(tier).problems == []


@pytest.mark.parametrize("lost", [0, 3])
def test_a_day_that_is_closed_while_a_segment_is_read_stays_as_it_is(
    tmp_path: Path, lost: int
) -> None:
    """Two nodes ship: what the one closes without a segment, the other one must not bring any more."""
    tier, name = MemoryTier(), sorted(files_of_days())[lost]
    leader = Shipper(node(tmp_path / "a", without({lost})), tier)
    if lost:
        leader.run_once()
        give_up(tier, gap(*indexes(name)))

    class Slow(Directory):
        def read(self, name: str) -> bytes:
            leader.run_once()
            return super().read(name)

    found = Shipper(Slow(node(tmp_path / "b").path), tier).run_once()

    assert (found.shipped, found.older + found.given_up) == ([], 1)
    assert verify_archive(tier).problems == []


def test_an_object_that_came_too_late_is_no_damage(tmp_path: Path) -> None:
    """It was on its way when its day was closed without it: before the first manifest, and in a hole that was given up."""
    tier, whole = given_up(tmp_path / "a", {0, 1, 3, 4}), MemoryTier()
    Shipper(node(tmp_path / "b"), whole).run_once()
    for one in itemgetter(0, 3)(shipped(whole.list(RECORDS))):
        tier.put_new(one.key, whole.read(one.key))

    report = verify_archive(tier)

    assert (report.problems, report.late, len(report.gaps)) == ([], 2, 1)


def test_segment_that_arrives_in_time_is_shipped(tmp_path: Path) -> None:
    """The day is closed as if nothing had been lost."""
    tier, whole = MemoryTier(), MemoryTier()
    Shipper(node(tmp_path / "a", without({3})), tier).run_once()
    give_up(tier, gap(*indexes(sorted(files_of_days())[3])))

    Shipper(node(tmp_path / "b"), tier).run_once()
    Shipper(node(tmp_path / "b"), whole).run_once()

    assert {k: v for k, v in tier.objects.items() if not k.startswith(GAPS)} == whole.objects
    assert verify_archive(tier).problems == []


def test_gap_marker_for_present_records_is_not_reported_as_loss(tmp_path: Path) -> None:
    """Anybody who writes to the store can put one. It is no loss, and hides none that a manifest does not know."""
    tier = given_up(tmp_path, {3})
    told = verify_archive(tier).gaps
    everything = gap(1, 10**18)
    tier.put_new(gap_key(1, 10**18), encode_gap(everything))
    closed, *_, opened, _ = shipped(tier.list(RECORDS))[1:]

    whole = verify_archive(tier)
    del tier.objects[opened.key]
    given = verify_archive(tier)
    del tier.objects[closed.key]
    lost = verify_archive(tier)

    assert (whole.gaps, whole.problems, given.problems) == (told, [], [])
    assert given.gaps == [*told, everything._replace(first=opened.first, last=opened.last)]
    assert (
        f"records {closed.first} to {closed.last} are missing before this object"
        in dict(lost.problems).values()
    )


@pytest.mark.parametrize("how", ["removed", "changed"])
def test_tampered_gap_marker_is_reported(tmp_path: Path, how: str) -> None:
    """Who wants to hide a loss has to write every manifest since anew."""
    tier = given_up(tmp_path, {3})
    key = next(iter(tier.list(GAPS))).key
    if how == "removed":
        del tier.objects[key]
    else:
        tier.objects[key] = [tier.objects[key][0].replace(b"ann", b"bob")]

    assert key in [where for where, _ in verify_archive(tier).problems]


def test_only_a_gap_can_be_declared_lost(tmp_path: Path) -> None:
    """What is there, what a manifest vouches for, and what was given up already cannot."""
    tier = given_up(tmp_path, {3})
    first, last = indexes(sorted(files_of_days())[3])
    removed = shipped(tier.list(RECORDS))[1]
    del tier.objects[removed.key]

    with pytest.raises(NotMissing, match="already has a manifest"):
        give_up(tier, gap(removed.first, removed.last))
    with pytest.raises(NotMissing, match="already declared lost"):
        give_up(tier, gap(first, last))
    for one in list(tier.list(MANIFESTS)):
        del tier.objects[one.key]
    with pytest.raises(NotMissing, match=f"gaps: {removed.first}-{removed.last}, {first}-{last}"):
        give_up(tier, gap(first, last + 1))


def test_gap_after_expired_days_can_be_declared_lost(tmp_path: Path) -> None:
    """`ship` counts it from the last manifest, also when no object of that day is left."""
    names = sorted(files_of_days())
    tier = MemoryTier()
    Shipper(node(tmp_path / "a", {n: files_of_days()[n] for n in names[:20]}), tier).run_once()
    for one in shipped(tier.list(RECORDS)):
        del tier.objects[one.key]
    later = Shipper(node(tmp_path / "b", {n: files_of_days()[n] for n in names[20:]}), tier)
    [missing] = later.run_once().missing

    give_up(tier, gap(missing.first, missing.last))

    assert later.run_once().closed == [missing.day]


@pytest.mark.parametrize("at_once", [False, True])
def test_versioned_bucket_gets_one_gap_marker(tmp_path: Path, at_once: bool) -> None:
    """Who repeats it since the answer was lost is told so; two at the same moment do not stop the manifests."""
    tier = MemoryTier(versions=True)
    shipper = Shipper(node(tmp_path, without({3})), tier)
    shipper.run_once()
    note = gap(*indexes(sorted(files_of_days())[3]))
    give_up(tier, note)

    if at_once:
        tier.put_new(gap_key(note.first, note.last), encode_gap(note._replace(by="bob@ops")))
    else:
        with pytest.raises(NotMissing, match="was already declared lost"):
            give_up(tier, note._replace(at="2026-11-28T08:00:09Z"))

    assert shipper.run_once().closed == ["2026-11-25", "2026-11-26"]
    assert verify_archive(tier).problems == []


def audit(*arguments: object) -> Result:
    """Run `raftlock audit …`."""
    return CliRunner().invoke(main, ["audit", *map(str, arguments)])


def test_command_suggested_by_ship_declares_the_gap_lost(tmp_path: Path) -> None:
    """`ship` names the hole and the way out of it; `verify` names who took it."""
    node(tmp_path / "data" / "audit", without({3}))
    url = (tmp_path / "store").as_uri()
    ship = ("ship", "--data", tmp_path / "data", "--to", url, "--once", "--nice", 0)
    first, last = indexes(sorted(files_of_days())[3])

    named = audit(*ship).output
    refused = audit("verify", "--from", url)
    hole = (f"{first}-{last}", "--to", url)
    silent = audit("give-up", *hole, "--reason", " ")
    written = audit("give-up", *hole, "--reason", "x", "--encryption", "AES256")
    wrong = audit("give-up", f"{last}-{first}", "--to", url, "--reason", "x")
    noted = audit("give-up", *hole, "--reason", "the disk burnt")
    again = audit("give-up", *hole, "--reason", "the disk burnt")
    closed = audit(*ship).output
    verified = audit("verify", "--from", url, "--json")

    assert f"raftlock audit give-up {first}-{last}" in named
    assert (refused.exit_code, silent.exit_code, wrong.exit_code) == (1, 2, 2)
    assert "--encryption: applies only to an S3 bucket" in written.stderr
    assert (noted.exit_code, again.exit_code) == (0, 1)
    assert "wrote the manifest for 2026-11-25\nwrote the manifest for 2026-11-26" in closed
    assert verified.exit_code == 0
    assert [(g["first"], g["reason"]) for g in json.loads(verified.stdout)["gaps"]] == [
        (first, "the disk burnt")
    ]
