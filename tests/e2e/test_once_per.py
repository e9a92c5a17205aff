"""`raftlock lock --once-per` and the Python clients' `once_per`. Timing is tested in simulated time."""

import asyncio
import json
import os
import subprocess
import sys

import pytest

from raftlock.client import AsyncClient, Client, LockLost
from tests.e2e.test_audit import wait_for
from tests.e2e.test_cli import CommandLine

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

WEEKS_S = 4 * 604_800
"""The longest period, so that hardly any run of this test crosses a boundary."""
SKEWED = """import sys, time
skew_s, real = int(sys.argv.pop(1)), time.time
time.time = lambda: real() + skew_s
time.time_ns = lambda: int(time.time() * 1e9)
import runpy; runpy.run_module("raftlock.cli.main", run_name="__main__")"""


def test_three_hosts_with_skewed_clocks_and_one_failure_succeed_once(cluster, tmp_path):
    """The first host fails while the others wait. One of them takes over, and the third skips."""
    raftlock, go = CommandLine(cluster), tmp_path / "go"
    once = ("lock", "report", "--once-per", "4w", "--ttl", "60s")

    def host(skew_s, script):
        command = [sys.executable, "-c", SKEWED, str(skew_s), *once, "--", "sh", "-c", script]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.Popen(command, env=raftlock.environment, **pipes)

    os.mkfifo(go)
    with Client(cluster.endpoints, request_timeout=60) as client:
        first = host(0, f"echo $RAFTLOCK_PERIOD; read _ < {go}; exit 3")
        period = first.stdout.readline()
        others = [host(skew_s, "echo $RAFTLOCK_PERIOD") for skew_s in (-2 * WEEKS_S, 2 * WEEKS_S)]
        wait_for(lambda: client.describe("report").waiters == 2, "the other hosts do not wait")
        go.write_text("\n")
        ended = [(one.communicate(timeout=120)[0], one.returncode) for one in (first, *others)]
    late = raftlock.json(*once, "--skip-exit-code", "9", "--", "false")

    def history():
        return [one for one in raftlock("history", "report")[1].splitlines() if "released" in one]

    wait_for(lambda: len(history()) == 4, "the history lacks a hold")
    start = period.strip().replace("Z", ".000Z")
    assert [ended[0], *sorted(ended[1:])] == [("", 3), ("", 0), (period, 0)]
    assert late == (9, {"status": "SKIPPED", "resource": "report", "period": period.strip()})
    assert [line.split("; ")[1] for line in history()] == [
        f"ran the job for the period from {start}: exit code 3",
        f"ran the job for the period from {start}: exit code 0",
        *[f"skipped: the period from {start} was done"] * 2,
    ]
    holds = json.loads(raftlock("history", "report", "--json")[1])
    assert [one.get("exit_code") for one in holds] == [3, 0, None, None]

    _only_a_success_under_the_lock_ends_the_period(cluster)


def _only_a_success_under_the_lock_ends_the_period(cluster):
    ran = []

    async def note(lock):
        ran.append(lock.resource)

    async def fail(_lock):
        raise KeyError

    async def from_asyncio():
        async with AsyncClient(cluster.endpoints, request_timeout=60) as client:
            with pytest.raises(KeyError):
                await client.once_per("async", WEEKS_S, fail)
            return [await client.once_per("async", WEEKS_S, note) for _ in range(2)]

    with Client(cluster.endpoints, request_timeout=60, session_ttl=60) as client:

        def lose(lock):
            client.force_release("sync", lock.token, reason="stuck", now=True)

        failing = {KeyError: lambda _: {}[0], SystemExit: lambda _: sys.exit(2), TypeError: note, LockLost: lose}  # fmt: skip
        for error, job in failing.items():
            with pytest.raises(error):
                client.once_per("sync", WEEKS_S, job)
        outcomes = [client.once_per("sync", WEEKS_S, lambda _: ran.append("sync")) for _ in "12"]

    assert (outcomes, asyncio.run(from_asyncio())) == ([True, False], [True, False])
    assert ran == ["sync", "async"]
