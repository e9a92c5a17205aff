"""Every decision that the source cites by number has a section in docs/decisions.md."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = ("raftlock", "wire/raftlock_wire", "tests", "jepsen-style", "bench", "deploy")
CITATION = re.compile(r"\bdecisions?[\s#]+(\d+(?:(?:, | and | to )\d+)*)", re.IGNORECASE)


def documented() -> list[int]:
    """Return the numbers of the page's sections, in order."""
    page = (ROOT / "docs" / "decisions.md").read_text()
    return [int(number) for number in re.findall(r"^### (\d+)\. ", page, re.MULTILINE)]


def test_decisions_are_numbered_without_gaps_or_repeats() -> None:
    """Citations rely on the numbers, so a section is never removed or duplicated."""
    numbers = documented()

    assert numbers == list(range(1, len(numbers) + 1))


def test_every_cited_decision_is_documented() -> None:
    """A failure shows the missing number and one file that cites it."""
    cited = {
        int(number): path.relative_to(ROOT)
        for folder in FOLDERS
        for path in (ROOT / folder).rglob("*.py")
        for citation in CITATION.findall(path.read_text())
        for number in re.findall(r"\d+", citation)
    }
    known = documented()

    assert cited
    assert {number: path for number, path in cited.items() if number not in known} == {}
