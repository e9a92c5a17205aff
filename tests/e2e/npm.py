"""Installs the JavaScript client for a test."""

import shutil
import subprocess
from pathlib import Path

from tests.tools import unavailable

NODE_MAJOR_MIN = 26
INSTALL_S_MAX = 120


def node_major() -> int:
    """Return the major version of the Node here, 0 if there is none."""
    if shutil.which("node") is None or shutil.which("npm") is None:
        return 0
    done = subprocess.run(["node", "--version"], capture_output=True, text=True, check=True)
    return int(done.stdout.strip().removeprefix("v").split(".")[0])


def install_client(source: Path, folder: Path) -> Path:
    """Copy the client into a folder, with the locked version of its dependency, and return the copy."""
    if (major := node_major()) < NODE_MAJOR_MIN:
        unavailable(
            f"node {NODE_MAJOR_MIN} or later and npm are needed; node here: {major or 'none'}"
        )
    copy = folder / "javascript"
    shutil.copytree(source, copy, ignore=shutil.ignore_patterns("node_modules"))
    done = subprocess.run(
        ["npm", "ci", "--omit=dev", "--no-audit", "--no-fund", "--prefer-offline"],
        cwd=copy, capture_output=True, text=True, timeout=INSTALL_S_MAX, check=False,
    )  # fmt: skip
    if done.returncode != 0 and "network" in done.stderr.lower():
        unavailable(f"npm ci reaches no registry: {done.stderr.strip().splitlines()[-1]}")
    assert done.returncode == 0, done.stderr
    return copy
