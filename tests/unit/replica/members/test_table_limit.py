"""When a leader proposes the default limit on the table's size, and which."""

import pytest

from raftlock.locks import SIZE_SINCE
from raftlock.replica.members.table_limit import TableLimit
from raftlock_wire.messages import Op
from tests.unit.locks.kit import Log

MIB = 1 << 20
TINY, SMALL, LARGE = 256 * MIB, 1_024 * MIB, 8_192 * MIB


@pytest.mark.parametrize(
    ("logged_mib", "memory_sizes", "proposed_mib"),
    [
        pytest.param(0, [LARGE, SMALL, LARGE], 384, id="the smallest member decides"),
        pytest.param(0, [TINY], 32, id="a node no larger than the reserve still serves"),
        pytest.param(0, [LARGE, 0, LARGE], 3_968, id="a first limit does not wait for a member"),
        pytest.param(384, [LARGE, SMALL, LARGE], 0, id="it is logged already"),
        pytest.param(384, [LARGE, 0, LARGE], 0, id="not raised while a member is down"),
        pytest.param(384, [TINY, 0, LARGE], 32, id="lowered while a member is down"),
        pytest.param(384, [LARGE, LARGE, LARGE], 3_968, id="raised when all have more"),
        pytest.param(0, [0, 0, 0], 0, id="nothing is known"),
    ],
)
def test_the_limit_follows_the_members(
    logged_mib: int, memory_sizes: list[int], proposed_mib: int
) -> None:
    """It is half of what the smallest has beyond the reserve."""
    log = Log()
    log.do(Op.SET_SETTINGS, {"table_size_max_auto": logged_mib * MIB})

    assert TableLimit().to_propose(log.table, memory_sizes) == proposed_mib * MIB


def test_a_limit_is_proposed_once_in_a_leadership() -> None:
    """The next leadership proposes it again if it never reached the table."""
    table, limit = Log().table, TableLimit()
    proposed = [limit.to_propose(table, [SMALL]), limit.to_propose(table, [SMALL])]
    limit.begin()

    assert [*proposed, limit.to_propose(table, [SMALL])] == [384 * MIB, 0, 384 * MIB]


def test_no_limit_is_proposed_to_older_builds() -> None:
    """They would not enforce it, and their tables would diverge."""
    assert TableLimit().to_propose(Log(version=SIZE_SINCE - 1).table, [SMALL]) == 0
