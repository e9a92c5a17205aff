"""Claims on real nodes: a deadlock of three processes, a failover, and `raftlock lock`."""

import asyncio
import json
import math
import signal
import subprocess
import sys
import time

import pytest

from raftlock.client import AsyncClient, Claim, Client

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("claims")]

DINER = """
import sys
from raftlock.client import Client, Deadlock

endpoints, me, first, second = sys.argv[1:]
with Client(endpoints, owner=me) as client:
    try:
        with client.lock(first):
            print("holding", flush=True)
            input()
            with client.lock(second, wait=60):
                print("done")
    except Deadlock as deadlock:
        print(deadlock)
"""


def python(*arguments):
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    return subprocess.Popen([sys.executable, *arguments], text=True, **pipes)


def lock(cluster, arguments, script="true"):
    ours = ["--endpoints", ",".join(cluster.endpoints), "lock", *arguments.split()]
    return python("-m", "raftlock.cli.main", *ours, "--", "sh", "-c", script)


def ended(process):
    out, err = process.communicate(timeout=60)
    return process.returncode, out, err


def until_queued(client, name):
    while not client.describe(name).queue:
        time.sleep(0.01)


def test_youngest_of_three_deadlocked_processes_gets_the_error(empty):
    seats = [("ann", "x", "y"), ("bob", "y", "z"), ("cy", "z", "x")]
    diners = [python("-c", DINER, ",".join(empty.endpoints), *seat) for seat in seats]
    assert [diner.stdout.readline() for diner in diners] == ["holding\n"] * 3
    with Client(empty.endpoints) as client:
        for diner, (me, _, second) in zip(diners, seats, strict=True):
            print(file=diner.stdin, flush=True)
            if me != "cy":
                until_queued(client, second)

    assert [ended(diner)[1] for diner in diners] == [
        "done\n",
        "done\n",
        "lock 'x' was not acquired because of a deadlock: cy waits for 'x', which ann holds; "
        "ann waits for 'y', which bob holds; bob waits for 'z', which cy holds\n",
    ]


def test_lock_command_acquires_each_name_in_the_requested_mode(empty):
    job = lock(empty, "a --and b --limit 5 --weight 3", "echo $RAFTLOCK_RESOURCE; read go")
    assert job.stdout.readline() == "a\n"
    with Client(empty.endpoints) as client:
        claims = [info.claim for info in client.list()]
        assert ended(lock(empty, "b --shared")) == (0, "", "")
        waiter = lock(empty, "c --and b --wait forever", "echo mine")
        until_queued(client, "c")
        job.communicate("go\n", timeout=60)

        assert ended(waiter) == (0, "mine\n", "")
        assert claims == [Claim(name, limit=5, weight=3) for name in "ab"]
        assert client.list() == []


def test_only_the_first_host_runs_an_hourly_job(empty):
    cron = "--min-hold 55m --busy-exit-code 0 --quiet hourly"

    assert [ended(lock(empty, cron, "echo ran")) for _ in "ab"] == [(0, "ran\n", ""), (0, "", "")]
    with Client(empty.endpoints) as client:
        assert 3_200 < client.get("hourly").ttl <= 3_300


@pytest.mark.parametrize("stopped", [False, True])
def test_the_lock_command_says_who_forced_it_out(empty, stopped):
    """A process that was stopped past its deadline takes the lock for expired, and has to ask."""
    job = lock(
        empty, f"r --json --ttl {2 if stopped else 60}", "echo $RAFTLOCK_TOKEN; exec sleep 60"
    )
    token = int(job.stdout.readline())
    if stopped:
        job.send_signal(signal.SIGSTOP)
    with Client(empty.endpoints) as client:
        assert client.force_release("r", token, reason="stuck", now=True)
    time.sleep(2 if stopped else 0)
    job.send_signal(signal.SIGCONT)
    code, out, err = ended(job)

    assert (code, json.loads(out)["forcing"]["reason"]) == (70, "stuck")
    assert err.startswith("raftlock: the lock 'r' was lost, force-released by 127.0.0.1:")
    assert err.endswith(": 'stuck'; the command was terminated\n")


@pytest.mark.smoke
async def test_readers_and_a_waiting_writer_survive_a_failover(cluster):
    leader = await cluster.leader()
    async with AsyncClient(cluster.endpoints, request_timeout=60) as client:
        readers = [await client.acquire("r", shared=True, ttl=ttl) for ttl in (None, 30)]
        writing = asyncio.create_task(client.acquire(["r", "s"], wait=math.inf))
        while not (await client.get("r")).queue:
            assert not writing.done()
        cluster.kill(leader)
        assert await client.acquire("r", shared=True) is None
        for reader in readers:
            assert not writing.done()
            assert await client.check("r", reader.token)
            await reader.release()

        assert await client.check("s", (await writing).token)
