"""Measures a row: its sides take turns, under a time limit, and are compared with its target."""

import contextlib
import signal
import statistics
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from bench.interfaces.stage import Stage
from bench.report.targets import margin
from bench.stats.rounds import interleaved

ROUNDS_BUDGET_S = 8.0
"""A row whose samples take longer than planned starts no further round after this long."""
ROUNDS_WITHOUT_TARGET_MAX = 3
INTERRUPT_AGAIN_S = 5.0

type Sample = dict[str, float]
type Measure = Callable[[float], Sample]
"""Takes one sample, in about so many seconds. It raises an exception for a wrong answer."""
type Side = Callable[[Stage], Measure]
"""Sets up what it needs on the stage."""
type Result = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Row:
    """One thing that users do, and the ways of doing it that are timed side by side."""

    name: str
    title: str
    figure: str
    """The key of its samples that is judged: one of `targets.UNITS`."""
    sides: Mapping[str, Side]
    compared: bool = field(default=True, kw_only=True)
    """Whether there is a ratio: the first side's figure over the second's."""
    target: float | None = field(default=None, kw_only=True)
    """For the ratio if there is one, or else for the first side's figure."""
    share: float = field(default=1.0, kw_only=True)
    """Its part of the usual length of a sample."""


class OverTime(SystemExit):
    """A row ran out of time. Unlike other exceptions, a SystemExit gets out of an event loop."""


@contextlib.contextmanager
def time_limit(seconds: float) -> Iterator[None]:
    """Interrupt the block with OverTime, and again if its clean-up hangs."""

    def interrupt(*_: object) -> None:
        raise OverTime(f"not finished within {seconds:g} s")

    handler = signal.signal(signal.SIGALRM, interrupt)
    timer = signal.setitimer(signal.ITIMER_REAL, seconds, INTERRUPT_AGAIN_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, *timer)
        signal.signal(signal.SIGALRM, handler)


def measure(row: Row, stage: Stage, *, rounds: int, seconds: float, limit_s: float) -> Result:
    """Return a row's result. If it fails, the stage is cleared and the result has an "error"."""
    result: Result = {"name": row.name, "title": row.title, "figure": row.figure}
    result |= {"compared": row.compared, "target": row.target, "verdict": None}
    try:
        with time_limit(limit_s):
            samples = _sample(row, stage, rounds, seconds * row.share)
        result |= _summary(row, samples)
        if row.target is not None:
            result["verdict"] = "met" if margin(result) >= 1 else "missed"
    except (Exception, OverTime) as error:  # noqa: BLE001 - the other rows are still measured
        stage.close()
        result |= {"verdict": "failed", "error": _described(error)}
    return result


def _described(error: BaseException) -> str:
    notes = getattr(error, "__notes__", [])
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return " ".join([f"{type(error).__name__}: {error}", *notes])


def _sample(row: Row, stage: Stage, rounds: int, seconds: float) -> dict[str, list[Sample]]:
    if row.target is None:
        rounds = min(rounds, ROUNDS_WITHOUT_TARGET_MAX)
    measures = {label: side(stage) for label, side in row.sides.items()}
    samples: dict[str, list[Sample]] = {label: [] for label in measures}
    # Twice the planned time, which leaves room for warm-ups.
    end = time.monotonic() + max(ROUNDS_BUDGET_S, 2 * rounds * seconds * len(measures))
    for order in interleaved(list(measures), rounds):
        for label in order:
            try:
                samples[label].append(measures[label](seconds))
            except BaseException as error:
                error.add_note(f"(measuring {label})")
                raise
        if time.monotonic() > end:
            break
    return samples


def _summary(row: Row, samples: Mapping[str, list[Sample]]) -> Result:
    medians = {
        label: {key: round(statistics.median(one[key] for one in each), 3) for key in each[0]}
        for label, each in samples.items()
    }
    first, *others = (one[row.figure] for one in medians.values())
    return {
        "ratio": round(first / others[0], 3) if row.compared else None,
        "sides": medians,
        "rounds": {
            label: [round(one[row.figure], 3) for one in each] for label, each in samples.items()
        },
    }
