"""The entry point of `raftlock`."""

import contextlib
import errno
import os
import sys
import threading
from collections.abc import Iterator
from typing import Any

import click
from click.core import ParameterSource

from raftlock.cli.connection_flags import group_options
from raftlock.cli.lazy import Commands, Group
from raftlock.cli.output import EXIT_INTERRUPTED, EXIT_PIPE_CLOSED, fail, printable_lines

SECTIONS = {
    "Locks": {
        "lock": ("commands.locks.run_locked:lock", "Run a command while holding a lock."),
        "acquire": ("commands.locks.by_token:acquire", "Acquire a lock and print its fencing token."),
        "renew": ("commands.locks.by_token:renew", "Renew a lock's lease by name and token."),
        "release": ("commands.locks.by_token:release", "Release a lock by name and token."),
        "check": ("commands.locks.inspect:check", "Check whether a token still holds a lock."),
        "get": ("commands.locks.inspect:get", "Show who holds a lock, and who waits for it."),
        "list": ("commands.locks.list_locks:list_locks", "List locks, sorted by name."),
        "top": ("commands.locks.top:top", "Show who has the most locks."),
        "watch": ("commands.locks.watch:watch", "Print the changes of locks as they happen, until Ctrl-C."),
        "force-release": ("commands.locks.force_release:force_release", "Revoke locks that are held by someone else."),
        "history": ("audit.history:history", "Show who held or waited for a lock, and why each hold ended."),
    },
    "Elections": {
        "elect": ("commands.locks.elections:elect", "Run a command as the leader of an election."),
        "leader": ("commands.locks.elections:leader", "Print the value of an election's leader."),
    },
    "Cluster": {
        "dev": ("commands.cluster.dev.command:dev", "Run a local cluster for development, until Ctrl-C."),
        "status": ("commands.cluster.status:status", "Show the role and health of each node."),
        "members": ("commands.cluster.members:members_group", "List or change cluster members, or transfer leadership."),
        "settings": ("commands.cluster.settings:settings_group", "Show or change cluster-wide settings."),
        "shards": ("commands.cluster.shards:shards_group", "List the shards, locate a name, or replace or confirm a shard."),
        "plan": ("plan.command:plan", "Work out the shards, machines and monthly cost for a load."),
        "bench": ("commands.cluster.bench:bench", "Measure the throughput and latency of a running cluster."),
    },
    "Nodes": {
        "init": ("commands.nodes.init:init", "Write the certificates and configuration of a secure cluster."),
        "server": ("commands.nodes.server:server", "Run one node, until SIGTERM or Ctrl-C."),
        "gateway": ("commands.nodes.gateway:gateway", "Serve HTTP, etcd and Redis clients apart from the nodes."),
        "bootstrap": ("commands.nodes.server:bootstrap", "Form a cluster from new, empty nodes."),
        "backup": ("commands.nodes.backup:backup", "Back up a running cluster to a file, S3 or stdout."),
        "recover": ("commands.nodes.recover:recover", "Rebuild a lost cluster from a backup or from one node."),
        "shorten-wait": ("commands.nodes.shorten_wait:shorten_wait", "Let a recovered cluster grant locks sooner."),
        "config": ("commands.nodes.server:config_group", "Generate or check a node's configuration."),
        "access": ("commands.nodes.access:access_group", "Manage teams and their API keys in an access file."),
        "healthcheck": ("commands.nodes.healthcheck:healthcheck", "Check the health of one node, for container probes."),
        "audit": ("audit.group:audit", "Query, verify and ship the audit log."),
    },
    "Other": {
        "completion": ("commands.about:completion", "Print a shell completion script for bash, zsh or fish."),
        "version": ("commands.about:version", "Print the versions of raftlock, its protocol and Python."),
    },
}  # fmt: skip
"""All commands by help section, each as MODULE:ATTRIBUTE relative to `raftlock.cli` and a summary.

The summary repeats the first line of the command's help, so that `raftlock --help` imports no command.
"""
SERVER_PACKAGES = (
    "uvloop",
    "crc32c",
    "sortedcontainers",
    "lz4",
    "httptools",
    "tomlkit",
    "prometheus_client",
    "cryptography",
    "jinja2",
    "jwt",
)
"""Packages of the `server` extra, which a client-only installation lacks."""


class Sections(Group):
    """The root group: help in sections, and uniform handling of Ctrl-C and failed writes."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names in the order of the help, which completion follows too."""
        del ctx
        return [name for names in SECTIONS.values() for name in names]

    def summaries(self, ctx: click.Context) -> dict[str, list[tuple[str, str]]]:
        """Return the names and summaries by section, without importing a command."""
        del ctx
        return {
            title: [(name, summary) for name, (_, summary) in commands.items()]
            for title, commands in SECTIONS.items()
        }

    def main(self, *args: Any, **kwargs: Any) -> Any:
        """Run a command line, keeping its exit code even if stdout cannot be written."""
        if sys.stderr is None:  # closed by the parent, as some daemons do
            # Writing a message must not crash a node or a command.
            sys.stderr = open(os.devnull, "w")  # noqa: SIM115, PTH123 - open until the end
        try:
            return super().main(*args, **kwargs)
        except SystemExit as end:
            exit_if_duckdb_loaded(end)
            raise
        finally:
            leave_broken_stdout()

    def make_context(self, *args: Any, **kwargs: Any) -> click.Context:
        """Read the arguments. `--help` and `--version` write here."""
        with reporting_failures():
            return super().make_context(*args, **kwargs)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command."""
        with reporting_failures():
            return super().invoke(ctx)


@contextlib.contextmanager
def reporting_failures() -> Iterator[None]:
    """Turn common failures into one-line messages, and exit silently on a broken pipe."""
    try:
        yield
    except click.ClickException as error:
        if isinstance(error, click.BadParameter):
            name_variable(error)
        # click repeats some arguments as they were given.
        error.message = printable_lines(error.message)  # type: ignore[misc]
        raise
    except ModuleNotFoundError as error:
        if error.name not in SERVER_PACKAGES:
            raise
        fail(f"this needs {error.name}: pip install 'raftlock[server]'")
    except OSError as error:
        if error.errno == errno.EPIPE:
            sys.exit(EXIT_PIPE_CLOSED)
        if error.errno is None:
            raise
        leave_broken_stdout()
        what = f"{error.filename}: " if error.filename else ""
        fail(f"{what}{error.strerror}")
    except KeyboardInterrupt:
        reading = sys.modules.get("raftlock.audit.query.prefetch")
        if reading and any(t.name.startswith(reading.THREADS) for t in threading.enumerate()):
            # A normal exit would join threads that may be blocked on an unresponsive store.
            leave_broken_stdout()
            os._exit(EXIT_INTERRUPTED)
        sys.exit(EXIT_INTERRUPTED)


def exit_if_duckdb_loaded(end: SystemExit) -> None:
    """Skip interpreter shutdown if DuckDB was used, unless running inside another program.

    DuckDB's and pyarrow's threads cannot be joined, and abort the process if they call into Python
    during shutdown.
    """
    if "duckdb" in sys.modules and sys.stdout is sys.__stdout__ and isinstance(end.code, int):
        leave_broken_stdout()
        os._exit(end.code)


def leave_broken_stdout() -> None:
    """Flush stdout, and redirect it to /dev/null if that fails.

    Otherwise the interpreter's final flush would fail too, print an error and exit with code 120.
    """
    if sys.stdout is None:  # closed by the parent process
        return
    try:
        sys.stdout.flush()
    except OSError, ValueError:
        with contextlib.suppress(OSError, ValueError):
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def name_variable(error: click.BadParameter) -> None:
    """If an invalid value came from the environment, name the variable instead of the flag."""
    param, context = error.param, error.ctx
    if param is None or param.name is None or context is None:
        return
    if context.get_parameter_source(param.name) is ParameterSource.ENVIRONMENT:
        names = [param.envvar] if isinstance(param.envvar, str) else (param.envvar or ())
        error.param_hint = next((n for n in names if os.environ.get(n)), error.param_hint)


@click.group(
    cls=Sections,
    commands=Commands({name: at for each in SECTIONS.values() for name, (at, _) in each.items()}),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(package_name="raftlock")
@group_options
@click.pass_context
def main(ctx: click.Context, /, **_flags: str | None) -> None:
    """A replicated lock service with fair queues and fencing tokens.

    \b
    Examples:
      raftlock dev      # start a local cluster; then, in another terminal:
      raftlock lock demo -- sh -c 'echo $RAFTLOCK_TOKEN'

    Run `raftlock COMMAND --help` for details. Durations are written as 500ms, 10s, 2m, 1h30m or 1d; a bare number
    means seconds. Set NO_COLOR to turn off colours.

    \b
    Exit codes (each command's help lists its own):
      0    success
      1    failure, including a rejected API key or an exceeded quota
      2    invalid option or value
      3    the lock is not held
      69   the cluster is unreachable, has no leader or cannot grant locks
      75   the lock is held by someone else
      130  interrupted by Ctrl-C
      141  the output pipe was closed
    """
    if os.environ.get("NO_COLOR"):
        ctx.color = False


if __name__ == "__main__":
    main()
