"""Runs a directed test in this process, so that it sees the planted bug.

A directed test builds the specific scenario in which breaking one rule shows.
"""

import contextlib
import io
from pathlib import Path

from tests.verification.mutants.planting import DoesNotApply

ROOT = Path(__file__).parents[3]


class _Failures:
    """A pytest plugin that collects failure messages."""

    def __init__(self) -> None:
        self.texts: list[str] = []
        self.passed = 0

    def pytest_runtest_logreport(self, report: object) -> None:
        """Record the result of one phase of a test."""
        if getattr(report, "failed", False):
            text = str(getattr(report, "longreprtext", "")).strip()
            errors = [line[2:].strip() for line in text.splitlines() if line.startswith("E ")]
            self.texts.append(errors[0] if errors else text.splitlines()[-1])
        elif getattr(report, "when", "") == "call" and getattr(report, "passed", False):
            self.passed += 1


def play(test: str) -> str:
    """Run a test and return its failure, or "" if it passed.

    Raise DoesNotApply if it cannot be run.
    """
    # Imported late, because the nodes of a chaos run load the planted bugs too.
    import pytest

    path = ROOT / "tests" / test
    failures = _Failures()
    options = ["-q", "-x", "-p", "no:cacheprovider", "-p", "no:randomly", f"--rootdir={ROOT}"]
    # raftlock ships a pytest plugin, and pytest warns that the package was imported before it.
    options += ["-W", "ignore::pytest.PytestAssertRewriteWarning"]
    output = io.StringIO()
    with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
        pytest.main([*options, str(path)], plugins=[failures])
    if failures.texts:
        return failures.texts[0]
    if not failures.passed:
        raise DoesNotApply(f"{path} cannot be run: {output.getvalue().strip()[-300:]}")
    return ""
