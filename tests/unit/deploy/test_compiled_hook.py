"""The hook of the compiled build: what it compiles is there and pure, and without being asked it does nothing."""

import sys
import tomllib
from pathlib import Path

from deploy.compiled_hook import MODULES
from raftlock.server.runtime.build import build_name
from raftlock.testing.sources import is_compiled, sources_of
from tests.unit.test_layering import impure_imports

ROOT = Path(__file__).parents[3]
IS_COMPILED_VENV = Path(sys.prefix).name == ".venv-compiled"


def test_what_is_compiled_is_pure_and_run_by_the_simulator() -> None:
    """Else equal traces of the two builds would say nothing of it."""
    simulated = sources_of("raftlock.testing.sim.run")

    others = [n for n in MODULES if n not in simulated or impure_imports(simulated[n].read_text())]

    assert others == []


def test_the_build_is_plain_python_unless_asked() -> None:
    """The hook is off by default."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())

    hook = project["tool"]["hatch"]["build"]["targets"]["wheel"]["hooks"]["custom"]

    assert hook == {"path": "deploy/compiled_hook.py", "enable-by-default": False}


def test_a_venv_holds_all_of_the_compiled_modules_or_none() -> None:
    """The venv of the compiled build has every module of the list compiled, another one none: what is tested is known."""
    wanted = (list(MODULES), "compiled") if IS_COMPILED_VENV else ([], "plain")

    assert (list(filter(is_compiled, MODULES)), build_name()) == wanted
