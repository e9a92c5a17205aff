"""The simulator: whole runs of each profile, the same run twice, shrinking, and the ledger."""

import json
import os
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from tests.verification.checks.invariants import Violation
from tests.verification.sim.ledger import Ledger
from tests.verification.sim.nemesis import Nemesis
from tests.verification.sim.profiles import PROFILES, draw
from tests.verification.sim.run import run_seed
from tests.verification.sim.shrink import shrink
from tests.verification.sim.situations import SITUATIONS, missing, total
from tests.verification.sim.world.world import World

SEEDS = (
    "import sys; from tests.verification.sim.run import run_seed\n"
    "for profile in sys.argv[1:]:\n"
    "    result = run_seed(26, profile)\n"
    "    assert (result.failure, result.granted > 0) == ('', True), result\n"
    "    print(result.trace_hash)"
)
REPEATED = {"everything", "versions"}
"""The profiles that `test_same_seed_gives_the_same_run` runs and checks anyway."""
BY_HASH = (
    "import sys; from tests.verification.mutants.planting import Edit, Mutant, planted\n"
    "edit = Edit('tests.verification.sim.world.cluster:SimCluster.carry_out', 'in effects.peer_frames', 'in {*effects.peer_frames}')\n"
    "with planted(Mutant(name='order by hash', breaks='decision 6', edits=(edit,))):\n"
    "    from tests.verification.sim.run import run_seed\n"
    "    for profile in sys.argv[1:]: print(run_seed(26, profile).trace_hash)"
)
"""The same, with the frames of a turn sent in the order of a set of bytes."""


def traces(script: str, hash_seed: str, *profiles: str) -> list[str]:
    """Return the trace hash of one seed in each profile, from a process of its own."""
    done = subprocess.run(
        [sys.executable, "-c", script, *profiles],
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


@pytest.mark.parametrize("profile", sorted(PROFILES.keys() - REPEATED))
@pytest.mark.slow
def test_seed_violates_no_invariant(profile: str) -> None:
    """A run of each profile ends without a violation, and drains."""
    result = run_seed(26, profile)

    assert (result.failure, result.granted > 0) == ("", True), result


def test_a_run_that_grants_nothing_has_not_passed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without clients no promise can be broken, and none is shown to hold."""
    monkeypatch.setitem(PROFILES, "idle", replace(PROFILES["default"], clients=(0, 0)))

    assert run_seed(26, "idle", faults=()).invariant == "enough was tried"


@pytest.mark.slow
def test_same_seed_gives_the_same_run() -> None:
    """One seed gives one trace, also the second time in a process, whatever the hash seed of the process."""
    one, again = traces(SEEDS, "0", "everything", "everything")
    other, versions = traces(SEEDS, "1", "everything", "versions")
    [versions_again] = traces(SEEDS, "4242", "versions")

    assert one == again == other != versions == versions_again


@pytest.mark.slow
def test_an_order_that_depends_on_hashes_changes_the_trace() -> None:
    """The comparison can fail: one loop over a set is enough."""
    assert traces(BY_HASH, "1", "default") != traces(BY_HASH, "4242", "default")


def test_random_streams_are_independent() -> None:
    """What one stream of a seed draws does not depend on what another one drew."""
    one, other = World(3), World(3)
    other.stream("network").random()

    assert one.stream("disk").random() == other.stream("disk").random()


def test_every_kind_of_fault_can_be_carried_out() -> None:
    """Each fault of each profile has its function, and all are drawn by some seed."""

    kinds = {kind for profile in PROFILES.values() for kind in profile.weights}
    drawn = {f.kind for s in range(60) for f in draw("everything", World(s).stream("setup")).faults}

    assert (kinds - drawn, [k for k in kinds if not hasattr(Nemesis, f"_{k}")]) == (set(), [])


def test_shrinking_keeps_what_is_needed_and_nothing_else() -> None:
    """Of 40 faults of which two together fail, these two are found, in far fewer than 2^40 runs."""
    asked: list[int] = []

    def fails(items: Sequence[int]) -> bool:
        asked.append(len(items))
        return 7 in items and 31 in items

    kept, runs = shrink(range(40), fails, runs_max=200)

    assert (kept, runs == len(asked), runs <= 100) == ([7, 31], True, True)


def test_shrinking_stops_at_its_bound() -> None:
    """However much could be left out still, no more runs than allowed are made."""
    _, runs = shrink(range(1_000), lambda items: 3 in items, runs_max=4)

    assert runs == 4


def test_interrupted_run_resumes_from_its_ledger(tmp_path: Path) -> None:
    """Lines of this source and profile are known again; half a line at the end is not, and spoils no later one."""
    path = tmp_path / "ledger"
    line = {"failure": "", "situations": {}}
    ledger = Ledger(path, source="s", profile="disk")
    ledger.add({"seed": 1, **line})
    ledger.add({"seed": 2, **line})
    path.write_text(path.read_text() + '{"source":"s","profi')
    again = Ledger(path, source="s", profile="disk")
    again.add({"seed": 3, **line})

    last = path.read_text().splitlines()[-1]
    found = [
        sorted(Ledger(path, source=s, profile=p).done)
        for s, p in (("other", "disk"), ("s", "clock"))
    ]
    assert (sorted(again.done), json.loads(last)["seed"], found) == ([1, 2, 3], 3, [[], []])


def test_uncovered_situation_is_reported() -> None:
    """The totals of several runs say how often, in how many runs, and what is missing."""
    one, two = SITUATIONS[0], SITUATIONS[1]
    counts, seeds = total([{one: 2}, {one: 1, two: 4}])

    assert (counts[one], seeds[one], missing(counts)) == (3, 2, list(SITUATIONS[2:]))


def test_a_violation_names_an_invariant_that_exists() -> None:
    """A check cannot invent a name that no list explains."""
    with pytest.raises(AssertionError):
        Violation("no such promise", "text")
