"""A follower gives each record once, whatever the node does meanwhile, and knows what is not there."""

from pathlib import Path

import pytest

from raftlock.audit.segments.reader import Follower
from raftlock.audit.segments.writer import PENDING
from tests.unit.audit.kit import Busy, records
from tests.unit.audit.ship_kit import node


@pytest.mark.parametrize("step", [0, 1, 2, 5, 20])
def test_reader_misses_no_record_of_a_running_node(step: int) -> None:
    """Blocks and segments are finished between any two looks: each record comes once, in order, without a hole."""
    for length in range(1, 60):
        follower = Follower(Busy(length, step))
        found = [record.entry.index for _ in range(30) for record in follower.poll()]

        assert (found, follower.missing) == (list(range(1, len(found) + 1)), [])
        assert len(found) >= min(length, len(records()))


def test_full_blocks_are_read_without_a_published_tail(tmp_path: Path) -> None:
    """A node that was killed at its start has taken away what it last showed, and not the blocks before it."""
    whole = Busy(36, 0)
    files = {name: whole.read(name) for name in whole.list() if name != PENDING}

    follower = Follower(node(tmp_path, files))

    assert [record.entry.index for record in follower.poll()] == list(range(1, 35))
    assert follower.missing == []
