"""A comparison is measured part by part, and one that was cut off goes on where it was."""

import json
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from bench import compare, native, one_lock, report
from bench.__main__ import main

PARTS = ["one_lock", "native"]


@dataclass
class Runs:
    """Comparisons of two parts that measure nothing, all with one file."""

    file: Path
    commit: str | None = "abc1234"
    cpu: str = "one"
    version: str = "3.5.16"
    failing: str | None = None
    cut_off_in: str | None = None
    measured: list[str] = field(default_factory=list)

    def measure(self, part: str, results: dict[str, Any]) -> bool:
        """Stand for a part."""
        if part == self.cut_off_in:
            raise KeyboardInterrupt
        self.measured.append(part)
        results[f"of {part}"] = True
        return part == self.failing

    def run(self, *more: str, cut_off_in: str | None = None) -> int:
        """Return the exit code of a run; `measured` has its parts."""
        self.cut_off_in, self.measured = cut_off_in, []
        return main(["compare", "--workloads", "contended,native", "--json", str(self.file), *more])


@pytest.fixture
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Runs:
    """Return them, with nothing real behind."""
    runs = Runs(tmp_path / "compare.json")
    monkeypatch.setattr(one_lock, "measure", lambda *given: runs.measure("one_lock", given[-1]))
    monkeypatch.setattr(native, "measure", lambda *given: runs.measure("native", given[-1]))
    monkeypatch.setattr(compare, "chosen", lambda _: [SimpleNamespace(name="etcd", version=runs.version, differs="")])  # fmt: skip
    monkeypatch.setattr(report, "commit", lambda: runs.commit)
    monkeypatch.setattr(report, "machine", lambda: {"cpu": runs.cpu})
    return runs


@pytest.mark.parametrize(("failing", "code"), [(None, 0), ("one_lock", 1), ("native", 1)])
def test_a_run_that_was_cut_off_goes_on(runs: Runs, failing: str | None, code: int) -> None:
    """The file has both parts in the end, and a failure before the break still counts."""
    runs.failing = failing
    runs.run(cut_off_in="native")

    assert (runs.run(), runs.measured) == (code, ["native"])
    assert {"of one_lock", "of native"} <= set(json.loads(runs.file.read_text())["results"])


def test_a_finished_run_begins_anew(runs: Runs) -> None:
    """Else it would say old figures as new ones."""
    runs.run()
    runs.run()

    assert runs.measured == PARTS


@pytest.mark.parametrize("what", ["commit", "cpu", "version"])
def test_another_server_machine_or_peer_begins_anew(runs: Runs, what: str) -> None:
    """The table is of one run."""
    runs.run(cut_off_in="native")
    setattr(runs, what, "another")
    runs.run()

    assert runs.measured == PARTS


def test_other_options_begin_anew(runs: Runs) -> None:
    """The same."""
    runs.run(cut_off_in="native")
    runs.run("--rounds", "5")

    assert runs.measured == PARTS


@pytest.mark.parametrize(
    ("commit", "options"), [(None, []), ("abc1234-dirty", []), ("abc1234", ["--quick"])]
)
def test_unknown_code_and_a_check_begin_anew(
    runs: Runs, commit: str | None, options: list[str]
) -> None:
    """Nothing says that files outside a commit are as they were."""
    runs.commit = commit
    runs.run(*options, cut_off_in="native")
    runs.run(*options)

    assert runs.measured == PARTS


@pytest.mark.parametrize("text", ["", "[1]", '{"command": "scale"}', '{"command": "compare", "opt'])
def test_a_file_with_something_else_is_written_over(runs: Runs, text: str) -> None:
    """As by every command: an empty one of `mktemp`, or one whose writing was cut off."""
    runs.file.write_text(text)

    assert (runs.run(), runs.measured) == (0, PARTS)
