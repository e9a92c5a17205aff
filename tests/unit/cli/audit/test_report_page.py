"""The page of `raftlock audit report` can be read: as many rows as asked for, one unit a column, labels with room."""

import re
from datetime import UTC, datetime
from itertools import pairwise
from typing import Any

import pytest

from raftlock.audit.analysis.report import Tally
from raftlock.cli.audit.output.report_page import page
from raftlock.cli.audit.output.report_plots import TICKS, clock_labels, duration_labels, scale
from raftlock.cli.audit.output.report_text import in_words, time_span

SECOND, MINUTE, HOUR, DAY = 1_000.0, 60_000.0, 3_600_000.0, 86_400_000.0


def tally_of(*rows: dict[str, Any]) -> Tally:
    """Return a tally of rows, one a second."""
    tally = Tally()
    tally.add(
        [
            {"status": "OK", "time": f"2026-11-25T10:00:{second:02}.000000Z", **row}
            for second, row in enumerate(rows)
        ]
    )
    tally.finish()
    return tally


def grant(number: int) -> dict[str, Any]:
    """Return the row of a grant of a lock of its own."""
    return {"operation": "acquire", "resource": f"order:{number}", "owner": "ann", "token": number}


def test_every_table_has_as_many_rows_as_asked_for() -> None:
    """The locks asked for most, and the longest holds, of 30."""
    tally = tally_of(*map(grant, range(30)))

    rows = {top: page(tally, source="here", top=top).count('<td data-as="lock"') for top in (2, 17)}

    assert rows == {2: 4, 17: 34}


def test_rare_outcomes_get_their_own_plot() -> None:
    """One forced release among grants is a line as high as its plot; what did not happen has none."""
    force = {"operation": "force_release", "resource": "order:1", "token": 1, "reason": "gone"}

    text = page(tally_of(grant(1), force, grant(2)), source="here", top=3)

    assert re.findall(r'stroke:var\(--(\w+)\).*? d="(.*?)"', text) == [("forced", "M1.5 1v-1")]


def test_the_page_says_which_locks_it_is_about() -> None:
    """Whoever gets it does not see the command."""
    text = page(tally_of(grant(1), grant(2)), source="here", top=3, prefix="<order:")

    assert "2 records from here, only locks with the prefix &lt;order:</p>" in text


def test_outcomes_are_labelled_in_plain_words() -> None:
    """A hold and a wait that have not ended, and a wait whose record has a fixed reason."""
    queued = {**grant(1), "status": "QUEUED", "session": 1, "n": 1}
    timeout = {**queued, "operation": "timeout", "status": "OK", "slot": 0}
    tally = tally_of(grant(1), {**queued, "slot": 0}, {**queued, "slot": 1}, timeout)

    outcomes = re.findall(r'data-as="outcome".*?>(.*?)<', page(tally, source="here", top=3))

    assert outcomes == ["still held", "timed out", "still waiting"]


def test_a_column_has_one_unit() -> None:
    """That of its longest time. What would be nothing in it keeps its own."""
    rows = [
        ("a", 1_185, 139.2 * SECOND, 26 * HOUR),
        ("b", 7, 56.0 * SECOND, 3 * HOUR),
        ("c", 0, 0.0, 20.0),
    ]

    assert in_words(rows) == [
        ("a", "1,185", "139.200 s", "26.0 h"),
        ("b", "7", "56.000 s", "3.0 h"),
        ("c", "0", "0.000 s", "0.020 s"),
    ]


def test_a_time_alone_has_the_unit_that_suits_it() -> None:
    """The next one is used from ten of it on."""
    times = (0.4, 1.0, 599 * SECOND, 10 * MINUTE, 10 * HOUR, 10 * DAY)

    assert [time_span(ms) for ms in times] == [
        "< 0.001 s", "0.001 s", "599.000 s", "10.0 min", "10.0 h", "10.0 d",
    ]  # fmt: skip


def test_an_axis_has_few_round_numbers() -> None:
    """From 0 to the first that is not below the value."""
    assert [list(scale(most)) for most in (0, 1, 9, 67, 1_001)] == [
        [0, 1], [0, 1], [0, 5, 10], [0, 20, 40, 60, 80], [0, 500, 1_000, 1_500],
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("minutes", "labels"),
    [
        (0.5, ["22:50:00", "22:50:10", "22:50:20", "22:50:30"]),
        (100, ["23:00", "23:30", "19 Dec", "00:30"]),
        (5 * 1_440, ["19 Dec", "20 Dec", "21 Dec", "22 Dec", "23 Dec"]),
    ],
)
def test_the_clock_is_labelled_at_round_times(minutes: float, labels: list[str]) -> None:
    """Midnight is a date."""
    start = datetime(2026, 12, 18, 22, 50, tzinfo=UTC).timestamp()

    assert [label for _, label in clock_labels(start, start + minutes * 60)] == labels


def test_labels_of_durations_are_round_and_have_room() -> None:
    """Whatever the bars are: no two labels are nearer to each other than a label is wide on a phone."""
    assert duration_labels(1, 11) == [
        (0.0, "1 ms"), (pytest.approx(0.332, abs=0.001), "10 ms"), (pytest.approx(0.664, abs=0.001), "100 ms"),
        (pytest.approx(0.997, abs=0.001), "1 s"),
    ]  # fmt: skip
    for high in range(2, 40):
        places = [at for at, _ in duration_labels(0, high)]
        assert all(b - a >= 1 / (TICKS + 1) for a, b in pairwise(places))
