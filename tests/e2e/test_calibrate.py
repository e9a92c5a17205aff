"""`raftlock plan --calibrate` on real nodes. What it measures is not asserted, except for bytes."""

import asyncio
import json

import pytest
from click.testing import CliRunner

from raftlock.cli.main import main
from raftlock.client import Client
from raftlock.loadgen.load import find_leader
from raftlock.loadgen.paced import Outcome, paced_load
from raftlock.planning.files import read_constants
from tests.e2e.conftest import Cluster
from tests.e2e.node import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("calibrate")]


def calibrate(cluster: Cluster, ids, *words):
    http = ",".join(cluster.http(i).removeprefix("http://") for i in ids)
    flags = ["--calibrate", "--endpoints", cluster.endpoint(1), "--http", http]
    return CliRunner().invoke(main, ["plan", *flags, *map(str, words)])


def test_calibration_saves_constants_and_leaves_nothing(steady, tmp_path):
    file = tmp_path / "ours.toml"

    result = calibrate(steady, steady.ids, "--seconds", 1, "--save", file, "--json")

    assert result.exit_code == 0, result.output
    assert "adding load" in result.stderr
    saved = read_constants(file)
    assert json.loads(result.stdout)["constants"]["source"] == saved.source
    assert saved.source.removeprefix("the cluster at ") in steady.endpoints
    # A request holds at least its lock's name.
    assert 30 < saved.client_bytes.operation < 200
    wait_until(
        lambda: all(s and (s.locks, s.sessions) == (0, 0) for s in map(steady.status, steady.ids))
    )


def test_calibration_needs_every_node(steady):
    result = calibrate(steady, (1, 2))

    assert (result.exit_code, "adding load" in result.stderr) == (1, False)
    assert "every other member" in result.stderr


def test_a_paced_load_keeps_its_locks_through_a_change_of_leader(steady):
    def transfer():
        with Client(steady.endpoints) as client:
            client.transfer_leader(reason="a test")

    async def main():
        outcome = Outcome()
        async with paced_load(await find_leader(steady.endpoints), connections=3) as load:
            await load.resize(100, 10_000)
            offering = load.offer(
                load.operation, rate=400, seconds=1, connections=3, outcome=outcome
            )
            await asyncio.gather(offering, asyncio.to_thread(transfer))
            await load.drain()
            await load.resize(100, 10_000)
            return len(outcome.latencies) + outcome.skipped, await asyncio.to_thread(held)

    def held():
        with Client(steady.endpoints) as client:
            return sum(1 for _ in client.list())

    assert asyncio.run(main()) == (400, 100)
