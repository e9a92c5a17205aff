"""Searches for a planted bug, with simulator seeds or its directed test, and decides whether it was caught."""

import re
import time
from collections.abc import Sequence
from dataclasses import dataclass

from tests.verification.mutants.bugs import BUGS
from tests.verification.mutants.directed import play
from tests.verification.mutants.planting import DoesNotApply, Mutant, planted
from tests.verification.sim.run import run_seed

type Run = tuple[str, int]
"""(profile, seed)"""
DIRECTED = "directed test"
OUTDATED = re.compile(r"NameError|AttributeError: (?!'NoneType')")
"""Failures that mean that the edit is outdated, and not that a check detected the bug."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Hunted:
    """The result of the search for one bug."""

    name: str
    by: str
    """What caught it: an invariant's name, "crash" or DIRECTED. Empty if nothing did."""
    at: str
    """Profile and seed, or the test's name."""
    text: str
    runs: tuple[Run, ...]
    """The seeds that were run."""
    took_s: float
    error: str = ""
    """Why the bug could not be planted."""


def hunt(name: str, seeds: Sequence[int]) -> Hunted:
    """Run with a bug planted until it is caught or the seeds run out. There is no time limit."""
    mutant = BUGS[name]
    began = time.perf_counter()
    runs: list[Run] = []
    by = at = text = error = ""
    try:
        with planted(mutant):
            if mutant.directed:
                # Try twice: a property test's random examples occasionally miss the bug.
                text = play(mutant.directed) or play(mutant.directed)
                by, at = (DIRECTED, mutant.directed.split("::")[-1]) if text else ("", "")
            else:
                by, at, text = _search(mutant, seeds, runs)
        if OUTDATED.match(text):
            by, error = "", f"the edit uses a name that the code no longer has: {text}"
    except DoesNotApply as problem:
        error = str(problem)
    return Hunted(
        name=name,
        by=by,
        at=at,
        text=text,
        runs=tuple(runs),
        took_s=time.perf_counter() - began,
        error=error,
    )


def _search(mutant: Mutant, seeds: Sequence[int], runs: list[Run]) -> tuple[str, str, str]:
    for seed in seeds:
        for profile in mutant.profiles:
            runs.append((profile, seed))
            result = run_seed(seed, profile)
            if result.failure:
                last = result.failure.strip().splitlines()[-1]
                return result.invariant, f"{profile} {seed}", last
    return "", "", ""


def sound(run: Run) -> str:
    """Run a seed on the unchanged code. Return its failure, or ""."""
    profile, seed = run
    result = run_seed(seed, profile)
    return result.failure.strip().splitlines()[-1] if result.failure else ""


def plays_sound(test: str) -> str:
    """Run a directed test on the unchanged code. Return its failure, or ""."""
    return play(test)
