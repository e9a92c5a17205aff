"""The search for a linearization: Wing and Gong's algorithm with Lowe's memoisation, bounded in time and size.

It is generic: it uses only the operations' intervals and the model's `step` function. Every operation
must be placed, so the model accounts for those of unknown outcome itself.
"""

import time
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from tests.verification.linearizability.history import NEVER_NS, Operation

type Step[State] = Callable[[State, Operation], tuple[State, ...]]


class Verdict(Enum):
    """The outcome of a search."""

    LINEARIZABLE = "linearizable"
    VIOLATION = "violation"
    UNDECIDED = "undecided"
    """A limit was reached. This proves nothing, so it counts as a failure."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """The limits on one search."""

    configurations_max: int = 2_000_000
    """A configuration is a set of placed operations with its possible states, and takes about 200 bytes."""
    seconds_max: float = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Found:
    """The result of a search."""

    verdict: Verdict
    configurations: int
    longest: tuple[Operation, ...] = ()
    """For a violation, the longest valid prefix."""
    stuck: tuple[Operation, ...] = ()
    """For a violation, the operations open after that prefix, none of which can come next."""


class _Frame[State: Hashable](NamedTuple):
    """A backtracking point: what was placed so far, and the candidates not yet tried."""

    length: int
    placed: _Placed
    states: frozenset[State]
    candidates: list[tuple[int, frozenset[State]]]


class _Placed(NamedTuple):
    """The set of operations placed in the order, as a bitmap."""

    first: int
    """All operations before this position are placed."""
    window: int
    """The bitmap of operations from `first` on."""


class Search[State: Hashable]:
    """One search over one history."""

    def __init__(
        self,
        operations: Sequence[Operation],
        *,
        initial: State,
        step: Step[State],
        limits: Limits,
        may_act_later: Callable[[Operation], bool] = lambda _: False,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """`may_act_later` says whether an operation that leaves a state unchanged could change a later one."""
        self._may_act_later = may_act_later
        self._ops = sorted(operations, key=lambda op: (op.call_ns, op.id))
        self._initial = frozenset((initial,))
        self._step = step
        self._limits = limits
        self._clock = clock

    def run(self) -> Found:
        """Look for an order in which every operation takes effect between its call and its return."""
        until = self._clock() + self._limits.seconds_max
        seen: set[tuple[_Placed, frozenset[State]]] = set()
        order: list[int] = []
        best: list[int] = []
        frames: list[_Frame[State]] = []
        states = self._initial
        placed = self._settle(_Placed(0, 0), states, order)
        while placed.first < len(self._ops):
            if (placed, states) not in seen:
                seen.add((placed, states))
                if len(seen) >= self._limits.configurations_max or (
                    len(seen) % 1_000 == 0 and self._clock() > until
                ):
                    return Found(verdict=Verdict.UNDECIDED, configurations=len(seen))
                candidates = self._candidates(placed, states)
                frames.append(_Frame(len(order), placed, states, candidates))
            if len(order) > len(best) and not frames[-1].candidates:
                best = list(order)
            while frames and not frames[-1].candidates:
                frames.pop()
            if not frames:
                return self._violation(best, len(seen))
            frame = frames[-1]
            # Undo what deeper frames placed, and try the next candidate.
            del order[frame.length :]
            position, states = frame.candidates.pop()
            order.append(position)
            placed = self._settle(self._with(frame.placed, position), states, order)
        return Found(verdict=Verdict.LINEARIZABLE, configurations=len(seen))

    def _with(self, placed: _Placed, position: int) -> _Placed:
        first, window = placed
        window |= 1 << (position - first)
        while window & 1:
            first += 1
            window >>= 1
        return _Placed(first, window)

    def _open(self, placed: _Placed) -> list[int]:
        """Return the operations that may come next.

        An operation may come next if it was called before any other unplaced one returned.
        """
        ops = self._ops
        first, window = placed
        found: list[int] = []
        earliest = NEVER_NS
        for position in range(first, len(ops)):
            op = ops[position]
            if op.call_ns > earliest:
                break
            if not window >> (position - first) & 1:
                found.append(position)
                earliest = min(earliest, op.return_ns)
        return found

    def _settle(self, placed: _Placed, states: frozenset[State], order: list[int]) -> _Placed:
        """Greedily place every open operation that changes nothing, to avoid trying its permutations.

        This is safe: the operation leaves every state unchanged, and what it observes, such as a
        token holding the lock, cannot become true a second time. One that may act later is left to
        the search.
        """
        again = True
        while again:
            again = False
            for position in self._open(placed):
                op = self._ops[position]
                if self._after(states, op) == states and not self._may_act_later(op):
                    placed = self._with(placed, position)
                    order.append(position)
                    again = True
        return placed

    def _candidates(
        self, placed: _Placed, states: frozenset[State]
    ) -> list[tuple[int, frozenset[State]]]:
        """Return the possible next operations with their resulting states, the most promising last."""
        positions = sorted(self._open(placed), key=lambda position: -self._ops[position].return_ns)
        return [(p, after) for p in positions if (after := self._after(states, self._ops[p]))]

    def _after(self, states: frozenset[State], op: Operation) -> frozenset[State]:
        return frozenset(after for state in states for after in self._step(state, op))

    def _violation(self, best: list[int], configurations: int) -> Found:
        placed = _Placed(0, 0)
        for position in best:
            placed = self._with(placed, position)
        return Found(
            verdict=Verdict.VIOLATION,
            configurations=configurations,
            longest=tuple(self._ops[p] for p in best),
            stuck=tuple(self._ops[p] for p in self._open(placed)),
        )
