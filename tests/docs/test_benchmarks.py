"""The docs' tables of goals and of comparisons are what `bench` makes of the results that are kept: no row is written by hand."""

import itertools
import re
from pathlib import Path

import pytest

from bench.__main__ import main

ROOT = Path(__file__).parents[2]
PAGES = "".join(
    page.read_text(encoding="utf-8") for page in sorted(ROOT.glob("docs/benchmarks*.md"))
)
COMMANDS = re.findall(r"^python -m bench ((?:goals|overview) .*)$", PAGES, re.MULTILINE)


def table_after(command: str) -> list[list[str]]:
    """Return the cells of the first table that follows a command on the pages, with its heads."""
    lines = PAGES.partition(f"bench {command}\n")[2].splitlines()
    begun = itertools.dropwhile(lambda line: not line.startswith("| "), lines)
    heads, _, *rows = itertools.takewhile(bool, begun)
    return [row.strip("| ").split(" | ") for row in (heads, *rows)]


def test_the_pages_have_both_commands() -> None:
    """Else the test below would have nothing to check."""
    assert {command.split()[0] for command in COMMANDS} == {"goals", "overview"}


@pytest.mark.parametrize("command", COMMANDS)
def test_a_table_is_what_its_command_prints(
    command: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Row for row, from the files that the page's own command names."""
    monkeypatch.chdir(ROOT)

    assert main(command.split()) == 0

    # Above its table `goals` has a line for each file.
    printed = [line for line in capsys.readouterr().out.splitlines() if "  " in line]
    assert table_after(command) == [re.split(r"\s{2,}", line.strip()) for line in printed]
