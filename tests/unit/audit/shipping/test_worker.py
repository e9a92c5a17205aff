"""The worker passes as the node says, counts each failure by its kind, and waits longer after it."""

import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftlock.audit.shipping.backoff import Backoff
from raftlock.audit.shipping.shipper import AuditConflict, Shipper
from raftlock.audit.shipping.worker import LEAD, STAND_BY, STANDBY_EVERY_S, Leadership, Worker
from raftlock.audit.stores.store import StoreRefused, StoreUnavailable
from tests.unit.audit.ship_kit import MemoryTier, ShakyTier, contents, files_of_days, node


def worker_of(
    make: Callable[[], Any], *, order: str = LEAD
) -> tuple[Worker, Leadership, list[dict[str, Any]]]:
    """Return a worker, who tells it what, and what it says."""
    orders, said = Leadership(), list[dict[str, Any]]()
    orders.take(order + "\n")
    backoff = Backoff(random.Random(1))
    return Worker(make, orders, said.append, every_s=7, backoff=backoff), orders, said


def test_leader_pass_reports_shipped_segments_and_backlog(tmp_path: Path) -> None:
    """Each segment is named once; then nothing waits, and the next pass is after the interval."""
    tier = MemoryTier()
    worker, _, said = worker_of(lambda: Shipper(node(tmp_path), tier))

    wait_s = worker.step(leads=True)

    keys = [line["key"] for line in said if line["event"] == "shipped"]
    assert keys == sorted(key for key in contents(tier) if key.startswith("records/"))
    waits = [line["segments"] for line in said if line["event"] == "stands"]
    assert waits == [*reversed(range(len(keys))), 0]
    assert (wait_s, said[-1]["passed"], said[-1]["there"]) == (7, True, len(keys))
    spans = [line["shipped"] for line in said if line["event"] == "stands"]
    last = max(int(name[27:47]) for name in files_of_days())
    assert ([len(span) for span in spans], spans[-1]) == ([1] * len(spans), [(1, last)])


def test_standby_fills_only_gaps_behind_the_newest_shipped_segment(tmp_path: Path) -> None:
    """Of a hole in the middle and of what is newer than the store, it ships the hole, and closes no day."""
    tier, files = MemoryTier(), dict(sorted(files_of_days().items()))
    names = list(files)
    leaders = [n for i, n in enumerate(names[:-3]) if i != 4]
    Shipper(node(tmp_path / "leader", {n: files[n] for n in leaders}), tier).run_once()
    before = contents(tier)
    worker, _, said = worker_of(
        lambda: Shipper(node(tmp_path / "other", files), tier), order=STAND_BY
    )

    wait_s = worker.step(leads=False)

    [key] = [line["key"] for line in said if line["event"] == "shipped"]
    assert key.split("/")[-1].startswith(names[4].removeprefix("audit-").removesuffix(".seg"))
    assert {name: contents(tier)[name] for name in before} == before
    assert (len(contents(tier)), wait_s) == (len(before) + 1, STANDBY_EVERY_S)


def test_deposed_leader_stops_between_segments(tmp_path: Path) -> None:
    """The order comes while a segment is put: that one is whole, and no other is begun."""
    tier = MemoryTier()
    worker, orders, said = worker_of(
        lambda: Shipper(node(tmp_path), ShakyTier(tier, lambda: orders.take(STAND_BY) or ""))
    )

    worker.step(leads=True)

    assert [key for key in contents(tier) if key.startswith("records/")] == []
    assert said[-1]["segments"] == len(files_of_days())


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (StoreUnavailable("x"), "unavailable"),
        (StoreRefused("x"), "refused"),
        (AuditConflict("x"), "conflict"),
    ],
)
def test_failure_is_reported_by_kind_and_backs_off(error: Exception, kind: str) -> None:
    """It neither ends the process nor is tried again at once; where the store cannot be opened, it is opened anew."""
    tries = []

    def make() -> Any:
        tries.append(1)
        raise error

    worker, _, said = worker_of(make)

    waits = [worker.step(leads=True) for _ in range(3)]

    assert said == [{"event": "failed", "kind": kind, "why": "x"}] * 3
    assert (len(tries), all(wait > 0 for wait in waits)) == (3, True)


def test_backlog_is_reported_during_a_store_outage(tmp_path: Path) -> None:
    """A segment that comes while the store is away waits; those that were seen there do not."""
    files, fails = dict(sorted(files_of_days().items())), [""]
    names = list(files)
    folder = node(tmp_path, {n: files[n] for n in names[:-2]})
    worker, _, said = worker_of(lambda: Shipper(folder, ShakyTier(MemoryTier(), lambda: fails[0])))
    worker.step(leads=True)
    fails[0] = "before"
    node(tmp_path, files)

    worker.step(leads=True)

    size = sum(len(files[n]) for n in names[-2:])
    assert (said[-1]["segments"], said[-1]["size"], said[-1]["passed"]) == (2, size, False)


def test_failed_pass_reports_no_gaps(tmp_path: Path) -> None:
    """What keeps a day open is still missing while the store is away: an alert on it must not end."""
    files, fails = files_of_days(), [""]
    folder = node(tmp_path, {name: files[name] for name in files if name != sorted(files)[3]})
    worker, _, said = worker_of(lambda: Shipper(folder, ShakyTier(MemoryTier(), lambda: fails[0])))
    worker.step(leads=True)
    missing = said[-1]["missing"]
    fails[0] = "before"

    worker.step(leads=True)

    assert (missing > 0, said[-1]["event"], "missing" in said[-1]) == (True, "stands", False)


def test_shipped_ranges_are_unknown_until_the_store_is_reached(tmp_path: Path) -> None:
    """A shipper that starts in an outage must not say that nothing was shipped: the node would drop what was."""
    fails = ["before"]
    shipper = Shipper(node(tmp_path), ShakyTier(MemoryTier(), lambda: fails[0]))
    worker, _, said = worker_of(lambda: shipper)

    worker.step(leads=True)
    away = said[-1]["shipped"]
    fails[0] = ""
    worker.step(leads=False)

    assert (away, said[-1]["shipped"]) == (None, [])
