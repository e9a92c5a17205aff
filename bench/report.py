"""What a bench says in the end: a table for people, JSON for programs, and the machine that the figures depend on."""

import argparse
import contextlib
import json
import os
import platform
import statistics
import subprocess
import time
import timeit
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path
from typing import Any

import msgpack

from raftlock.client import arguments
from raftlock.server.build import build_name


def yardstick_ms(repeat: int = 15) -> float:
    """Return the processor time of a fixed piece of Python. That of a shared machine differs by the hour, at any load average."""

    def work() -> None:
        held = {f"lock:{number}": (number, number) for number in range(10_000)}
        for name in list(held):
            del held[name]

    times = timeit.repeat(work, timer=time.thread_time, number=1, repeat=repeat)
    return round(statistics.median(times) * 1e3, 2)


@dataclass(frozen=True, slots=True)
class Ticks:
    """The time of all processors since the machine started, and the part in which its host ran others (proc_stat(5))."""

    total: int
    steal: int

    @classmethod
    def parse(cls, stat: str) -> Ticks:
        """Return what the text of /proc/stat says."""
        # The columns after steal, those of guests, are part of the first two.
        columns = [int(word) for word in stat.split()[1:9]]
        return cls(sum(columns), columns[-1])

    @classmethod
    def now(cls) -> Ticks:
        """Read them."""
        return cls.parse(Path("/proc/stat").read_text())

    def steal_since(self, before: Ticks) -> float:
        """Return the share of the time between the two that was stolen."""
        return round((self.steal - before.steal) / max(1, self.total - before.total), 3)


_AT_START = Ticks.now()


def machine() -> dict[str, Any]:
    """Return what the figures depend on. Versions and build are those of this process."""
    cpu = "unknown"
    with contextlib.suppress(OSError):
        for line in Path("/proc/cpuinfo").read_text().splitlines():
            if line.startswith("model name"):
                cpu = line.partition(":")[2].strip()
                break
    return {
        "cpu": cpu,
        "cores": os.cpu_count(),
        "kernel": platform.release(),
        "python": platform.python_version(),
        "build": build_name(),
        "uvloop": version("uvloop"),
        "msgpack": ".".join(map(str, msgpack.version)),
        "load_average": round(os.getloadavg()[0], 2),
        "yardstick_ms": yardstick_ms(),
        "steal": Ticks.now().steal_since(_AT_START),
        "nodes": 3,
        "fsync": True,
        "load_on_the_same_machine": True,
    }


def commit() -> str | None:
    """Return the commit that is measured, with "-dirty" if files differ from it; None outside a repository."""
    command = ["git", "-C", str(Path(__file__).parent), "describe", "--always", "--dirty"]
    try:
        return subprocess.check_output(command, text=True, stderr=subprocess.DEVNULL).strip()
    except OSError, subprocess.CalledProcessError:
        return None


def machine_line(what: str = "3 nodes, fsync on, load on the same machine") -> str:
    """Return the machine in one line, for the foot of a table."""
    about = machine()
    return (
        f"{what}; {about['cores']} cores "
        f"({about['cpu']}, load average {about['load_average']}, yardstick {about['yardstick_ms']} ms, steal {about['steal']:.0%}); "
        f"{'the compiled build, ' if about['build'] == 'compiled' else ''}Python {about['python']}, uvloop {about['uvloop']}, msgpack {about['msgpack']}"
    )


def table(heads: Sequence[str], rows: Iterable[Sequence[Any]]) -> str:
    """Return rows under their heads: text to the left, numbers to the right."""
    cells = [[cell(value) for value in row] for row in rows]
    widths = [max(len(head), *(len(row[i]) for row in cells), 1) for i, head in enumerate(heads)]
    left = [i for i in range(len(heads)) if not all(_is_number(row[i]) for row in cells)]
    lines = []
    for row in [list(heads), *cells]:
        padded = [
            text.ljust(width) if i in left else text.rjust(width)
            for i, (text, width) in enumerate(zip(row, widths, strict=True))
        ]
        lines.append("  ".join(padded).rstrip())
    return "\n".join(lines)


def cell(value: Any) -> str:
    """Return a value as a table shows it: three digits of a small float, and a dash for None."""
    if isinstance(value, float):
        return f"{value:,.0f}" if abs(value) >= 1_000 else f"{value:,.3g}" if value else "0"
    if isinstance(value, int):
        return f"{value:,}"
    if isinstance(value, Mapping):
        return ", ".join(f"{k} {v:,}" for k, v in value.items()) or "none"
    return "-" if value is None else str(value)


def _is_number(text: str) -> bool:
    return text == "-" or text.replace(",", "").replace(".", "").replace("-", "").isdigit()


def document(command: str, options: argparse.Namespace, results: Any) -> dict[str, Any]:
    """Return what a run's JSON holds: the command and its options, the commit, the machine, the results."""
    given = {
        name: value
        for name, value in vars(options).items()
        if name not in ("command", "json", "run")
    }
    return {
        "command": command,
        "options": given,
        "commit": commit(),
        "machine": machine(),
        "results": results,
    }


def write(
    options: argparse.Namespace, results: Any, chief: Mapping[str, Any] | None = None
) -> None:
    """Write the run's JSON if `--json` asks for it. The chief figures also stand at its top."""
    if options.json:
        whole = document(options.command, options, results) | dict(chief or {})
        text = json.dumps(whole, indent=2)
        Path(options.json).write_text(text + "\n")


class NoResult(Exception):
    """A file does not hold the results that it should. The text names it, and says why."""


@contextlib.contextmanager
def result_in(name: str, commands: Collection[str] = ()) -> Iterator[dict[str, Any]]:
    """Yield what a run of one of `commands`, or of any, wrote. Raise NoResult, also if the caller misses a field."""
    try:
        found = json.loads(Path(name).read_text())
    except OSError as error:
        raise NoResult(f"{name}: {error.strerror}") from error
    except ValueError as error:
        raise NoResult(f"{name} is no JSON: {error}") from error
    if not (
        isinstance(found, dict) and "results" in found and isinstance(found.get("command"), str)
    ):
        raise NoResult(f"{name} is not a result of this bench: those are written by --json FILE")
    if commands and found["command"] not in commands:
        raise NoResult(f"{name} is a result of {found['command']}, not of {', '.join(commands)}")
    try:
        yield found
    except KeyError as error:
        raise NoResult(f"{name} lacks {error}: it may be of another version") from error


def earlier(options: argparse.Namespace) -> dict[str, Any] | None:
    """Return what an earlier run of this command wrote to the file of `--json`; None if that holds anything else, or nothing."""
    if not options.json:
        return None
    with contextlib.suppress(NoResult), result_in(options.json, [options.command]) as found:
        return found
    return None


def add_common(
    parser: argparse.ArgumentParser, *, seconds: float | None = None, endpoints: bool = True
) -> None:
    """Declare the options that most commands share."""
    if endpoints:
        parser.add_argument(
            "--endpoints",
            type=addresses,
            help="HOST:PORT,… of a running cluster (default: one of its own)",
        )
    if seconds is not None:
        parser.add_argument(
            "--seconds",
            type=positive,
            default=seconds,
            help=f"of each measurement (default: {seconds:g})",
        )
    parser.add_argument("--json", type=to_write, metavar="FILE", help="write everything to FILE")


def addresses(text: str) -> list[str]:
    """Read the client addresses of nodes, with commas in between."""
    try:
        return arguments.endpoints(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def to_write(text: str) -> str:
    """Read the name of a file that is written at the end: what was measured for minutes must have a place then."""
    file = Path(text)
    if file.is_dir() or not os.access(file if file.exists() else file.absolute().parent, os.W_OK):
        raise argparse.ArgumentTypeError(f"{text} cannot be written")
    return text


def positive(text: str) -> float:
    """Read a number above 0."""
    try:
        value = float(text)
    except ValueError:
        value = 0
    if not 0 < value < 1e9:
        raise argparse.ArgumentTypeError(f"{text} is not a number above 0")
    return value


def count(text: str) -> int:
    """Read a whole number of at least 1; 1_000 and 1e6 are allowed."""
    try:
        value = int(float(text)) if "e" in text.lower() else int(text)
    except ValueError, OverflowError:
        value = 0
    if value < 1:
        raise argparse.ArgumentTypeError(f"{text} is not a whole number of at least 1")
    return value
