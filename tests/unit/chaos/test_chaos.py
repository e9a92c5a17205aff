"""The parts of the chaos rig that can be wrong without a cluster: schedule, register, verdicts, report."""

import random
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from chaos.beliefs import no_two_believe
from chaos.checks import WORKLOADS, all_checks, longest_gap
from chaos.drill import around
from chaos.history import Recorder, merged
from chaos.large_table import Book
from chaos.nemesis import schedule
from chaos.nodes import Nodes
from chaos.register import Register, StaleToken, lost_updates, refused_holders
from chaos.report import Fault, Run, write_report
from tests.verification.linearizability import operations

NAMES = ["a", "b", "c", "d"]


def event(
    process: str, kind: str, f: str, ms: int, resource: str = "r", **value: Any
) -> dict[str, Any]:
    """Return one event of a history."""
    value = {"resource": resource, **value} if kind == "invoke" else value
    return {
        "process": process, "type": kind, "f": f, "value": value,
        "time_ns": ms * 1_000_000, "node": None,
    }  # fmt: skip


def held(process: str, token: int, start_ms: int, until_ms: int) -> list[dict[str, Any]]:
    """Return an acquire, and a release that says until when it was believed."""
    return [
        event(process, "invoke", "acquire", start_ms),
        event(process, "ok", "acquire", start_ms + 1, status="OK", token=token),
        event(
            process, "invoke", "release", until_ms + 1, token=token, held_until_ns=until_ms * 1_000_000
        ),
        event(process, "ok", "release", until_ms + 2, status="OK"),
    ]  # fmt: skip


# the schedule


def test_a_seed_gives_the_same_schedule_again() -> None:
    """What strikes when is a function of the seed."""
    assert schedule(7, 120, NAMES) == schedule(7, 120, NAMES) != schedule(8, 120, NAMES)


def test_every_fault_comes_once_before_any_comes_twice() -> None:
    """A short run tries as many faults as it can, and all are over in time."""
    strikes = schedule(3, 120, NAMES)

    assert sorted(strike.name for strike in strikes[:4]) == NAMES
    assert all(strike.at_s + strike.lasts_s <= 120 for strike in strikes)


# the guarded register


def test_the_register_refuses_a_token_below_the_largest(tmp_path: Path) -> None:
    """A reader's token counts as seen: a holder that is late can do nothing any more."""
    register = Register(tmp_path / "register")
    register.write(5, register.read(5) + 1)
    register.read(7)

    with pytest.raises(StaleToken):
        register.write(5, 2)
    assert (register.read(7), lost_updates(tmp_path / "register")) == (1, [])


def test_a_lost_update_is_seen_in_the_journal(tmp_path: Path) -> None:
    """Two holders that read the same value write the same one: the journal shows it."""
    register = Register(tmp_path / "register")
    for token in (5, 6):
        register.write(token, 1)

    assert lost_updates(tmp_path / "register") == ["register line 2: 1 written over 1"]


def test_a_holder_whose_lock_was_forced_away_may_be_refused(tmp_path: Path) -> None:
    """It counts on the lock until it hears of that. Any other holder must not meet its successor."""
    register = Register(tmp_path / "register")
    register.write(7, 1)
    for token in (5, 6):
        register.note_refused_holder(token)

    assert (refused_holders(tmp_path / "register", forced={5}), register.read(7)) == (
        ["register line 3: token 7 was in use while 6 still held the lock"],
        1,
    )


# verdicts


def test_overlapping_holders_are_found() -> None:
    """The first counts on its lock until after the second was told that it has it."""
    events = held("a", 5, 0, 50) + held("b", 6, 30, 90)
    ops = operations(sorted(events, key=lambda e: e["time_ns"]))

    assert [p.split(":")[0] for p in no_two_believe(ops)] == ["for 19.0 ms both of these held it"]


def test_sequential_holders_are_no_violation() -> None:
    """Nor is a holder who was deprived by force, and counted on the lock until he heard of it."""
    one_by_one = held("a", 5, 0, 29) + held("b", 6, 30, 90)
    forced = [
        *held("a", 5, 0, 50),
        event("c", "invoke", "force_release", 20, token=5, now=True),
        event("c", "ok", "force_release", 22, status="OK"),
        *held("b", 6, 30, 90),
    ]

    found = [
        no_two_believe(operations(sorted(events, key=lambda e: e["time_ns"])))
        for events in (one_by_one, forced)
    ]

    assert found == [[], []]


@pytest.mark.parametrize(("status", "overlaps"), [("NOT_HELD", 0), ("NO_QUORUM", 1)])
def test_a_refused_force_release_excuses_an_overlap_only_if_it_may_have_worked(
    status: str, overlaps: int
) -> None:
    events = [
        *held("a", 5, 0, 50),
        event("c", "invoke", "force_release", 20, token=5, now=True),
        event("c", "fail", "force_release", 22, status=status),
        *held("b", 6, 30, 90),
    ]

    assert len(no_two_believe(operations(sorted(events, key=lambda e: e["time_ns"])))) == overlaps


def test_the_longest_gap_is_between_two_answers() -> None:
    """In seconds, with the time at which it began."""
    ops = operations(held("a", 5, 0, 1_500))

    assert longest_gap(ops) == (1.501, 1_000_000)


def test_run_with_too_few_operations_fails(tmp_path: Path) -> None:
    """Nothing violated by nothing done is no proof."""
    checks, _ = all_checks(held("a", 5, 0, 10), tmp_path, node_problems=[], afterwards=[], faults=0)

    assert {check.name: check.passed for check in checks} == {
        "linearizable": True,
        "no two holders": True,
        **dict.fromkeys(WORKLOADS, True),
        "nodes": True,
        "service afterwards": True,
        "enough was tried": False,
    }
    first, second, *_, last = checks[-1].problems
    assert (first, second, last) == (
        "only 1 locks held, of at least 50",
        "only 0 register writes, of at least 25",
        "only 0 faults, of at least 1",
    )


def test_a_run_without_a_history_is_not_linearizable(tmp_path: Path) -> None:
    """Workers that recorded nothing have shown nothing."""
    checks, _ = all_checks([], tmp_path, node_problems=[], afterwards=[], faults=1)

    assert [check.name for check in checks if not check.passed] == [
        "linearizable",
        "enough was tried",
    ]


# files


def test_histories_are_merged_in_the_order_of_time(tmp_path: Path) -> None:
    """A line that a kill cut off is left out."""
    for number in (1, 2):
        recorder = Recorder(tmp_path / f"{number}.jsonl")
        recorder.event("p", "invoke", "get", {"resource": "r"}, None)
        recorder.close()
    with (tmp_path / "1.jsonl").open("a") as file:
        file.write('{"process": "p", "ty')

    events = merged(sorted(tmp_path.glob("*.jsonl")))

    assert (len(events), events == sorted(events, key=lambda e: e["time_ns"])) == (2, True)


def test_the_report_shows_what_was_found(tmp_path: Path) -> None:
    """One file without anything from elsewhere; what histories say is text in it and nothing else."""
    events = held("<script>", 5, 0, 50) + held("b", 6, 30, 90)
    events.sort(key=lambda e: e["time_ns"])
    checks, ops = all_checks(
        events, tmp_path, node_problems=["node 2 ended"], afterwards=[], faults=1
    )
    look = {"id": 1, "role": "leader", "term": 3, "commit_index": 1, "healthy": True}
    run = Run(
        seed=17,
        seconds=90.0,
        node_ids=(1, 2),
        faults=(Fault("pause one", "node 1", 10_000_000, 40_000_000),),
        operations=tuple(ops),
        looks=tuple({"time_ns": t * 1_000_000, "nodes": [look, None]} for t in (0, 50, 100)),
        checks=tuple(checks),
    )

    write_report(run, tmp_path / "report.html")

    text = (tmp_path / "report.html").read_text()
    found = [
        part in text for part in ("seed 17", "pause one", "node 2 ended", "both of these held")
    ]
    assert found == [True] * 4
    assert [part in text for part in ("<script>", "http://", "https://")] == [False] * 3


def test_the_calls_around_a_violation_are_drawn() -> None:
    """Those on its lock, a lane a process; a text that names no lock and no time gets no drawing."""
    events = held("a", 5, 100, 150) + held("b", 6, 130, 190)
    ops = operations(sorted(events, key=lambda e: e["time_ns"]))
    problem = no_two_believe(ops)[0]

    drawn = around(problem, ops)

    assert sum(shape.tag == "rect" for shape in drawn.shapes) == 4
    assert {"a", "b"} <= {shape.text for shape in drawn.shapes}
    assert around("node 2 ended", ops) is None


# faults that overlap


class Places:
    """Where nodes would be, if they ran."""

    node_ids = [1, 2, 3]
    left_out: dict[str, str] = {}


class Sleeper(Nodes):
    """Nodes whose process is one that sleeps, or for a damaged disk one that ends at once, as a node does."""

    def start(self, node_id: int) -> None:
        ends = self.data(node_id).joinpath("wal-1.log").read_bytes() != WHOLE
        program = "raise SystemExit(1)" if ends else "import time; time.sleep(60)"
        self._processes[node_id] = subprocess.Popen([sys.executable, "-c", program])


WHOLE = bytes(range(256)) * 4


def sleepers(folder: Path) -> Sleeper:
    """Return three of them, which run."""
    nodes = Sleeper(Places(), folder)  # type: ignore[arg-type]
    for node_id in nodes.ids:
        nodes.data(node_id).mkdir(parents=True)
        (nodes.data(node_id) / "wal-1.log").write_bytes(WHOLE)
        nodes.start(node_id)
    return nodes


def test_a_damaged_node_is_started_by_no_other_fault(tmp_path: Path) -> None:
    """A rolling restart beside it once did, and the node's refusal was taken for a crash (seed 2061, minute 44)."""
    nodes = sleepers(tmp_path)
    try:
        nodes.kill(1)
        for cut in (False, True):
            nodes.damage(1, random.Random(5), cut=cut)
        refused = nodes.refuses_to_start(1)
        nodes.heal()
        during = nodes.is_damaged(1), nodes.is_up(1)
        nodes.repair(1)
        nodes.heal()
        after = nodes.is_damaged(1), nodes.is_up(1)
    finally:
        nodes.stop()

    assert (refused, during, after, nodes.unexpected) == (True, (True, False), (False, True), [])


class Listener(Sleeper):
    """Whose node starts all the same, and says so."""

    def start(self, node_id: int) -> None:
        program = 'import time; print(\'{"event": "listening"}\', flush=True); time.sleep(600)'
        with self.log(node_id).open("ab") as log:
            command = [sys.executable, "-c", program]
            self._processes[node_id] = subprocess.Popen(command, stdout=log)


def test_a_node_that_listens_has_not_refused_to_start(tmp_path: Path) -> None:
    """Known by what it says, not by how long it takes: on a busy machine a refusal came after 20 s (seed 4061)."""
    nodes = Listener(Places(), tmp_path)  # type: ignore[arg-type]
    nodes.data(1).mkdir(parents=True)

    assert not nodes.refuses_to_start(1)


def test_damaged_file_is_not_restored_into_another_directory(tmp_path: Path) -> None:
    """A node that is replaced meanwhile begins anew."""
    nodes = sleepers(tmp_path)
    nodes.stop()
    nodes.damage(1, random.Random(5), cut=True)
    nodes.start = lambda node_id: None  # type: ignore[method-assign]
    nodes.empty(1)
    nodes.repair(1)

    assert (nodes.data(1).exists(), nodes.is_damaged(1)) == (False, False)


@pytest.mark.parametrize(
    ("table", "found"),
    [
        ({"a": 1}, []),
        ({"a": 1, "unsure": 2}, []),
        ({}, ["a is free, and was acknowledged as held under 1"]),
        ({"a": 2}, ["a is held under 2, and was acknowledged as held under 1"]),
        ({"a": 1, "b": 3}, ["b is held under 3, and was acknowledged as free"]),
    ],
)
def test_table_must_match_acknowledged_operations(table: dict[str, int], found: list[str]) -> None:
    """Nothing lost, nothing granted again, nothing back from its release. What got no answer may be there or not."""
    assert Book(held={"a": 1}, unsure=["unsure"]).differences(table) == found
