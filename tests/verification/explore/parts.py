"""Memoised production components (*cores*), whose states are identified by number.

A core does no I/O, so its state is a function of its inputs. A state is stored as the first input
sequence that reached it, and rebuilt by replay when needed. Nothing is copied, so closures, heaps
and generators need no special care. Sequences that lead to the same *picture* (see `picture`) are
one state. Each input is run once per state, and the result is cached.
"""

import marshal
from collections.abc import Callable
from hashlib import blake2b
from typing import Any, NamedTuple, Protocol

from raftlock_wire.invariant import InvariantViolation

type Input = tuple[Any, ...]

WARM_MAX = 4_096


class Core[Facts](Protocol):
    """A running component, with stand-ins for its disk and clock."""

    def take(self, given: Input) -> tuple[Any, ...]:
        """Handle an input, and return the output."""

    def picture(self) -> Any:
        """Return all state that affects future behaviour, as nested tuples of numbers, strings and bytes."""

    def facts(self) -> Facts:
        """Return what properties and choices depend on."""


class Step(NamedTuple):
    """The result of applying an input to a state."""

    part: int
    out: tuple[Any, ...]
    broken: str
    """The message of the production assertion that failed, or ""."""


class Parts[F]:
    """All states of one kind of core that a search has visited."""

    def __init__(self, build: Callable[[Input], Core[F]]) -> None:
        self._build = build
        self._numbers: dict[bytes, int] = {}
        self._built: dict[Input, int] = {}
        self._came_by: list[tuple[int, Input]] = []
        """Per state: its predecessor and the input, or -1 and the constructor's argument."""
        self._facts: list[F] = []
        self._steps: dict[tuple[int, Input], Step] = {}
        self._warm: dict[int, Core[F]] = {}
        """Live cores in the most recent states, so that the first step from each needs no replay."""

    def __len__(self) -> int:
        return len(self._facts)

    def built(self, of: Input) -> int:
        """Return the initial state of a core built from `of`."""
        part = self._built.get(of)
        if part is None:
            part = self._built[of] = self._number(self._build(of), -1, of)
        return part

    @property
    def runs(self) -> int:
        """Return the number of steps that were executed rather than found in the cache."""
        return len(self._steps)

    def facts(self, part: int) -> F:
        """Return the facts of a state."""
        return self._facts[part]

    def step(self, part: int, given: Input) -> Step:
        """Apply an input to a state. Raise InvariantViolation if a production assertion fails."""
        known = self._steps.get((part, given))
        if known is None:
            core = self._warm.pop(part, None) or self.made(part)
            try:
                out = core.take(given)
                known = Step(self._number(core, part, given), out, "")
                self._warm[known.part] = core
                if len(self._warm) > WARM_MAX:
                    del self._warm[next(iter(self._warm))]
            except InvariantViolation as error:
                known = Step(part, (), str(error))
            self._steps[part, given] = known
        if known.broken:
            raise InvariantViolation(known.broken)
        return known

    def made(self, part: int) -> Core[F]:
        """Return a live core in a state, rebuilt by replaying its inputs."""
        inputs: list[Input] = []
        while part >= 0:
            part, given = self._came_by[part]
            inputs.append(given)
        core = self._build(inputs.pop())
        while inputs:
            core.take(inputs.pop())
        return core

    def _number(self, core: Core[F], part: int, given: Input) -> int:
        # marshal version 2 encodes equal values identically. Later versions use back-references to
        # shared objects.
        key = blake2b(marshal.dumps(core.picture(), 2), digest_size=16).digest()
        number = self._numbers.get(key)
        if number is None:
            number = self._numbers[key] = len(self._facts)
            self._came_by.append((part, given))
            self._facts.append(core.facts())
        return number
