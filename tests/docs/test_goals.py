"""The table of goals in the docs is what `bench goals` makes of the results that are kept: no row is written by hand."""

import re
from pathlib import Path

import pytest

from bench.__main__ import main

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/benchmarks.md").read_text(encoding="utf-8")


def test_the_table_of_goals_is_what_its_command_prints(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Row for row, from the files that the page's own command names."""
    section = PAGE.partition("\n## Goals\n")[2].partition("\n## ")[0]
    (command,) = re.findall(r"^python -m bench (goals .*)$", section, re.MULTILINE)
    rows = [line for line in section.splitlines() if line.startswith("| ")][2:]
    monkeypatch.chdir(ROOT)

    assert main(command.split()) == 0

    printed = capsys.readouterr().out.partition(" verdict\n")[2].splitlines()
    assert rows
    assert [row.strip("| ").split(" | ") for row in rows] == [
        re.split(r"\s{2,}", line) for line in printed
    ]
