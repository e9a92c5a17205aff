"""Which container engine is taken, and what is told apart: no engine here, or an image that cannot be built."""

from pathlib import Path

import pytest

from deploy.engine import EXIT_NO_ENGINE, Engine, arguments, engine_or_exit


def exit_code(folder: Path, monkeypatch: pytest.MonkeyPatch, *, failing: str) -> object:
    """Return how a command ends whose engine fails at one of its verbs."""
    program = folder / "engine"
    program.write_text(f'#!/bin/sh\n[ "$1" != {failing} ] || {{ echo "no {failing}"; exit 1; }}\n')
    program.chmod(0o755)
    monkeypatch.setenv("CONTAINER_ENGINE", str(program))
    with pytest.raises(SystemExit) as ended:
        engine_or_exit(arguments("").parse_args([]))
    return ended.value.code


def test_an_image_that_cannot_be_built_is_no_missing_engine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who skips where there is no engine would skip a broken Dockerfile, too."""
    codes = {
        verb: exit_code(tmp_path, monkeypatch, failing=verb) for verb in ("info", "run", "build")
    }

    assert codes == {"info": EXIT_NO_ENGINE, "run": EXIT_NO_ENGINE, "build": 1}


def test_what_is_chosen_for_the_image_reaches_its_build(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What is not chosen is left to the Dockerfile."""
    said = tmp_path / "said"
    monkeypatch.setenv("IMAGE_BUILD", "compiled")
    monkeypatch.setenv("IMAGE_EXTRAS", "")

    Engine(["sh", "-c", f'echo "$@" > {said}', "engine"]).build("raftlock")

    chosen = [word for word in said.read_text().split() if word.startswith("--build-arg")]
    assert chosen == ["--build-arg=BUILD=compiled"]
