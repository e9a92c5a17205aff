"""Interleaved rounds. A shared machine changes speed within minutes, so systems take turns."""

import math
import statistics
from collections.abc import Callable, Iterator, Sequence


def interleaved[T](systems: Sequence[T], rounds: int) -> Iterator[list[T]]:
    """Yield the order of each round, rotated by one from the round before."""
    for number in range(rounds):
        first = number % len(systems)
        yield [*systems[first:], *systems[:first]]


def shares(total: int, rounds: int) -> list[int]:
    """Split `total` evenly over the rounds, leaving out rounds that would get nothing."""
    return [len(range(number, total, rounds)) for number in range(min(total, rounds))]


def median_round[T](
    rounds: Sequence[T], figure: Callable[[T], float | None], *, higher_is_better: bool = True
) -> T:
    """Return the whole round with the median figure, or the worse of the middle two.

    A round without a figure counts as the worst: dropping it would flatter a system that fails.
    """

    def merit(one: T) -> float:
        value = figure(one)
        return -math.inf if value is None else value if higher_is_better else -value

    return sorted(rounds, key=merit)[(len(rounds) - 1) // 2]


def spread(figures: Sequence[float | None]) -> str | None:
    """Format (max - min) / median, and the number of failed rounds. None if there is neither."""
    found = [figure for figure in figures if figure is not None]
    said = []
    if len(found) > 1 and (median := statistics.median(found)):
        said.append(f"{(max(found) - min(found)) / median:.0%}")
    if len(figures) > len(found):
        said.append(f"{len(figures) - len(found)} of {len(figures)} failed")
    return ", ".join(said) or None
