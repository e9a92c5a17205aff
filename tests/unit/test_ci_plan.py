"""`.ci/plan` skips a step only if its paths are known to be unchanged and it is not its turn."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
if not (ROOT / ".ci").exists():
    pytest.skip("the source distribution has no CI", allow_module_level=True)

TABLE = re.findall(r"^([a-z-]+) +(\d) (.*)$", (ROOT / ".ci/plan").read_text(), re.MULTILINE)
STEPS = {name for name, _, _ in TABLE}


def git(folder, *words):
    settings = ("-c", "user.name=a", "-c", "user.email=a@example.com", "-c", "commit.gpgsign=false")
    return subprocess.check_output(["git", *settings, *words], cwd=folder, text=True)


def commit(folder, count=1):
    git(folder, "add", ".")
    for _ in range(count):
        git(folder, "commit", "--allow-empty", "--message=a")


def chosen(folder, *arguments):
    """Return the reason for each step that runs."""
    plan = subprocess.check_output([folder / ".ci/plan", *arguments], text=True)
    assert set(re.findall(r"^(?:run|skip) (.+?): .", plan, re.MULTILINE)) == STEPS
    return dict(re.findall(r"^run (.+?): (.+)$", plan, re.MULTILINE))


@pytest.fixture
def clone(tmp_path):
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    git(tmp_path, "init", "--quiet")
    commit(tmp_path)
    return tmp_path


def test_a_change_counts_for_fifty_commits(clone):
    (clone / "compose.yaml").touch()
    commit(clone, 50)
    assert chosen(clone)["containers"] == "compose.yaml has changed"
    assert chosen(clone, "--all").keys() == STEPS

    commit(clone)
    assert set(chosen(clone).values()) == {"it is its turn"}


def test_everything_runs_without_the_history(clone):
    assert chosen(clone).keys() == STEPS


def test_each_step_has_one_of_four_turns(clone):
    turns = {}
    while len(turns) < 4:
        commit(clone)
        turns[int(git(clone, "rev-parse", "HEAD")[:7], 16) % 4] = chosen(clone, "--since", "HEAD")

    assert sorted(name for steps in turns.values() for name in steps) == sorted(STEPS)


def test_the_script_asks_for_the_steps_of_the_plan():
    script = (ROOT / ".ci/run").read_text()

    assert set(re.findall(r"(?:if|\|\|) (?:chosen|optional) ([a-z-]+)", script)) == STEPS


def test_every_path_of_the_plan_exists():
    paths = {path for _, _, paths in TABLE for path in paths.split()}

    assert [path for path in paths if not git(ROOT, "ls-files", path)] == []
