"""The time of the next turn: never early, never forgotten, and cheap to put off."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from raftlock.server.runtime.timer import TurnTimer


class Loop:
    """Timers of whole milliseconds, as uvloop has them, in hand-made time."""

    def __init__(self) -> None:
        self.now_us = 0
        self.timers: dict[int, tuple[int, Callable[[], None]]] = {}
        self.made = 0

    def call_later(self, delay_s: float, call: Callable[[], None]) -> Any:
        """Start a timer."""
        self.made += 1
        assert self.made < 1_000, "timers that end at once, for ever"
        number = self.made
        self.timers[number] = (self.now_us + round(delay_s * 1_000) * 1_000, call)
        return SimpleNamespace(cancel=lambda: self.timers.pop(number, None))

    def pass_to(self, now_us: int) -> None:
        """Let time pass, and timers end."""
        while due := [(at, n) for n, (at, _) in self.timers.items() if at <= now_us]:
            at, number = min(due)
            self.now_us = max(self.now_us, at)
            self.timers.pop(number)[1]()
        self.now_us = now_us


@given(st.lists(st.tuples(st.integers(0, 5_000), st.integers(1, 40_000)), min_size=1, max_size=30))
def test_timer_fires_at_the_latest_set_time(steps: list[tuple[int, int]]) -> None:
    """Once, never early, and at most the millisecond late that the loop counts in."""
    loop = Loop()
    rang: list[int] = []
    alarm = TurnTimer(loop, clock=lambda: loop.now_us, due=lambda: rang.append(loop.now_us))  # type: ignore[arg-type]
    due_us = 0
    for pause_us, delay_us in steps:
        loop.pass_to(loop.now_us + pause_us)
        rang.clear()
        due_us = loop.now_us + delay_us
        alarm.set(due_us, loop.now_us)
    loop.pass_to(due_us + 100_000)

    assert [0 <= at - due_us < 1_000 for at in rang] == [True]


def test_postponing_creates_no_new_timer() -> None:
    """A busy node takes thousands of turns a second, and each of them puts the next one off."""
    loop = Loop()
    alarm = TurnTimer(loop, clock=lambda: loop.now_us, due=lambda: None)  # type: ignore[arg-type]
    for turn in range(100):
        loop.pass_to(turn * 100)
        alarm.set(loop.now_us + 30_000, loop.now_us)

    assert loop.made == 1
