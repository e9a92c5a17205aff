"""The pytest fixture that ships with the package, as its users see it."""

import asyncio
import gc
import inspect
import logging
import os
import re
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from raftlock.client import AsyncClient, Client, LockLost, NotAcquired, Unavailable
from raftlock.locks import VERSIONS
from raftlock.replica.replica import Replica
from raftlock.testing.fixture import plugin
from raftlock.testing.fixture.service import LockService

ROOT = Path(__file__).resolve().parents[3]


def run_pytest(folder, source, **variables):
    (folder / "test_user.py").write_text(source)
    # Other plugins of this environment take seconds to load.
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "raftlock"]
    return subprocess.run(
        [*command, "-W", "error", "-q"],
        cwd=folder,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        check=False,
    )


def test_it_begins_empty_at_the_latest_version(lock_service):
    client = lock_service.client()

    assert lock_service._node.replica.table.version == max(VERSIONS)
    assert client.get("a") is None


async def test_an_async_waiter_gets_a_revoked_lock(lock_service):
    async with AsyncClient(lock_service.endpoint) as client:
        first = await client.acquire("a", ttl=30)
        waiting = asyncio.create_task(client.acquire("a", ttl=30, wait=20))
        while not (await client.get("a")).waiters:
            await asyncio.sleep(0.005)

        lock_service.revoke("a")

        await first.lost.wait()
        second = await waiting
        assert second.held
        assert second.token > first.token


def test_revoke_takes_one_reader_or_all_and_says_why(lock_service):
    first, second, third = (
        lock_service.client().acquire("a", ttl=30, shared=True) for _ in range(3)
    )

    lock_service.revoke("a", token=second.token, reason="a drill")
    assert second.lost.wait(20)
    assert (first.held, third.held) == (True, True)
    with pytest.raises(LockLost, match="a drill"):
        second.raise_if_lost()

    lock_service.revoke("a")
    assert first.lost.wait(20)
    assert third.lost.wait(20)
    with pytest.raises(LookupError, match="nobody holds 'a'"):
        lock_service.revoke("a")


def test_a_lock_outlasts_a_short_outage_but_not_a_long_one(lock_service):
    client = lock_service.client()
    with client.lock("long", ttl=60) as long:
        short = client.acquire("short", ttl=0.5)
        with lock_service.unreachable():
            with lock_service.unreachable():
                assert short.lost.wait(20)
            with pytest.raises(Unavailable):
                lock_service.client(request_timeout=0.1).get("long")

        assert client.get("long").token == long.token
        with client.lock("short", wait=20) as again:
            assert again.token > short.token


def test_two_services_share_nothing(lock_service):
    with LockService() as other, other.client().lock("a"):
        assert lock_service.client().acquire("a").held
        with pytest.raises(NotAcquired), other.client().lock("a", wait=0):
            pass


def test_it_leaves_the_process_as_it_was(tmp_path, monkeypatch):
    def resources():
        return {*threading.enumerate(), *(path.name for path in Path("/proc/self/fd").iterdir())}

    def state():
        return (
            (gc.isenabled(), gc.get_freeze_count(), gc.get_threshold(), sys.getswitchinterval()),
            [signal.getsignal(number) for number in signal.valid_signals()],
            (logging.root.level, logging.root.handlers[:]),
            dict(os.environ),
            list(tmp_path.iterdir()),
        )

    monkeypatch.chdir(tmp_path)
    gc.collect()
    before, used = state(), resources()

    with LockService() as service:
        assert service.client().acquire("never released", ttl=30).held

    assert state() == before
    # A subset, because what an earlier test has left may end meanwhile.
    assert resources() <= used


def test_leases_expire_while_the_tests_clock_is_frozen(lock_service, monkeypatch):
    replica = lock_service._node.replica
    with Client(lock_service.endpoint) as client:
        client.acquire("a", ttl=0.3, renew=False)
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    monkeypatch.setattr(time, "monotonic_ns", lambda: 0)

    for _ in range(2_000):
        if replica.table.lookup("a") is None:
            return
        time.sleep(0.01)
    pytest.fail("the lease did not expire")


def test_a_bug_in_the_service_fails_the_test(monkeypatch):
    def use():
        with LockService() as service:
            monkeypatch.setattr(Replica, "turn", lambda *_: 1 / 0)
            with pytest.raises(Unavailable):
                service.client(request_timeout=0.1).get("a")

    with pytest.raises(RuntimeError, match="the lock service failed") as failed:
        use()

    assert isinstance(failed.value.__cause__, ZeroDivisionError)


ENVIRONMENT = """
import os, subprocess, sys

def test_a_subprocess_uses_the_service(lock_service):
    assert [name for name in os.environ if name.startswith("RAFTLOCK_")] == ["RAFTLOCK_ENDPOINTS"]
    assert os.environ["RAFTLOCK_ENDPOINTS"] == lock_service.endpoint
    script = "from raftlock.client import Client\\nwith Client.from_env() as c: print(c.get('a').token)"
    with lock_service.client().lock("a") as lock:
        assert int(subprocess.check_output([sys.executable, "-c", script])) == lock.token

def test_the_variables_are_back():
    assert os.environ["RAFTLOCK_TLS_CA"] == "missing.pem"
"""


def test_the_manuals_tests_pass_whatever_the_shell_is_set_up_for(lock_service, tmp_path):
    page = (ROOT / "docs/testing-your-code.md").read_text()
    example = re.search(r"```python\n(.*?)```", page, re.DOTALL)[1]

    # This test's service stands for the user's real cluster, where the lock is taken.
    with lock_service.client().lock("report"):
        done = run_pytest(tmp_path, example + ENVIRONMENT, RAFTLOCK_TLS_CA="missing.pem")

    assert "5 passed" in done.stdout, done.stdout


def test_without_the_server_extra_only_its_tests_fail_and_name_it(tmp_path):
    source = """
import sys
sys.modules["msgspec"] = None

def test_the_plugin_is_lazy():
    ours = {name for name in sys.modules if name.startswith("raftlock")}
    assert ours == {"raftlock", "raftlock.testing", "raftlock.testing.fixture", "raftlock.testing.fixture.plugin"}

def test_with_the_fixture(lock_service):
    pass
"""

    done = run_pytest(tmp_path, source)

    assert "1 passed, 1 error" in done.stdout, done.stdout
    assert "pip install 'raftlock[server]'" in done.stdout


def test_the_plugin_loads_in_a_pytest_that_evaluates_annotations():
    """Before 8.4.2, pytest does so for every fixture in every run."""
    assert list(inspect.signature(plugin.lock_service).parameters) == ["monkeypatch"]
