"""Patroni and its PostgreSQL, on loopback and in a temporary folder."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from tests.docs.test_fencing_sql import postgresql_programs
from tests.e2e.conftest import free_ports
from tests.etcd.clients.installed import ENVIRONMENT, TIMEOUT_S, output_of, python_program, running

SCOPE = "test"
TTL_S = 20
"""The shortest that Patroni allows for its leader key."""


def patiently[T](probe: Callable[[], T], what: str) -> T:
    """Like `eventually`, but slower and for longer: each probe costs a database connection, and initdb takes its time."""
    until = time.monotonic() + TIMEOUT_S
    while time.monotonic() < until:
        with contextlib.suppress(OSError):
            if found := probe():
                return found
        time.sleep(0.25)
    raise TimeoutError(f"waited in vain for {what}")


class Member:
    """One Patroni daemon with its database server."""

    def __init__(self, name: str, folder: Path, endpoints: list[str], log: Path) -> None:
        self.name = name
        self.log = log
        self.config = folder / f"{name}.yml"
        self._data = folder / name
        self._programs = postgresql_programs()
        self._api_port, self._sql_port = free_ports(2)
        self._stack = contextlib.ExitStack()
        api, sql = f"127.0.0.1:{self._api_port}", f"127.0.0.1:{self._sql_port}"
        settings = {
            "scope": SCOPE,
            "name": name,
            "etcd3": {"hosts": endpoints},
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {"ttl": TTL_S, "loop_wait": 2, "retry_timeout": 9},
                "initdb": ["no-sync", {"auth": "trust"}],
            },
            "postgresql": {
                "listen": sql,
                "connect_address": sql,
                "data_dir": str(self._data),
                "bin_dir": str(self._programs),
                "pgpass": str(folder / f"{name}.pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
                "parameters": {"unix_socket_directories": "", "fsync": "off"},
                "basebackup": {"checkpoint": "fast"},
            },
        }
        self.config.write_text(json.dumps(settings))

    def start(self) -> None:
        # PostgreSQL refuses to run as root.
        user = {"user": "nobody"} if os.geteuid() == 0 else {}
        folder = self.config.parent
        log = self._stack.enter_context(self.log.open("a"))
        self._stack.callback(self._stop_postgresql)
        self._process = self._stack.enter_context(
            running(
                python_program("patroni"),
                self.config,
                env=ENVIRONMENT | {"HOME": str(folder)},
                cwd=folder,
                stdout=log,
                stderr=subprocess.STDOUT,
                **user,
            )
        )

    def kill(self) -> None:
        """kill -9 Patroni and abort PostgreSQL, so that neither gives up the leader key."""
        self._stack.close()

    def _stop_postgresql(self) -> None:
        pid_file = self._data / "postmaster.pid"
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int(pid_file.read_text().split()[0]), signal.SIGQUIT)
            patiently(lambda: not pid_file.exists(), "PostgreSQL to end")

    def status(self, check: str) -> dict[str, Any]:
        """Return the answer of a health check, such as `primary`. Raise OSError if it fails."""
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with direct.open(f"http://127.0.0.1:{self._api_port}/{check}", timeout=30) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as error:
            error.close()
            raise

    def wait_until(self, check: str) -> dict[str, Any]:
        def passes() -> dict[str, Any]:
            assert self._process.poll() is None, f"{self.name} has exited"
            return self.status(check)

        return patiently(passes, f"{self.name} to be {check}")

    def sql(self, statement: str) -> str:
        where = f"host=127.0.0.1 port={self._sql_port} user=postgres"
        return output_of(self._programs / "psql", "-XAtq", "-c", statement, where).strip()


@contextlib.contextmanager
def primary_and_replica(endpoints: list[str], logs: Path) -> Iterator[tuple[Member, Member]]:
    """Run two members that keep their state at the endpoints."""
    with contextlib.ExitStack() as stack:
        # Not in pytest's folder, which only its owner may enter.
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftlock-patroni-")))
        if os.geteuid() == 0:
            shutil.chown(folder, "nobody")
        members = []
        for name, role in (("pg1", "primary"), ("pg2", "replica")):
            members.append(member := Member(name, folder, endpoints, logs / f"{name}.log"))
            stack.callback(lambda log=member.log: print(log.read_text()))  # noqa: T201
            stack.callback(member.kill)
            member.start()
            member.wait_until(role)
        yield members[0], members[1]
