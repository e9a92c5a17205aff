"""The revs that a leader knows without the table, against the table."""

import random
from unittest.mock import patch

import pytest

from raftlock.locks import LockTable
from raftlock.replica.leases import first_revs
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.first_revs import FirstRevs
from raftlock_wire.messages import Op
from tests.unit.replica.leases.test_late_arming import ALL_AT_ONCE, Leader, S, command

MUCH_LATER_US = 200_000 * S


def all_expires(leader: Leader) -> list[tuple[str, int, int]]:
    """Return (resource, token, rev) of the Expire of each lease."""
    while leader.leases.arm_slice(leader.table, MUCH_LATER_US):
        pass
    due = leader.leases.due(leader.table, MUCH_LATER_US)
    return [one[2:] for one in due if one[0] == Op.EXPIRE_LOCK]


@pytest.mark.parametrize("seed", range(40))
def test_an_expire_names_the_rev_that_the_table_has(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After grants, offers, changes and renewals in the log, some of them while another node led."""
    monkeypatch.setattr(first_revs, "GRANTS_MIN", 1)
    rng, leader = random.Random(seed), Leader(ahead_us=ALL_AT_ONCE, logged_ms=0)
    for entry in range(1, 6):
        some = [command(rng, leader.table, 4 * entry + n) for n in range(4)]
        if rng.random() < 0.85:
            leader.apply(*some)
        else:
            with patch.object(leader, "leases", Deadlines()):
                leader.apply(*some)
            leader.elect()

    expires = all_expires(leader)

    grants = [leader.table.grant(resource) for resource, _, _ in expires]
    assert expires == [grant[:3] for grant in grants if grant]


def test_leases_that_were_granted_together_end_without_a_look_into_the_table() -> None:
    """That is what it is for."""
    leader = Leader(ahead_us=ALL_AT_ONCE, logged_ms=60_000)
    leader.apply(*[(int(Op.ACQUIRE), 1, 1, n, 1, str(n), "me", 500, 0, None) for n in range(20)])

    with patch.object(LockTable, "revs_of", side_effect=AssertionError):
        expires = all_expires(leader)

    assert [rev for _, _, rev in expires] == [leader.table.applied_index] * 20


def test_the_oldest_ranges_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    """Beyond their bound. Tokens before, between and behind the ranges are not known."""
    monkeypatch.setattr(first_revs, "RANGES_MAX", 4)
    revs = FirstRevs()

    for rev in range(1, 6):
        revs.add(range(100 * rev, 100 * rev + 10), rev)

    assert revs.get_all([100, 209, 300, 309, 310, 299, 509, 510]) == [0, 0, 3, 3, 0, 0, 5, 0]


@pytest.mark.parametrize(
    ("armed", "known"), [(5, [1, 2, 3, 4, 5]), (4, [0, 0, 0, 4, 5]), (0, [0, 0, 0, 0, 0])]
)
def test_there_are_no_more_ranges_than_leases(armed: int, known: list[int]) -> None:
    """As long as each may have a lease, all stay. Else the newest do, with room for more."""
    revs = FirstRevs()
    for rev in range(1, 6):
        revs.add(range(100 * rev, 100 * rev + 10), rev)

    revs.tidy(armed=armed)

    assert revs.get_all([100, 200, 300, 400, 500]) == known
