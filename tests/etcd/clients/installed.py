"""Where `make` installs the clients, and how they are started."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench.harness.process import DIE_WITH_PARENT
from tests.tools import unavailable

PROGRAMS = Path(__file__).parent / "programs"
VENV = Path(__file__).parents[3] / ".venv"
TIMEOUT_S = 240

ENVIRONMENT = {"PATH": os.environ.get("PATH", os.defpath), "LC_ALL": "C.UTF-8"}
"""The clients read endpoints, credentials and proxies from the environment, so they get no more than this."""


def require(path: Path, target: str) -> Path:
    """Return the path if `make TARGET` has installed it. Otherwise the test is skipped or fails."""
    if not path.exists():
        unavailable(f"{path} is not installed (make {target})")
    return path


def python_program(name: str) -> Path:
    """Return a program of the Python clients' own environment."""
    return require(VENV / "etcd-clients/bin" / name, "setup-etcd-clients")


def python_version_of(distribution: str) -> str:
    code = f"import importlib.metadata as m; print(m.version({distribution!r}))"
    return output_of(python_program("python"), "-c", code).strip()


def output_of(*command: str | Path) -> str:
    """Run a command that must succeed."""
    with running(*command, stderr=subprocess.PIPE) as process:
        output, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 0, output + errors
    return output


@contextlib.contextmanager
def running(*command: str | Path, **how: Any) -> Iterator[subprocess.Popen[str]]:
    """Run a command until the end of the block at the latest."""
    how = {"env": ENVIRONMENT, "stdout": subprocess.PIPE} | how
    with subprocess.Popen([*DIE_WITH_PARENT, *command], text=True, **how) as process:
        try:
            yield process
        finally:
            process.kill()
