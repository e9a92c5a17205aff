"""What `bench expiry` says of the order in which leases end, of a server whose order is known."""

import asyncio
from typing import Any

import pytest

from bench.marks import GROUP_SIZE, GROUPS, Marks
from raftlock_wire.messages import Event
from raftlock_wire.status import Status
from tests.unit.server.simulated import run

ALL = GROUPS * GROUP_SIZE
type Seen = tuple[int | None, int, int]
"""How many are out of order, still held, and counted as errors."""


class Served(Marks):
    """Each of its requests is answered after `answer_s`."""

    def __init__(self, answer_s: float) -> None:
        super().__init__()
        self._answer_s = answer_s

    def send(self, frame: Any) -> None:
        """Answer OK."""
        answers = [(request[1], int(Status.OK), True) for request in frame]
        asyncio.get_running_loop().call_later(self._answer_s, self.answered, answers)


def seen(ended: list[int], *, answer_s: float) -> Seen:
    """Return what is seen when these slots are offered in this order, after a while."""

    async def play() -> Seen:
        marks = Served(answer_s)
        await marks.take(asyncio.get_running_loop().time() + 60)
        offers = [(Event.OFFERED, 1, 0, slot, 2, "r", token, 1) for token, slot in enumerate(ended)]
        events = [(0, *offer) for offer in reversed(offers)]
        asyncio.get_running_loop().call_later(30, marks.answered, events)
        out_of_order = await marks.out_of_order(60)
        await asyncio.sleep(2 * answer_s)
        return out_of_order, marks.held, marks.statuses.total()

    return run(play)


@pytest.mark.parametrize(
    ("ended", "answer_s", "found"),
    [
        (list(range(ALL)), 0.001, (0, 0, 0)),
        ([*range(1, GROUP_SIZE), 0, *range(GROUP_SIZE, ALL)], 0.001, (0, 0, 0)),
        ([*range(3, ALL), 0, 1, 2], 0.001, (3, 0, 0)),
        ([*range(3, ALL), 0, 1, 2], 1.0, (0, 0, 0)),
        (list(range(ALL - 1)), 0.001, (None, 1, 1)),
    ],
    ids=["in order", "due together", "three are last", "deadlines unsure", "one is left"],
)
def test_only_what_no_deadlines_explain_is_out_of_order(
    ended: list[int], answer_s: float, found: Seen
) -> None:
    """By the tokens of the offers, in whatever order these arrive."""
    assert seen(ended, answer_s=answer_s) == found
