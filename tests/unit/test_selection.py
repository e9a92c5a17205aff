"""`make test-ci` must leave out only what `make coverage` runs."""

import subprocess
import sys
from pathlib import Path

TESTS = """
import pytest
from hypothesis import given, strategies

def test_quick(): ...

@pytest.mark.slow
def test_slow(): ...

@given(strategies.none())
def test_property(value): ...
"""


def test_skip_quick_in_keeps_slow_tests_property_tests_and_other_folders(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = slow\n")
    for folder in ("core", "core2"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / f"test_{folder}.py").write_text(TESTS)
    options = ("-p", "tests.conftest", "-o", f"pythonpath={Path(__file__).parents[2]}")

    listed = subprocess.run(
        [sys.executable, "-m", "pytest", *options, "--collect-only", "-q", "--skip-quick-in=core"],
        cwd=tmp_path, capture_output=True, text=True, check=True,
    ).stdout  # fmt: skip

    assert ("core/test_core.py::test_quick" in listed, "5/6 tests collected" in listed) == (
        False,
        True,
    )
