"""How tests find Go and the JDKs, and what they do when a program or service is missing."""

import os
import shutil
import sys
from pathlib import Path
from typing import NoReturn

import pytest


def unavailable(reason: str) -> NoReturn:
    """Skip the test, or fail it where RAFTLOCK_TEST_STRICT says that everything must be there."""
    if os.environ.get("RAFTLOCK_TEST_STRICT"):
        pytest.fail(reason)
    pytest.skip(reason)


def go() -> Path:
    """Return the `go` command of `make toolchains`, or else the one on PATH."""
    found = shutil.which("go", path=Path(sys.prefix, "bin")) or shutil.which("go")
    return Path(found or unavailable("Go is not installed (make toolchains)"))


def system_jdk() -> Path:
    """Return the bin/ of the JDK on PATH. In CI that is 17, the oldest that the client supports."""
    found = shutil.which("javac") or unavailable(
        "no JDK is installed (Debian: default-jdk-headless)"
    )
    return Path(found).resolve().parent


def current_jdk() -> Path:
    """Return the bin/ of the JDK of `make toolchains`."""
    jdk = Path(sys.prefix, "jdk")
    if not (jdk / ".set-up").exists():
        unavailable("the current JDK is not installed (make toolchains)")
    return jdk / "bin"
