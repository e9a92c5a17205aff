"""Unchanged lock clients of Redis go through the same scenarios, each in a process of its own.

A program in programs/ prints its client's version. It then answers each line `OPERATION HOLDER NAME`
with "yes" or "no". It acquires for 600 seconds, and extends to 1,200.
"""

import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest
from redis import Redis

from raftlock.client import Client
from tests.etcd.clients.installed import VENV, require, running
from tests.etcd.clusters import PATIENCE_S
from tests.redis.servers import HOST, raftlock
from tests.tools import unavailable

pytestmark = pytest.mark.e2e

PROGRAMS = Path(__file__).parent / "programs"


class Library(NamedTuple):
    name: str
    program: str = "locks.py"
    prefix: str = ""
    """What the library puts before a lock's name."""
    extends: bool = True
    checks_owner: bool = True


LIBRARIES = (
    Library("redis-py-resp2"),
    Library("redis-py-resp3"),
    Library("redis-py-asyncio-resp2"),
    Library("redis-py-asyncio-resp3"),
    Library("django-redis", prefix=":1:"),
    Library("django", prefix=":1:", checks_owner=False),
    Library("celery-once", extends=False, checks_owner=False),
    Library("pottery", prefix="redlock:"),
    Library("redlock4", "locks.js"),
    Library("redlock5", "locks.js"),
    Library("laravel", "locks.php", extends=False),
)


def interpreter(program):
    if program.endswith(".php"):
        packages = "php-cli php-redis php-illuminate-cache php-illuminate-redis"
        return shutil.which("php") or unavailable(f"PHP is not installed (Debian: {packages})")
    python = require(VENV / "redis-clients/bin/python", "redis-clients")
    return python if program.endswith(".py") else "node"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with raftlock(tmp_path_factory.mktemp("raftlock")) as (ports, cluster):
        yield ports[1], cluster.endpoints


@pytest.mark.parametrize("library", LIBRARIES, ids=lambda library: library.name)
def test_a_client_locks_and_excludes_native_locks(served, library, capsys):
    port, endpoints = served
    key = library.prefix + library.name
    command = interpreter(library.program), PROGRAMS / library.program, library.name, str(port)
    with (
        running(*command, stdin=subprocess.PIPE) as process,
        Client(endpoints) as native,
        Redis(HOST, port, socket_timeout=PATIENCE_S) as redis,
    ):
        version = process.stdout.readline().strip()

        def can(operation, holder):
            print(operation, holder, library.name, file=process.stdin, flush=True)
            answer = process.stdout.readline().strip()
            assert answer in ("yes", "no")
            return answer == "yes"

        def cannot_touch(holder):
            """Check that an earlier holder can neither extend nor release the present lock."""
            before = native.get(key)
            if library.checks_owner:
                assert not (library.extends and can("extend", holder))
                assert not can("release", holder)
            after = native.get(key)
            assert (after.token, after.ttl) == (before.token, before.ttl)

        assert can("acquire", "ann")
        assert native.get(key).ttl == 600
        assert not can("acquire", "bob")
        assert native.acquire(key, ttl=600) is None
        if library.extends:
            assert can("extend", "ann")
            assert 900 < native.get(key).ttl <= 1200
        assert can("release", "ann")
        assert native.get(key) is None

        # Deleting the key stands in for its expiry.
        for holder in ("ann", "bob"):
            assert can("acquire", holder)
            assert redis.delete(key) == 1
        assert can("acquire", "cat")
        cannot_touch("ann")
        assert can("release", "cat")

        with native.lock(key, ttl=600):
            assert not can("acquire", "cat")
            cannot_touch("bob")
        assert can("acquire", "cat")

    with capsys.disabled():
        print(f"\n| {library.name} | {version} | passed |", end="")  # noqa: T201
