"""Which container engine is taken, and what is told apart: no engine here, or an image that cannot be built."""

import re
from pathlib import Path

import pytest

from deploy.engine import (
    BASE,
    EXIT_NO_ENGINE,
    ROOT,
    Engine,
    NoEngine,
    arguments,
    engine_or_exit,
    working_engine,
)


def exit_code(folder: Path, monkeypatch: pytest.MonkeyPatch, *, failing: str) -> object:
    """Return how a command ends whose engine fails at one of its verbs."""
    program = folder / "engine"
    program.write_text(f'#!/bin/sh\n[ "$1" != {failing} ] || {{ echo "no {failing}"; exit 1; }}\n')
    program.chmod(0o755)
    monkeypatch.setenv("CONTAINER_ENGINE", str(program))
    with pytest.raises(SystemExit) as ended:
        engine_or_exit(arguments("").parse_args([]))
    return ended.value.code


def test_build_failure_is_not_reported_as_a_missing_engine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who skips where there is no engine would skip a broken Dockerfile, too."""
    codes = {
        verb: exit_code(tmp_path, monkeypatch, failing=verb) for verb in ("info", "run", "build")
    }

    assert codes == {"info": EXIT_NO_ENGINE, "run": EXIT_NO_ENGINE, "build": 1}


def test_image_options_reach_the_build(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    said = tmp_path / "said"
    monkeypatch.setenv("IMAGE_EXTRAS", "audit")

    Engine(["sh", "-c", f'echo "$@" > {said}', "engine"]).build("raftlock")

    chosen = [word for word in said.read_text().split() if word.startswith("--build-arg")]
    assert chosen == ["--build-arg=EXTRAS=audit"]


def test_podman_is_tried_after_docker_unless_an_engine_is_chosen(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A chosen engine that fails is an error: the image must not end up in another engine's store."""
    for name, code in {"docker": 1, "podman": 0}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\nexit {code}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("CONTAINER_ENGINE", raising=False)

    assert str(working_engine()) == "podman"

    monkeypatch.setenv("CONTAINER_ENGINE", "docker")
    with pytest.raises(NoEngine, match="docker: `info`"):
        working_engine()


def test_the_image_has_the_python_that_is_tested() -> None:
    """Three files name it."""
    tested = (ROOT / ".python-version").read_text().strip()
    bases = re.findall(r"^ARG BASE=(.*)$", (ROOT / "Dockerfile").read_text(), re.MULTILINE)

    assert (bases, BASE.split("-")[0]) == ([BASE], f"python:{tested}")
