"""Leaders that are lost again and again are worth a line, at most one a minute."""

from raftlock.server.election_log import (
    CHANGES_MIN,
    LEADERLESS_S,
    WARN_EVERY_S,
    WINDOW_S,
    Elections,
)


def test_first_leader_is_not_counted_as_a_change() -> None:
    """A start, a change, and another one are no trouble; nor is the same leader, nor none."""
    elections = Elections()

    assert [elections.led(t, term=term, leader=1) for t, term in ((0, 5), (1, 6), (2, 7), (3, 7))] == [0] * 4  # fmt: skip
    assert elections.led(4, term=8, leader=0) == 0


def test_frequent_leader_changes_are_logged_once_a_minute() -> None:
    """From the third on; those of a minute later are counted together."""
    elections = Elections()
    said = [elections.led(10.0 * n, term=n + 1, leader=1 + n % 2) for n in range(12)]

    assert CHANGES_MIN == 3
    assert said == [0, 0, 0, 3, 0, 0, 0, 0, 0, 9, 0, 0]
    assert WARN_EVERY_S == 60


def test_old_leader_changes_do_not_count() -> None:
    """One each two minutes is never three within five."""
    elections = Elections()
    said = [elections.led(n * (WINDOW_S / 2 + 1), term=n + 1, leader=1) for n in range(20)]

    assert said == [0] * 20


def test_missing_leader_is_logged_every_minute() -> None:
    """Not an election, and not what was before the last leader."""
    elections = Elections()
    assert [elections.no_leader(now_s) for now_s in (0, 1, LEADERLESS_S - 1)] == [0, 0, 0]
    elections.led(LEADERLESS_S, term=1, leader=2)

    began_s = 100
    said = {s: elections.no_leader(began_s + s) for s in range(200)}

    assert {s: told for s, told in said.items() if told} == {10: 10, 70: 70, 130: 130, 190: 190}
