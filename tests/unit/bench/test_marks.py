"""What `bench expiry` says of the order in which leases end, of a server whose order is known."""

import asyncio
from typing import Any

import pytest

from bench.marks import GROUP_SIZE, GROUPS, Marks
from raftlock_wire.messages import Event
from raftlock_wire.status import Status
from tests.unit.server.simulated import run

ALL = GROUPS * GROUP_SIZE


class Served(Marks):
    """Each of its requests is answered after `answer_s`."""

    def __init__(self, answer_s: float) -> None:
        super().__init__()
        self._answer_s = answer_s

    def send(self, frame: Any) -> None:
        """Answer OK."""
        answers = [(request[1], int(Status.OK), True) for request in frame]
        asyncio.get_running_loop().call_later(self._answer_s, self.answered, answers)


def seen(ended: list[int], *, answer_s: float) -> tuple[int | None, int]:
    """Return how many are out of order, and how many are still held, after these slots were offered in this order."""

    async def play() -> tuple[int | None, int]:
        marks = Served(answer_s)
        await marks.take(asyncio.get_running_loop().time() + 60)
        offers = [(Event.OFFERED, 1, 0, slot, 2, "r", token, 1) for token, slot in enumerate(ended)]
        marks.answered([(0, *offer) for offer in reversed(offers)])
        await asyncio.sleep(2 * answer_s)
        return marks.out_of_order, marks.held

    return run(play)


@pytest.mark.parametrize(
    ("ended", "answer_s", "found"),
    [
        (list(range(ALL)), 0.001, (0, 0)),
        ([*range(1, GROUP_SIZE), 0, *range(GROUP_SIZE, ALL)], 0.001, (0, 0)),
        ([*range(3, ALL), 0, 1, 2], 0.001, (3, 0)),
        ([*range(3, ALL), 0, 1, 2], 1.0, (0, 0)),
        (list(range(ALL - 1)), 0.001, (None, 1)),
    ],
    ids=["in order", "due together", "three are last", "deadlines unsure", "one is left"],
)
def test_only_what_no_deadlines_explain_is_out_of_order(
    ended: list[int], answer_s: float, found: tuple[int | None, int]
) -> None:
    """By the tokens of the offers, in whatever order these arrive."""
    assert seen(ended, answer_s=answer_s) == found
