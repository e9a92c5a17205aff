"""`make test-rest` must leave out only what `make test` has passed."""

import re
import subprocess
import sys
from pathlib import Path

TESTS = """
import pytest
from hypothesis import given, strategies

def test_quick(): ...

def test_skipped(): pytest.skip()

@pytest.mark.slow
def test_slow(): ...

@given(strategies.none())
def test_property(value): ...
"""


def test_skip_passed_keeps_slow_skipped_and_property_tests(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = slow\n")
    (tmp_path / "test_it.py").write_text(TESTS)
    conftest = ("-p", "tests.conftest", "-o", f"pythonpath={Path(__file__).parents[2]}")

    def run(*options):
        command = [sys.executable, "-m", "pytest", "-q", *conftest, *options]
        return subprocess.check_output(command, cwd=tmp_path, text=True)

    run("-m", "not slow")
    listed = run("--collect-only", "--skip-passed")

    assert re.findall(r"::test_(\w+)", listed) == ["skipped", "slow", "property"]
