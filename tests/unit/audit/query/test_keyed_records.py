"""The audit shows a keyed acquire as an ordinary one."""

from raftlock.audit.analysis.report import Tally
from raftlock.audit.segments.results import encode_results
from raftlock_wire.codec import unpack
from raftlock_wire.messages import Op
from tests.unit.audit.query.test_claim_records import Story, columns

READ, WRITE = ("r", 1, 0), ("r", 1, 1)


def keyed(story, key, *claims, wait_ms=0):
    return story.do(Op.ACQUIRE_KEYED, key * 16, claims, "me", 5_000, wait_ms, None)


def test_a_keyed_grant_is_stored_compactly_and_has_the_row_of_an_acquire():
    story, ordinary = Story(), Story()
    (row,) = keyed(story, b"k", WRITE)
    (expected,) = ordinary.do(Op.ACQUIRE, 1, 0, 1, "r", "me", 5_000, 0, None)

    assert row == expected | {"session": 0}
    assert unpack(encode_results(story.log.last)) == (((1_000, 0),), ())


def test_history_and_report_follow_keyed_grants_repeats_refusals_and_waits():
    story = Story()
    for _ in range(2):
        keyed(story, b"a", READ, ("s", 1, 1))
    keyed(story, b"b", WRITE)
    for key in (b"c", b"c", b"d"):
        keyed(story, key, WRITE, wait_ms=9_000)
    story.do(Op.RELEASE, "r", 1_001)
    story.do(Op.WAIT_TIMEOUT, 5, 0, 1)
    rows = [row for row in story.rows if row["resource"] == "r"]

    assert columns(rows, "operation", "status", "session", "repeated") == [
        ("acquire", "OK", 0, None),
        ("acquire", "OK", 0, True),
        ("acquire", "HELD", 0, None),
        ("acquire", "QUEUED", 4, None),
        ("acquire", "QUEUED", 4, None),
        ("acquire", "QUEUED", 5, None),
        ("release", "OK", None, None),
        ("grant", "OK", 4, None),
        ("timeout", "OK", 5, None),
    ]
    first, timed_out, second = story.history("r")
    assert (first.refused, timed_out.session, second.session, second.ttl_ms) == (1, 5, 4, 5_000)
    tally = Tally()
    tally.add(rows)
    assert (tally.uses["r"].refused, tally.uses["r"].queued) == (1, 2)


def test_a_cancel_shows_what_it_ended_and_why():
    story = Story()
    for key in (b"a", b"b"):
        keyed(story, key, WRITE, wait_ms=9_000)
    rows = [
        row
        for key in (b"b", b"a")
        for row in story.do(Op.CANCEL_KEYED, key * 16, (WRITE,), "me", 5_000, 9_000, None)
    ]

    assert columns(rows, "operation", "resource", "owner", "reason") == [
        ("cancel", "r", "me", None),
        ("wait_end", "r", "me", "it was cancelled"),
        ("cancel", "r", "me", None),
        ("end", "r", "me", "it was cancelled"),
    ]
    assert len(story.history("r")) == 2
