"""A directory as a store, addresses of stores, the rules of a bucket, and the metrics' text."""

import errno
import fcntl
import os
import signal
import subprocess
import sys
from pathlib import Path
from threading import Barrier, Thread
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.audit.shipping.metrics import ShipMetrics
from raftlock.audit.shipping.shipper import Lag
from raftlock.audit.stores.ages import CLASSES, Ages, BadAge, Step, parse_ages
from raftlock.audit.stores.directory import FileStore
from raftlock.audit.stores.lifecycle import merged, rule_for
from raftlock.audit.stores.store import (
    BadStoreLocation,
    Listed,
    Place,
    StoreUnavailable,
    parse_place,
    sha256_of,
)
from tests.unit.forbidden import forbid


@pytest.fixture(params=["with hard links", "without hard links"])
def any_file_system(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a test twice, the second time as on exFAT or an SMB share."""
    if request.param == "without hard links":
        monkeypatch.setattr(os, "link", Mock(side_effect=OSError(errno.EPERM, "not permitted")))


@pytest.mark.usefixtures("any_file_system")
def test_key_is_written_only_once(tmp_path: Path) -> None:
    """The second put of a name changes nothing and says so; no temporary file stays."""
    tier = FileStore(tmp_path)

    puts = [tier.put_new("a/b", b"one"), tier.put_new("a/b", b"two")]

    assert (puts, tier.read("a/b"), tier.hashes("a/b")) == (
        [True, False],
        b"one",
        {sha256_of(b"one")},
    )
    assert {path.name for path in (tmp_path / "a").iterdir()} - {".lock"} == {"b"}
    assert [one.key for one in tier.list("")] == ["a/b"]


def test_without_hard_links_a_second_writer_waits_for_the_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Between the first one's look at the name and its rename, the folder is locked."""
    monkeypatch.setattr(os, "link", Mock(side_effect=OSError(errno.EOPNOTSUPP, "not supported")))
    rename = os.rename

    def locked_rename(source: Path, target: Path) -> None:
        with (tmp_path / ".lock").open("ab") as other, pytest.raises(BlockingIOError):
            fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
        rename(source, target)

    monkeypatch.setattr(os, "rename", renames := Mock(side_effect=locked_rename))

    assert (FileStore(tmp_path).put_new("a", b"one"), renames.call_count) == (True, 1)


def test_without_hard_links_and_locks_nothing_is_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing could keep two shippers from replacing each other's objects. The message says what is missing."""
    monkeypatch.setattr(os, "link", Mock(side_effect=OSError(errno.ENOSYS, "not implemented")))
    monkeypatch.setattr(fcntl, "flock", Mock(side_effect=OSError(errno.ENOLCK, "no locks")))

    with pytest.raises(StoreUnavailable, match="neither hard links nor file locks"):
        FileStore(tmp_path).put_new("a", b"one")
    assert list(FileStore(tmp_path).list("")) == []


KILLED = """
import os, signal, sys
from pathlib import Path
from raftlock.audit.stores.directory import FileStore

os.fsync = lambda _: os.kill(os.getpid(), signal.SIGKILL)
FileStore(Path(sys.argv[1])).put_new("a/b", b"one")
"""


def test_leftovers_of_a_killed_writer_are_removed(tmp_path: Path) -> None:
    """Whoever ships the same again does it. Other hidden files are not ours."""
    folder = tmp_path / "a"
    folder.mkdir()
    (folder / ".theirs.tmp").touch()
    killed = subprocess.run([sys.executable, "-c", KILLED, str(tmp_path)], check=False)
    left = len(list(folder.iterdir()))

    FileStore(tmp_path).put_new("a/b", b"one")

    assert (killed.returncode, left) == (-signal.SIGKILL, 2)
    assert sorted(path.name for path in folder.iterdir()) == [".theirs.tmp", "b"]


def test_files_of_an_active_writer_are_left_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """However long it takes: its file is locked."""
    tier, others = FileStore(tmp_path), FileStore(tmp_path)
    tier.put_new("a/first", b"")
    sync = os.fsync

    def slow(descriptor: int) -> None:
        monkeypatch.setattr(os, "fsync", sync)
        others.put_new("a/other", b"two")
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", slow)

    assert tier.put_new("a/b", b"one")
    assert sorted(path.name for path in (tmp_path / "a").iterdir()) == ["b", "first", "other"]


def test_a_file_that_was_taken_for_a_leftover_is_made_anew(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another shipper may come between its making and its lock."""
    tier, lock = FileStore(tmp_path), fcntl.flock

    def late(file: Any, operation: int) -> None:
        monkeypatch.setattr(fcntl, "flock", lock)
        FileStore(tmp_path).put_new("other", b"two")
        lock(file, operation)

    monkeypatch.setattr(fcntl, "flock", late)

    assert (tier.put_new("b", b"one"), tier.read("b")) == (True, b"one")


def test_store_url_ends_with_a_slash(tmp_path: Path) -> None:
    """Messages put a key behind it, so it ends with a slash, as a bucket's does."""
    assert [FileStore(path).url for path in (tmp_path, Path("/"))] == [
        f"file://{tmp_path}/",
        "file:///",
    ]


@pytest.mark.usefixtures("any_file_system")
def test_one_of_many_concurrent_writers_wins(tmp_path: Path) -> None:
    """Whoever comes first has written it whole; the others are told."""
    tier, start = FileStore(tmp_path), Barrier(8)
    results: list[tuple[bool, bytes]] = []

    def put(data: bytes) -> None:
        start.wait()
        results.append((tier.put_new("a/b", data), data))

    threads = [Thread(target=put, args=(bytes([i]) * 10_000,)) for i in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert [data for created, data in results if created] == [tier.read("a/b")]


def test_list_filters_by_prefix_and_start_key(tmp_path: Path) -> None:
    """Keys come in order, with their sizes; a prefix may end in the middle of a name."""
    tier = FileStore(tmp_path)
    for key in ("r/d=1/b", "r/d=1/a", "r/d=2/a", "x"):
        tier.put_new(key, key.encode())

    found = [
        list(tier.list("r/d")),
        list(tier.list("r/", after="r/d=1~")),
        list(tier.list("r/d=1/b")),
        list(tier.list("nothing/here")),
    ]

    one, two, three = Listed("r/d=1/a", 7), Listed("r/d=1/b", 7), Listed("r/d=2/a", 7)
    assert found == [[one, two, three], [three], [two], []]


def test_a_listing_survives_a_file_that_goes_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Old objects of a directory are deleted by whoever keeps it, also while somebody asks."""
    tier = FileStore(tmp_path)
    for key in ("r/a", "r/b", "r/c"):
        tier.put_new(key, b"x")
    stat = Path.stat

    def deleted_first(path: Path, **options: Any) -> Any:
        if path.name == "b":
            path.unlink(missing_ok=True)
        return stat(path, **options)

    monkeypatch.setattr(Path, "stat", deleted_first)

    assert [one.key for one in tier.list("r/")] == ["r/a", "r/c"]


def test_a_folder_that_may_not_be_read_is_not_empty(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who may not look into a day's folder is told so: its records are there."""
    tier = FileStore(tmp_path)
    for key in ("r/d=1/a", "r/d=2/b"):
        tier.put_new(key, b"x")
    forbid(tmp_path / "r/d=2", monkeypatch)

    with pytest.raises(StoreUnavailable, match="d=2: Permission denied"):
        list(tier.list("r/"))


@pytest.mark.parametrize("below", ["r", "r/d=1/a"])
def test_permission_error_is_not_treated_as_missing(
    below: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Since Python 3.14 `Path.is_dir` and `is_file` answer no to every error."""
    tier = FileStore(tmp_path)
    tier.put_new("r/d=1/a", b"x")
    forbid(tmp_path / below, monkeypatch)

    with pytest.raises(StoreUnavailable, match=f"{below}: Permission denied"):
        list(tier.list("r/"))


def test_byte_range_is_read(tmp_path: Path) -> None:
    """From an offset, so many bytes; what is not there is FileNotFoundError."""
    tier = FileStore(tmp_path)
    tier.put_new("a", b"0123456789")

    assert tier.read("a", start=3, size=4) == b"3456"
    with pytest.raises(FileNotFoundError):
        tier.read("b")
    assert tier.hashes("b") == frozenset()


@pytest.mark.parametrize(
    ("url", "place"),
    [
        ("s3://bucket", Place("s3", "bucket", "")),
        ("s3://bucket/a/b/", Place("s3", "bucket", "a/b/")),
        ("file:///var/a%20b", Place("file", "", "/var/a b")),
    ],
)
def test_addresses(url: str, place: Place) -> None:
    """A bucket with a prefix, or a directory."""
    assert parse_place(url) == place


@pytest.mark.parametrize(
    "url", ["", "bucket/a", "s3://", "file://host/a", "http://x/y", "s3://b/a?c"]
)
def test_invalid_address_is_refused_with_the_allowed_forms(url: str) -> None:
    """The message says the two forms, or what must not be in one."""
    with pytest.raises(
        BadStoreLocation, match=r"s3://BUCKET/PREFIX or file:///|cannot contain \? or #"
    ):
        parse_place(url)


_others = st.lists(
    st.fixed_dictionaries(
        {"ID": st.sampled_from(("x", "y", "z")), "Filter": st.just({"Prefix": ""})}
    ),
    max_size=3,
)


@given(
    others=_others,
    days=st.lists(st.integers(1, 999), unique=True, max_size=4).map(sorted),
    expire=st.sampled_from((0, 5_000)),
)
def test_setting_rules_is_idempotent(
    others: list[dict[str, Any]], days: list[int], expire: int
) -> None:
    """Other rules stay as they are and in their places; ours is there once."""
    steps = tuple(Step(d, c) for d, c in zip(days, CLASSES, strict=False))
    rule = rule_for("p/", Ages(steps, expire))

    once = merged(others, rule)

    assert merged(once, rule) == once
    assert [one for one in once if one["ID"] != rule["ID"]] == others
    assert [one["ID"] for one in once].count(rule["ID"]) == 1


@pytest.mark.parametrize(
    ("days", "expire"), [([90, 30], 0), ([30, 30], 0), ([30, 90], 90), ([30], 10)]
)
def test_lifecycle_ages_must_increase(days: list[int], expire: int) -> None:
    """A class comes later than the one before, and the end after all of them."""
    with pytest.raises(BadAge, match="days"):
        parse_ages([f"{d}:STANDARD_IA" for d in days], expire, "")


def test_the_metrics_show_the_lag_and_keep_it_over_an_outage(tmp_path: Path) -> None:
    """A failure after a pass leaves the last lag in the file: it goes on growing with the time."""
    counts, path = ShipMetrics(), tmp_path / "ship.prom"
    counts.write(path, Lag(2, 300, 10_000_000), now_s=15.0)
    counts.failures += 1

    counts.write(path, None, now_s=25.0)

    values = dict(
        line.split() for line in path.read_text().splitlines() if not line.startswith("#")
    )
    assert values == {
        "raftlock_audit_ship_shipped_total": "0",
        "raftlock_audit_ship_failures_total": "1",
        "raftlock_audit_ship_conflicts_total": "0",
        "raftlock_audit_ship_last_pass_timestamp_seconds": "0.0",
        "raftlock_audit_ship_lag_segments": "2",
        "raftlock_audit_ship_lag_bytes": "300",
        "raftlock_audit_ship_lag_seconds": "15.0",
    }
