"""Breadth-first search of a world's state space.

Each state is visited once and records its parent, so a violation comes with a shortest
counterexample.
"""

import marshal
import time
from array import array
from collections import deque
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, Protocol

from raftlock_wire.invariant import InvariantViolation
from tests.verification.checks.invariants import Violation

type State = tuple[Any, ...]
type Choice = tuple[Any, ...]


class World(Protocol):
    """A state space. States are immutable nested tuples of numbers, strings and bytes."""

    name: str
    bounds: str
    """A description of the bounds within which the search is exhaustive."""

    def start(self) -> State:
        """Return the first state."""

    def choices(self, state: State) -> list[Choice]:
        """Return everything that may happen next."""

    def take(self, state: State, choice: Choice) -> State:
        """Return the state after a choice. Raise Violation or InvariantViolation when that breaks a property."""

    def check(self, state: State) -> None:
        """Raise Violation if a newly visited state violates a property."""

    def canonical(self, state: State) -> Any:
        """Return the same value for states that are equivalent by symmetry."""

    def words(self, state: State, choice: Choice) -> str:
        """Describe a choice, given the state in which it was taken."""

    def runs(self) -> int:
        """Return how often the code under test was run; other transitions were looked up."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Searched:
    """The result of a search."""

    world: str
    bounds: str
    states: int
    transitions: int
    runs: int
    """The number of transitions that ran the code under test. The others were cached."""
    depth: int
    """The greatest distance of any state from the first, in choices."""
    seconds: float
    closed: bool
    """Whether every state within the bounds was reached."""
    broken: str = ""
    """The property that was violated, or ""."""
    text: str = ""
    way: tuple[str, ...] = field(default=())
    """A shortest counterexample, with one description per step."""


class Search:
    """One search, which ends when it is exhaustive, finds a violation or reaches `states_max`."""

    def __init__(self, world: World, *, states_max: int) -> None:
        self._world = world
        self._states_max = states_max
        self._seen: set[bytes] = set()
        self._parents = array("q")
        self._choices: list[Choice] = []
        self._depths = array("l")
        self._frontier: deque[tuple[int, State]] = deque()
        self._transitions = 0

    def run(self) -> Searched:
        """Run the search, stopping at the first violation."""
        began = time.monotonic()
        start = self._world.start()
        self._visit(start, -1, ())
        closed = True
        broken: tuple[int, Choice, Exception] | None = None
        while self._frontier and broken is None:
            if len(self._parents) >= self._states_max:
                closed = False
                break
            number, state = self._frontier.popleft()
            broken = self._expand(number, state)
        seconds = time.monotonic() - began
        return self._result(closed=closed and broken is None, seconds=seconds, broken=broken)

    def _expand(self, number: int, state: State) -> tuple[int, Choice, Exception] | None:
        world = self._world
        for choice in world.choices(state):
            self._transitions += 1
            try:
                following = world.take(state, choice)
                if self._visit(following, number, choice):
                    world.check(following)
            except (Violation, InvariantViolation) as error:
                return number, choice, error
        return None

    def _visit(self, state: State, parent: int, choice: Choice) -> bool:
        """Record a state unless an equivalent one was visited. Return whether it is new."""
        # marshal version 2 encodes equal values identically. Later versions use back-references to
        # shared objects.
        key = blake2b(
            marshal.dumps(self._world.canonical(state), 2), digest_size=16, usedforsecurity=False
        ).digest()
        if key in self._seen:
            return False
        self._seen.add(key)
        self._frontier.append((len(self._parents), state))
        self._parents.append(parent)
        self._choices.append(choice)
        self._depths.append(self._depths[parent] + 1 if parent >= 0 else 0)
        return True

    def _result(
        self, *, closed: bool, seconds: float, broken: tuple[int, Choice, Exception] | None
    ) -> Searched:
        property_ = text = ""
        way: tuple[str, ...] = ()
        if broken is not None:
            number, choice, error = broken
            if isinstance(error, Violation):
                property_, text = error.invariant, str(error).partition(": ")[2]
            else:
                property_, text = "a check of the code itself", str(error)
            way = self._counterexample(number, choice)
        return Searched(
            world=self._world.name,
            bounds=self._world.bounds,
            states=len(self._parents),
            transitions=self._transitions,
            runs=self._world.runs(),
            depth=max(self._depths),
            seconds=seconds,
            closed=closed,
            broken=property_,
            text=text,
            way=way,
        )

    def _counterexample(self, number: int, last: Choice) -> tuple[str, ...]:
        choices: list[Choice] = []
        while number > 0:
            choices.append(self._choices[number])
            number = self._parents[number]
        state, words = self._world.start(), []
        for choice in reversed(choices):
            words.append(self._world.words(state, choice))
            state = self._world.take(state, choice)
        return (*words, self._world.words(state, last))


def search(world: World, *, states_max: int) -> Searched:
    """Search a world, visiting about `states_max` states at most."""
    return Search(world, states_max=states_max).run()
