"""Audit rows, `history`, the report and a replay, for names with several holders."""

import pytest

from raftlock.admin.replay import changes, locks_of
from raftlock.audit.analysis.lock_history import LockHistory
from raftlock.audit.analysis.report import Tally
from raftlock.cli.audit.history import in_words
from raftlock_wire.messages import Op
from tests.unit.audit.query.test_rows import of_entry
from tests.unit.locks.kit import ADDRESS, Log

READ, GPUS = ("r", 1, 0), ("gpus", 3, 8)


class Story:
    """A table, and the rows of everything that was done to it."""

    def __init__(self):
        self.log, self.rows = Log(), []
        for _ in range(3):
            self.log.open()

    def do(self, op, *fields):
        request = (int(op), 0 if Op.EXPIRE_LOCK <= op < Op.WRITE_KEYS else 7, *fields)
        rows = of_entry(self.log, ("", ADDRESS, request))
        self.rows += rows
        return rows

    def claim(self, session, *claims, slot=0, wait_ms=0, holding=()):
        terms = (f"o{session}", 5_000, wait_ms, None, holding)
        return self.do(Op.ACQUIRE_CLAIMS, session, slot, 1, claims, *terms)

    def history(self, resource, skipped=0):
        rows = [row for row in self.rows[skipped:] if row.get("resource") == resource]
        return list(LockHistory().episodes(rows))


@pytest.fixture
def story():
    return Story()


def columns(rows, *names):
    return [tuple(row.get(name) for name in names) for row in rows]


def test_each_name_has_its_own_row_from_the_acquire_to_the_release(story):
    story.claim(1, READ, GPUS)
    story.do(Op.RELEASE, "gpus", 1_001)

    assert columns(story.rows, "operation", "resource", "token", "shared", "weight", "limit") == [
        ("acquire", "r", 1_001, True, None, None),
        ("acquire", "gpus", 1_001, None, 3, 8),
        ("release", "r", 1_001, True, None, None),
        ("release", "gpus", 1_001, None, 3, 8),
    ]
    assert not any("gpus" in str(row) for row in story.rows if row["resource"] == "r")


def test_a_refusal_names_the_holder_only_of_the_name_in_the_way(story):
    story.claim(1, READ)

    rows = story.claim(2, GPUS, ("r", 1, 1))

    assert columns(rows, "resource", "status", "held_by") == [
        ("gpus", "HELD", None),
        ("r", "HELD", "o1"),
    ]


@pytest.mark.parametrize("skipped", [0, 2], ids=["whole", "without the acquires"])
def test_holders_of_a_shared_name_overlap_in_its_history(story, skipped):
    story.claim(1, READ)
    story.claim(2, READ)
    story.do(Op.CHANGE_METADATA, "r", 1_001, 1, {"v": "1"})
    story.do(Op.EXPIRE_LOCK, "r", 1_002, 6)
    story.do(Op.RELEASE, "r", 1_001)

    told = [(one.owner, one.end, one.shared, one.metadata) for one in story.history("r", skipped)]

    assert told == [("o2", "expired", True, None), ("o1", "released", True, {"v": "1"})]


def test_history_describes_a_deadlock(story):
    story.claim(1, READ)
    story.claim(1, ("r", 1, 1), GPUS, slot=1, wait_ms=9_000, holding=(("r", 1_001),))
    story.do(Op.END_DEADLOCK, ((1, 1, 1, "r", 1_001),))

    (line,) = map(in_words, story.history("gpus"))

    assert line.endswith(
        "deadlock (o1 waits for 'r', which o1 holds); weight 3 of limit 8; with 1 other name"
    )


def test_a_waiter_of_an_ended_session_did_not_time_out_with_the_one_before_it(story):
    story.claim(1, READ)
    story.claim(2, ("r", 1, 1), wait_ms=9_000)
    story.claim(3, READ, wait_ms=9_000)
    story.log.close(3)

    rows = story.do(Op.WAIT_TIMEOUT, 2, 0, 1)

    assert columns(rows, "operation", "owner") == [("timeout", "o2"), ("wait_end", "o3")]


def test_the_report_counts_each_holder_and_each_name(story):
    story.claim(1, READ)
    story.claim(2, READ)
    story.claim(3, ("r", 1, 1), GPUS, wait_ms=9_000)
    story.do(Op.RELEASE, "r", 1_001)
    tally = Tally()

    tally.add(story.rows)
    tally.finish()

    assert (tally.still_held, sum(tally.hold_times.values()), len(tally.holds)) == (1, 1, 2)
    assert sorted(wait.resource for wait in tally.waits) == ["gpus", "r"]


def test_a_replay_lists_and_compares_every_holder(story):
    story.claim(1, READ)
    story.claim(2, READ, GPUS)
    before = list(locks_of(story.log.table))
    story.do(Op.RELEASE, "r", 1_002)

    found = changes(before, locks_of(story.log.table))

    assert [(grant.resource, grant.owner) for grant, _ in before] == [
        ("gpus", "o2"),
        ("r", "o1"),
        ("r", "o2"),
    ]
    assert [(one.resource, one.before.owner, one.after) for one in found] == [
        ("gpus", "o2", None),
        ("r", "o2", None),
    ]
