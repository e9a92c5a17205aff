"""Benchmarks for raftlock. Most start a three-node cluster of their own on loopback.

The exit code is 1 if a request was refused or a guarantee was violated.
"""

import argparse
import asyncio
import gc
import importlib
import select
import signal
import sys
from typing import Any

COMMANDS = (
    *("throughput", "against", "calls", "compare", "interfaces", "etcd", "primitives"),
    *("turnover", "expiry", "scale", "soak", "failover", "clients", "shards", "regions"),
    *("http-load", "overload", "secured", "backup", "audit-bytes", "capacity", "accuracy", "plot"),
    *("redis-locks", "top", "page"),
)

try:
    from bench.report.options import UsageError, writable
    from bench.report.results import BenchError
    from raftlock.cli.main import leave_broken_stdout
    from raftlock.client import Unavailable

    MODULES = {
        name: importlib.import_module(f"bench.commands.{name.replace('-', '_')}")
        for name in COMMANDS
    }
except ModuleNotFoundError as missing:
    # `make cluster` installs only what a node needs.
    sys.exit(f"bench: {missing}: run `make setup`, and then `.venv/bin/python -m bench`")


class Formatter(argparse.RawDescriptionHelpFormatter):
    """Keeps the layout of descriptions, and shows the defaults that have a value."""

    def _get_help_string(self, action: argparse.Action) -> str | None:
        shown = action.default and action.nargs != 0
        return f"{action.help} (default: %(default)s)" if shown else action.help


def parse(arguments: list[str] | None) -> argparse.Namespace:
    style: dict[str, Any] = {"formatter_class": Formatter}
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__, **style)
    commands = parser.add_subparsers(dest="command", metavar="COMMAND", required=True)
    for name, module in MODULES.items():
        text = module.__doc__ or ""
        command = commands.add_parser(name, help=text.split("\n")[0], description=text, **style)
        module.add_options(command)
        if name not in ("plot", "page"):
            command.add_argument("--json", type=writable, metavar="FILE", help="save all results")
    return parser.parse_args(arguments)


def main(arguments: list[str] | None = None) -> int:
    options = parse(arguments)
    try:
        code: int = MODULES[options.command].run(options)
        sys.stdout.flush()
    except (UsageError, BenchError, Unavailable, TimeoutError) as error:
        message = str(error) or "a server did not answer in time"
        print(f"{options.command}: {message}", file=sys.stderr)
        return 2 if isinstance(error, UsageError) else 1
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except BrokenPipeError:
        # A broken connection to a server must not be mistaken for `| head`.
        if not _reader_is_gone():
            raise
        leave_broken_stdout()
        return 128 + signal.SIGPIPE
    return code


def _reader_is_gone() -> bool:
    poll = select.poll()
    poll.register(sys.stdout, select.POLLERR)
    return bool(poll.poll(0))


def leave(number: int, _frame: object) -> None:
    """Exit on a signal, outside any protocol callback: there uvloop would only close a connection."""
    try:
        asyncio.get_running_loop().call_soon_threadsafe(sys.exit, 128 + number)
    except RuntimeError:
        sys.exit(128 + number)


if __name__ == "__main__":
    # Unwind as on Ctrl-C, so that the cluster is stopped and its directory removed.
    signal.signal(signal.SIGTERM, leave)
    # A full collection over all imports pauses the load for 100 ms, which would look like latency.
    gc.freeze()
    sys.exit(main())
