"""`python -m bench COMMAND`: what a cluster does, what it costs, and who waits. Each command has a module."""

import argparse
import asyncio
import gc
import select
import signal
import sys

try:
    from bench import (
        against,
        audit_bytes,
        compare,
        compiled,
        contended,
        expiry,
        failover,
        latency,
        leases,
        micro,
        mixed,
        plot,
        scale,
        soak,
        throughput,
        turnover,
    )
    from bench.report import NoResult
    from raftlock.cli.main import leave_broken_stdout
    from raftlock.client import Unavailable
except ModuleNotFoundError as missing:
    # `make cluster` installs only what a node needs.
    sys.exit(f"bench: {missing}: run `make setup`, and then `.venv/bin/python -m bench`")

COMMANDS = {
    "throughput": throughput,
    "latency": latency,
    "turnover": turnover,
    "contended": contended,
    "mix": mixed,
    "skew": mixed,
    "follower": mixed,
    "renew": leases,
    "expiry": expiry,
    "failover": failover,
    "compare": compare,
    "against": against,
    "compiled": compiled,
    "micro": micro,
    "scale": scale,
    "soak": soak,
    "audit-bytes": audit_bytes,
    "plot": plot,
}


def main(arguments: list[str] | None = None) -> int:
    """Read the command line and run one command."""
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    for name, module in COMMANDS.items():
        text = module.HELP if isinstance(module.HELP, str) else module.HELP[name]
        command = commands.add_parser(name, help=text, description=module.__doc__)
        module.add_options(command)
    options = parser.parse_args(arguments)
    try:
        code: int = COMMANDS[options.command].run(options)
        sys.stdout.flush()
    except (NoResult, Unavailable, TimeoutError) as error:
        print(
            f"{options.command}: {str(error) or 'a server did not answer in time'}", file=sys.stderr
        )
        return 1
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except BrokenPipeError:
        # It may be a server's socket instead, which must not pass in silence.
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
    """Exit on a signal. Not from within a protocol's callback: uvloop would only close that connection, and go on."""
    try:
        asyncio.get_running_loop().call_soon_threadsafe(sys.exit, 128 + number)
    except RuntimeError:
        sys.exit(128 + number)


if __name__ == "__main__":
    # In order, as by Ctrl-C: it ends its cluster and takes the folder away.
    signal.signal(signal.SIGTERM, leave)
    # A full collection over all that was imported stops the load for 100 ms, which would count against the servers.
    gc.freeze()
    sys.exit(main())
