"""The tally agrees with the stories of the single locks, and stays small whatever comes."""

import re
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from raftlock.audit.analysis.lock_history import (
    EXPIRED,
    NOT_ACCEPTED,
    Holding,
    LockHistory,
    milliseconds,
)
from raftlock.audit.analysis.report import BINS_MAX, BoundedTable, LockUsage, Tally, Timeline
from raftlock.audit.query.rows import rows_of
from raftlock.audit.segments.format import decode_records, encode_record
from raftlock.audit.segments.reader import missing_text
from raftlock.cli.audit.output.report_page import page
from raftlock.cli.audit.report import as_text, to_json
from tests.unit.audit.kit import records


def rows(seed: int) -> list[dict[str, Any]]:
    """Return the rows of a random log."""
    return [
        row
        for recorded in records(seed)
        for record in decode_records(encode_record(recorded), file="x", offset=0)
        for row in rows_of(record)
    ]


@given(seed=st.integers(0, 30))
def test_tally_matches_the_lock_histories(seed: int) -> None:
    """For each lock: grants, queued acquires, expiries and the time held are those that its story tells."""
    tally = Tally()
    tally.add(rows(seed))

    for name, use in tally.uses.top(10):
        story = list(
            LockHistory().episodes(row for row in rows(seed) if row.get("resource") == name)
        )
        holds = [c for c in story if isinstance(c, Holding)]
        over = [(c.offered or c.since, c.until) for c in holds if c.until is not None]
        held_ms = sum(milliseconds(since or "", until) for since, until in over)
        assert (use.granted, use.queued, use.expired, round(use.held_ms, 3)) == (
            len(holds),
            len(story) - len(holds) + sum(c.waited_ms is not None for c in holds),
            sum(c.end in (EXPIRED, NOT_ACCEPTED) for c in holds),
            round(held_ms, 3),
        )
    told = sum(bin_["granted"] for bin_ in tally.timeline.bins)
    assert told == sum(use.granted for _, use in tally.uses.top(10))


@given(st.lists(st.integers(0, 10**6), min_size=1).map(sorted))
def test_a_timeline_keeps_every_count_in_few_bins(seconds: list[int]) -> None:
    """However long it is: nothing is lost, there are at most 240 bins, and each stands where it belongs."""
    timeline = Timeline()
    for one in seconds:
        timeline.add(float(one), "x")

    assert sum(b["x"] for b in timeline.bins) == len(seconds)
    assert len(timeline.bins) <= BINS_MAX
    for number, found in enumerate(timeline.bins):
        low = timeline.start + number * timeline.width_s
        assert found["x"] == sum(low <= one < low + timeline.width_s for one in seconds)


def test_names_beyond_the_bound_are_dropped_and_reported() -> None:
    """A busy name outlives a thousand that come once, the table stays small, and `cut` says that it was cut."""
    names: BoundedTable[LockUsage] = BoundedTable(LockUsage, lambda use: use.weight, size_max=10)
    for number in range(1_000):
        names["busy"].granted += 1
        names[f"once-{number}"].granted += 1

    assert (len(names) <= 20, names.cut, names.top(1)) == (
        True, True, [("busy", LockUsage(granted=1_000))],
    )  # fmt: skip


def test_the_page_stands_alone_and_shows_names_as_text() -> None:
    """Nothing is fetched from anywhere, and a name that is HTML is shown as it is."""
    tally = Tally()
    evil = "<script>alert(1)</script>"
    tally.add([{**row, "resource": evil} if "resource" in row else row for row in rows(3)])

    text = page(tally, source="here", top=3, warnings=[missing_text(3, 4)])

    assert evil not in text
    assert "&lt;script&gt;" in text
    assert re.findall(r"(?:src|href)=|https?://|@import|url\(", text) == []
    assert "The records 3 to 4 are missing" in text


def test_text_and_json_list_the_same_locks() -> None:
    """The table names what the JSON does, in the same order; no records is one line."""
    tally = Tally()
    tally.add(rows(5))

    hot = [one["resource"] for one in to_json(tally, 3)["hot"]]
    lines = as_text(tally, 3).split("\n\n")[1].splitlines()

    assert [line.split()[0] for line in lines[1:]] == hot
    assert as_text(Tally(), 3) == "no records"
    assert "no records" in page(Tally(), source="here", top=3)


def test_unreleased_lock_is_the_longest_hold() -> None:
    """What is not over counts up to the last record, also who waits for it; among durations that ended it is none."""
    day = "2026-11-25T"
    grant = {
        "operation": "acquire",
        "status": "OK",
        "owner": "gone",
        "token": 7,
        "resource": "stuck",
    }
    wait = {"operation": "acquire", "status": "QUEUED", "owner": "ann", "resource": "stuck"}
    short = {"operation": "acquire", "status": "OK", "owner": "bob", "token": 8, "resource": "fine"}
    over = {"operation": "release", "status": "OK", "token": 8, "resource": "fine"}
    tally = Tally()
    tally.add(
        [
            {**grant, "time": f"{day}10:00:00.000000Z"},
            {**wait, "time": f"{day}10:30:00.000000Z", "session": 1, "slot": 0, "n": 1},
            {**short, "time": f"{day}10:59:59.000000Z"},
            {**over, "time": f"{day}11:00:00.000000Z"},
        ]
    )
    tally.finish()

    found = to_json(tally, 3)

    assert [(h["resource"], h["ms"], h["end"]) for h in found["longest_holds"]] == [
        ("stuck", 3_600_000, "not over yet"),
        ("fine", 1_000, "released"),
    ]
    assert [(w["owner"], w["ms"], w["end"]) for w in found["longest_waits"]] == [
        ("ann", 1_800_000, "not over yet")
    ]
    assert (found["contended"][0]["waited_ms"], found["still_held"]) == (1_800_000, 1)
    assert (sum(tally.hold_times.values()), sum(tally.wait_times.values())) == (1, 0)


def test_counts_of_refusals_add_up_as_denials() -> None:
    """A record that counts 300 refusals stands for 300 among what was denied; its address is a host already."""
    tally = Tally()
    row = {
        "time": "2026-11-25T09:46:40.000000Z", "operation": "refusals", "status": "OVERLOADED", "reason": "queue",
        "principal": "ann", "address": "10.0.0.1",
    }  # fmt: skip
    tally.add([{**row, "count": 300}, {**row, "count": 12}])

    assert to_json(tally, 3)["denied"] == [
        {"operation": "refusals", "status": "OVERLOADED", "who": "ann", "host": "10.0.0.1", "count": 312}
    ]  # fmt: skip
    assert "refusals OVERLOADED  ann     10.0.0.1    312" in as_text(tally, 3)
    cells = r'>10\.0\.0\.1</td>\s*<td data-as="count" class="n">312</td>'
    assert re.search(cells, page(tally, source="here", top=3))
