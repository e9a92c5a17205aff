"""Interleaved rounds: whose turn it is, which round stands for all, and how far they lie apart.

A shared machine changes its speed within minutes. Systems that take turns are hit alike.
"""

import math
import statistics
from collections.abc import Callable, Iterator, Sequence


def interleaved[T](systems: Sequence[T], rounds: int) -> Iterator[list[T]]:
    """Give the order of each round. It begins one system later than the round before."""
    for number in range(rounds):
        first = number % len(systems)
        yield [*systems[first:], *systems[:first]]


def shares(total: int, rounds: int) -> list[int]:
    """Return how many of `total` each round gets, as evenly as can be. Rounds that would get none are left out."""
    return [len(range(number, total, rounds)) for number in range(min(total, rounds))]


def median_round[T](
    rounds: Sequence[T], figure: Callable[[T], float | None], *, higher_is_better: bool = True
) -> T:
    """Return the round whose figure is the median; of two, the worse. One without a figure is worse than all.

    A whole round, so that the figures of a row were measured together.
    """

    def merit(one: T) -> float:
        value = figure(one)
        return -math.inf if value is None else value if higher_is_better else -value

    return sorted(rounds, key=merit)[(len(rounds) - 1) // 2]


def spread(figures: Sequence[float | None]) -> str | None:
    """Return (max - min) / median for a table, and how many rounds had no figure. None: there is nothing to compare."""
    found = [figure for figure in figures if figure is not None]
    said = []
    if len(found) > 1 and (median := statistics.median(found)):
        said.append(f"{(max(found) - min(found)) / median:.0%}")
    if len(figures) > len(found):
        said.append(f"{len(figures) - len(found)} of {len(figures)} without a figure")
    return ", ".join(said) or None
