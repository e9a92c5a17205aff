"""Each example does on a real cluster what its page says."""

import asyncio
import contextlib
import importlib.util
import os
import re
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import httpx
import pytest

from raftlock.client import Client
from tests.e2e.conftest import Cluster
from tests.e2e.test_cli import CommandLine

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("examples")]
ROOT = Path(__file__).resolve().parents[2]
EXAMPLES = ROOT / "docs" / "examples"


def start(cluster: Cluster, name: str, *arguments: str) -> subprocess.Popen[str]:
    """Start an example."""
    return subprocess.Popen(
        [sys.executable, str(EXAMPLES / name), *arguments],
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "RAFTLOCK_ENDPOINTS": ",".join(cluster.endpoints)},
    )


def output(process: subprocess.Popen[str]) -> list[str]:
    """Wait for an example. Return its lines."""
    out, _ = process.communicate(timeout=120)
    assert process.returncode == 0
    return out.splitlines()


def module(name: str, endpoints: list[str], monkeypatch: pytest.MonkeyPatch) -> Any:
    """Import an example, for this cluster."""
    monkeypatch.setenv("RAFTLOCK_ENDPOINTS", ",".join(endpoints))
    spec = importlib.util.spec_from_file_location(name, EXAMPLES / f"{name}.py")
    assert spec is not None
    assert spec.loader is not None
    loaded = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(loaded)
    return loaded


def test_each_example_is_named_by_a_page_and_run_by_a_test() -> None:
    """No example without a page that names it, and without a test here."""
    here = Path(__file__).read_text()
    pages = "\n".join(page.read_text() for page in (ROOT / "docs").glob("*.md"))
    examples = sorted(path.name for path in EXAMPLES.glob("*.py"))

    assert examples
    assert [name for name in examples if f"examples/{name}" not in pages] == []
    assert [name for name in examples if f'"{name.removesuffix(".py")}' not in here] == []


def line(process):
    return process.stdout.readline().strip()


def wait_for_waiters(client, name, count):
    while client.describe(name).waiters < count:
        time.sleep(0.01)


def test_leader_election(shared_cluster):
    """A follower sees the leader, then its heir after a crash, and nobody after Ctrl-C."""
    with contextlib.ExitStack() as stack:

        def started(*arguments):
            process = stack.enter_context(start(shared_cluster, "leader_election.py", *arguments))
            stack.callback(process.kill)
            return process

        client = stack.enter_context(Client(shared_cluster.endpoints))
        follower = started()
        seen = [line(follower)]
        first = started("a:1")
        first_token = int(line(first).split()[-1])
        second = started("b:2")
        wait_for_waiters(client, "leader:reports", 1)
        first.kill()
        second_token = int(line(second).split()[-1])
        client.force_release("leader:reports", second_token, reason="a drill", now=True)
        stepped_down, again = line(second), line(second)
        second.send_signal(signal.SIGINT)

        assert (second.wait(60), client.get("leader:reports")) == (130, None)
        seen += [line(follower) for _ in range(6)]

    assert first_token < second_token < int(again.split()[-1])
    assert re.fullmatch("stopped leading: .*a drill.*", stepped_down)
    assert seen[0::2] == ["no leader"] * 4
    assert seen[1::2] == [f"the leader is at {address}" for address in ("a:1", "b:2", "b:2")]


def within_one_hour():
    """Wait for the next period if this one is about to end."""
    left_s = -(time.time() + 30) % 3_600
    time.sleep(left_s if left_s < 60 else 0)


def test_cron(shared_cluster):
    """Of three hosts one runs the job, and so does no later one."""
    within_one_hour()
    hosts = [start(shared_cluster, "cron.py") for _ in range(3)]
    ran, *skipped = sorted(line for host in hosts for line in output(host))
    skipped += output(start(shared_cluster, "cron.py"))

    assert ran.startswith("sending the report")
    assert skipped == ["skipped: this hour's report was sent"] * 3


def test_the_crontab_line(shared_cluster):
    """The second host is silent and succeeds, although the first has finished."""
    page = (ROOT / "docs" / "recipes.md").read_text()
    words = re.search(r"^0 \* \* \* \*  raftlock (.*) \./report\.sh$", page, re.MULTILINE)[
        1
    ].split()
    within_one_hour()
    hosts = [CommandLine(shared_cluster)(*words, "echo", "ran") for _ in range(2)]

    assert hosts == [(0, "ran\n", ""), (0, "", "")]


def test_readers_and_writer(shared_cluster, monkeypatch, tmp_path, capsys):
    """Readers share, the writer waits for them, and a later reader waits for the writer."""
    example = module("readers_and_writer", shared_cluster.endpoints, monkeypatch)
    example.main()
    with Client(shared_cluster.endpoints) as client, ThreadPoolExecutor() as pool:
        example.publish(client, tmp_path, "old")
        with client.lock("catalog", shared=True):
            beside = pool.submit(example.read, client, tmp_path).result()
            pool.submit(example.publish, client, tmp_path, "new")
            wait_for_waiters(client, "catalog", 1)
            behind = pool.submit(example.read, client, tmp_path)
            wait_for_waiters(client, "catalog", 2)

        assert (beside, behind.result()) == (["old", "old"], ["new", "new"])
    assert capsys.readouterr().out == "100 reads, 0 of mixed versions\n"


def test_api_limit(shared_cluster, monkeypatch):
    """Of eight callers, five call the partner and three wait."""
    example = module("api_limit", shared_cluster.endpoints, monkeypatch)
    entered, answer = threading.Semaphore(0), threading.Event()

    def call_partner(item):
        entered.release()
        assert answer.wait(60)
        return -item

    monkeypatch.setattr(example, "call_partner", call_partner)
    with example.client, ThreadPoolExecutor(8) as pool:
        quotes = pool.map(example.fetch_quote, range(8))
        assert all(entered.acquire(timeout=60) for _ in range(5))
        wait_for_waiters(example.client, "partner-api", 3)
        sixth = entered.acquire(blocking=False)
        answer.set()

        assert (sixth, list(quotes)) == (False, [-item for item in range(8)])
    assert output(start(shared_cluster, "api_limit.py")) == ["40 quotes"]


def test_transfer(shared_cluster, monkeypatch, capsys):
    """No update is lost and nothing deadlocks, although each read is slow."""
    example = module("transfer", shared_cluster.endpoints, monkeypatch)

    def slow_read(bank, account):
        balance = bank.balances[account]
        time.sleep(0.002)
        return balance

    monkeypatch.setattr(example.Bank, "read", slow_read)
    example.main()

    assert capsys.readouterr().out == "{'alice': 460, 'bob': 540}\n"


def test_guarded_writer(shared_cluster: Cluster) -> None:
    """The writer that slept over its lease is refused by the database, and changes nothing."""
    wrote, refused, balance = output(start(shared_cluster, "guarded_writer.py"))
    token = wrote.split()[1]

    assert wrote == f"token {token} wrote 200"
    assert refused.startswith("refused: token ")
    assert refused.endswith(f"for 'alice' is stale: the highest token seen is {token}")
    assert balance == "balance: 200"


async def test_fastapi_app(shared_cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two requests for one order: one is served, one gets 409; a lock that is taken away ends its request with 503."""
    app = module("fastapi_app", shared_cluster.endpoints, monkeypatch).app
    transport = httpx.ASGITransport(app=app)
    async with (
        app.router.lifespan_context(app),
        httpx.AsyncClient(transport=transport, base_url="http://shop", timeout=60) as http,
    ):
        locks = app.state.locks
        slow = asyncio.create_task(http.post("/orders/1/charge?seconds=600"))
        while (held := await locks.get("order:1")) is None:
            await asyncio.sleep(0.01)
        busy = await http.post("/orders/1/charge")
        other = await http.post("/orders/2/charge")
        await locks.force_release("order:1", held.token, reason="test", now=True)
        ended = await slow
        again = await http.post("/orders/1/charge")

    assert (busy.status_code, busy.json()) == (409, {"detail": "busy", "held_by": "shop"})
    assert (other.status_code, other.json()["order"]) == (200, "2")
    assert (ended.status_code, "was lost" in ended.json()["detail"]) == (503, True)
    assert (again.status_code, again.json()["fencing_token"] > held.token) == (200, True)


def test_celery_tasks(shared_cluster: Cluster) -> None:
    """Of four workers that get the task at once one runs it; sent again later it runs again, under a larger token."""
    *lines, again = output(start(shared_cluster, "celery_tasks.py"))
    ran = [line for line in lines if line.startswith("rebuilt under token ")]

    assert (len(lines), len(ran)) == (4, 1)
    assert lines.count("skipped: another worker is running it") == 3
    assert again.startswith("again: rebuilt under token ")
    assert int(again.split()[-1]) > int(ran[0].split()[-1])
