"""Decides what a turn does: components announce their work and deadlines, and are never polled."""

from bisect import insort
from collections.abc import Callable
from enum import IntEnum, auto

NOW_US = -(1 << 62)
NEVER_US = 1 << 62
SLACK_US = 30_000
"""How long background work waits for a turn to share. Heartbeats bring one about this often."""

type Run = Callable[[int], None]
"""Does a task's work, given the turn's monotonic time."""


class Stage(IntEnum):
    """The order of the tasks within a turn.

    Input comes before the timers that it could reset (L3): a heartbeat that has arrived wins against
    the election timeout, and a renewal against the end of its lease.
    """

    STALLS = auto()
    """Time in which the node did not run is discounted, before input resets any timer."""
    DISK = auto()
    PEERS = auto()
    RAFT = auto()
    """Raft's timers, and its output: log writes, messages and committed entries."""
    APPLY = auto()
    LEFTOVERS = auto()
    """The reads and renewals that earlier turns had no room for."""
    READS = auto()
    REQUESTS = auto()
    """Admission of the clients' frames."""
    COMMANDS = auto()
    """The leader's own commands, such as expiries, and what a follower forwards to it."""
    PROPOSE = auto()
    REPLICATE = auto()
    """Raft's output again, for what this turn has proposed."""
    BACKGROUND = auto()
    WATCHES = auto()
    OUTPUT = auto()
    """The frames for clients."""


class Task:
    """A component's work. Running it clears all announcements, so it renews those that still hold."""

    __slots__ = ("due_us", "every_us", "latest_us", "run")

    def __init__(self, run: Run, every_us: int | None = None) -> None:
        self.run = run
        self.every_us = every_us
        self.due_us = NOW_US
        """It runs in any turn from this time on. Every task runs in the first."""
        self.latest_us = NOW_US
        """When it needs a turn, if no input has brought one."""

    def wake(self) -> None:
        """Run it in this turn or, if its stage is over, in another that follows at once."""
        self.due_us = self.latest_us = NOW_US

    def wake_at(self, due_us: int, slack_us: int = 0) -> None:
        """Run it at this time, or up to `slack_us` later if it can then share a turn."""
        self.due_us = min(self.due_us, due_us)
        self.latest_us = min(self.latest_us, due_us + slack_us)

    def retry(self) -> None:
        """Run it at the next chance, but start no turn for it: it is blocked until some input."""
        self.due_us = NOW_US


class Scheduler:
    """The tasks of one replica."""

    def __init__(self) -> None:
        self._order: list[tuple[Stage, Task]] = []

    def task(self, run: Run, *stages: Stage, every_us: int | None = None) -> Task:
        """Add a task, which runs at the first of its stages after it has become due.

        With `every_us`, it also runs by itself at about that interval.
        """
        task = Task(run, every_us)
        for stage in stages:
            insort(self._order, (stage, task), key=lambda pair: pair[0])
        return task

    def run(self, now_us: int) -> int:
        """Run the tasks that are due. Return when the next turn is needed if no input arrives."""
        for _, task in self._order:
            if task.due_us <= now_us:
                task.due_us = task.latest_us = NEVER_US
                if task.every_us is not None:
                    task.wake_at(now_us + task.every_us, SLACK_US)
                task.run(now_us)
        return max(now_us, min([task.latest_us for _, task in self._order]))


def wake_nobody() -> None:
    """Stand in for `Task.wake`, in a queue whose consumer has not subscribed yet."""
