"""Result files, as written by `--json FILE`."""

import argparse
import contextlib
import json
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from bench.report.machine import commit, machine

EMPTY_SLICE = "no operation finished within a slice: increase --seconds"


class BenchError(Exception):
    """A benchmark cannot produce a valid result. The command exits with 1."""


def expect(found: object, expected: object, what: str) -> None:
    """Raise BenchError for a wrong answer, so that it is not timed."""
    if found != expected:
        raise BenchError(f"{what}: expected {expected!r}, found {found!r}")


def write(options: argparse.Namespace, results: Any, top: Mapping[str, Any] | None = None) -> None:
    """Write the result file, if `--json` names one. `top` adds keys beside "results"."""
    if not options.json:
        return
    document = {
        "command": options.command,
        "options": {k: v for k, v in vars(options).items() if k not in ("command", "json")},
        "commit": commit(),
        "machine": machine(),
        "results": results,
        **(top or {}),
    }
    Path(options.json).write_text(json.dumps(document, indent=2) + "\n")


@contextlib.contextmanager
def reading(name: str, commands: Collection[str]) -> Iterator[dict[str, Any]]:
    """Yield a result file of one of `commands`. Any fault, even a missing key, is a BenchError."""
    try:
        document = json.loads(Path(name).read_text())
    except OSError as error:
        raise BenchError(f"{name}: {error.strerror}") from error
    except ValueError as error:
        raise BenchError(f"{name} is not JSON: {error}") from error
    if not (isinstance(document, dict) and str(document.get("command")) in commands):
        raise BenchError(f"{name} is not the --json output of {' or '.join(commands)}")
    try:
        yield document
    except KeyError as error:
        raise BenchError(f"{name} lacks {error}: another version may have written it") from error
