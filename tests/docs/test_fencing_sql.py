"""The SQL that the documents show for fencing, on a real PostgreSQL and on SQLite, with tokens of the real size."""

import os
import re
import runpy
import shutil
import signal
import sqlite3
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.tools import unavailable

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("postgresql")]
DOCS = Path(__file__).resolve().parents[2] / "docs"
SCHEMA, UPDATE, UPSERT = re.findall(
    r"^```sql\n(.*?)^```$", (DOCS / "recipes.md").read_text(), re.S | re.M
)
EXAMPLE = runpy.run_path(str(DOCS / "examples" / "guarded_writer.py"))
TOKEN = time.time_ns() // 1_000
"""Tokens start at the wall clock in microseconds."""

type Execute = Callable[..., str]
"""Runs one statement with named parameters, and returns its first value as text."""


def postgresql_programs() -> Path:
    """Return the folder of the server's programs, which Debian keeps off the PATH."""
    found = shutil.which("initdb") or max(
        Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None
    )
    if found is None:
        unavailable("PostgreSQL is not installed (Debian: apt-get install postgresql)")
    return Path(found).resolve().parent


@pytest.fixture(scope="module")
def postgresql() -> Iterator[Execute]:
    """A server of its own, on a Unix socket only."""
    programs = postgresql_programs()
    # Not in tmp_path: a socket's path must be short, and PostgreSQL refuses to run as root.
    with tempfile.TemporaryDirectory(prefix="raftlock-pg-", dir="/tmp") as folder:
        how: dict[str, Any] = {"cwd": folder, "env": {"PATH": os.defpath, "LC_ALL": "C"}}
        if os.geteuid() == 0:
            shutil.chown(folder, "nobody")
            how["user"] = "nobody"
        where = ["--host", folder, "--username", "test", "--dbname", "postgres"]

        def run(program: str, *arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
            command = [programs / program, *arguments]
            return subprocess.run(
                command,
                input=given,
                capture_output=True,
                text=True,
                timeout=120,
                check=False,
                **how,
            )

        def execute(statement: str, **values: object) -> str:
            named = [f"--set={name}={value!r}" for name, value in values.items()]
            done = run("psql", *where, "-XAtq", "--set=ON_ERROR_STOP=1", *named, given=statement)
            assert done.returncode == 0, done.stderr
            return done.stdout.strip()

        made = run("initdb", "--no-sync", "--auth=trust", "--username=test", "data")
        assert made.returncode == 0, made.stderr
        command = [programs / "postgres", "-D", "data", "-F", "-h", "", "-k", folder]
        with subprocess.Popen(command, **how) as server:
            try:
                while run("pg_isready", *where).returncode:
                    assert server.poll() is None, "PostgreSQL did not start"
                    time.sleep(0.05)
                yield execute
            finally:
                server.send_signal(signal.SIGINT)


@pytest.fixture
def sqlite() -> Iterator[Execute]:
    """A database in memory."""
    with closing(sqlite3.connect(":memory:")) as database:
        yield lambda statement, **values: str(
            (database.execute(statement, values).fetchone() or [""])[0]
        )


@pytest.mark.parametrize("database", ["postgresql", "sqlite"])
@pytest.mark.parametrize(
    ("schema", "write"),
    [(SCHEMA, UPDATE), (SCHEMA, UPSERT), (EXAMPLE["SCHEMA"], EXAMPLE["WRITE"])],
    ids=["update", "upsert", "example"],
)
@pytest.mark.slow
def test_a_stale_token_writes_nothing(
    request: pytest.FixtureRequest, database: str, schema: str, write: str
) -> None:
    """Equal and larger tokens write, up to the largest that the protocol allows."""
    execute: Execute = request.getfixturevalue(database)
    execute("DROP TABLE IF EXISTS account")
    execute(schema)
    if write == UPDATE:
        execute("INSERT INTO account (name) VALUES ('alice')")

    balances = []
    for balance, token in enumerate([TOKEN, TOKEN + 1, TOKEN, TOKEN + 1, 2**53 - 1, 2**53 - 2]):
        execute(write, name="alice", balance=balance, token=token)
        balances.append(int(execute("SELECT balance FROM account")))

    assert balances == [0, 1, 1, 3, 4, 4]
