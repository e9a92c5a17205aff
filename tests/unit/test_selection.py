"""What `make test` and `make test-rest` leave out."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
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


@pytest.mark.slow
def test_skip_passed_keeps_slow_skipped_and_property_tests(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = slow\n")
    (tmp_path / "test_it.py").write_text(TESTS)
    conftest = ("-p", "tests.conftest", "-o", f"pythonpath={ROOT}")

    def run(*options):
        command = [sys.executable, "-m", "pytest", "-q", *conftest, *options]
        return subprocess.check_output(command, cwd=tmp_path, text=True)

    run("-m", "not slow")
    listed = run("--collect-only", "--skip-passed")

    assert re.findall(r"::test_(\w+)", listed) == ["skipped", "slow", "property"]


@pytest.mark.slow
def test_end_to_end_tests_and_most_seeds_are_slow_by_default(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n slow\n smoke\n e2e\n")
    (tmp_path / "e2e").mkdir()
    shutil.copy(ROOT / "tests/conftest.py", tmp_path)
    (tmp_path / "e2e/test_heavy.py").write_text("print('imported')\ndef test_heavy(): ...")
    (tmp_path / "e2e/test_mixed.py").write_text(
        "import pytest\ndef test_new(): ...\n@pytest.mark.smoke\ndef test_smoke(): ..."
    )
    (tmp_path / "test_unit.py").write_text(
        "import pytest\ndef test_unit(): ...\n@pytest.mark.e2e\ndef test_marked(): ...\n"
        "@pytest.mark.parametrize('seed', range(3, 6))\ndef test_seed(seed): ..."
    )

    def listed(markers):
        options = ("-qs", "--collect-only", "-o", f"pythonpath={ROOT}", "-m", markers)
        command = [sys.executable, "-m", "pytest", *options]
        output = subprocess.check_output(command, cwd=tmp_path, text=True)
        return set(re.findall(r"(?<=::test_)\S+|imported", output))

    assert listed("not slow") == {"smoke", "unit", "seed[4]"}
    assert listed("slow") == {"heavy", "imported", "new", "marked", "seed[3]", "seed[5]"}
