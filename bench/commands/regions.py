"""One cluster across three regions: latency, throughput, packet loss, and a region that is cut off.

Each region is a network namespace with one node and one client, so this needs root. The nodes have
the timeouts of docs/regions.md, and the first is the preferred leader. A cut lasts until a client
outside has taken over the locks that were held inside.
"""

import argparse
import asyncio
import contextlib
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from sys import executable
from typing import Any

import uvloop

from bench.harness import namespaces
from bench.harness.servers import servers
from bench.harness.timeouts import within
from bench.loads.checked import Observations
from bench.loads.closed_loop import WORKLOADS, failed, measure
from bench.loads.idle import KEPT_TTL_S
from bench.regions.network import Region, WideArea, wide_area
from bench.regions.residents import Resident
from bench.report.machine import machine_line
from bench.report.options import UsageError, add_seconds, positive
from bench.report.results import write
from bench.report.table import records_table
from bench.stats.summaries import latency_summary
from raftlock.client import NodeStatus, Unavailable
from raftlock.client.net.connection import fetch_status

TIMEOUTS = {"heartbeat_ms": 50, "election_min_ms": 1_000, "election_max_ms": 1_500}
CLIENT_PORT, PEER_PORT = 7401, 7411
"""Every port is free in a new namespace."""
LOADS = ("closed_1000", "pipelined")
LOSS = 0.01
MOVE_S = 3.0
"""The time for clients, which start at a random node, to move to the leader."""
PATIENCE_S = 90.0

type Result = dict[str, Any]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--round-trip-ms", type=positive, default=40.0, help="between two regions")
    parser.add_argument("--lossy", type=positive, default=30.0, help="seconds of 1%% packet loss")
    add_seconds(parser, 5.0)


def run(options: argparse.Namespace) -> int:
    if problem := namespaces.missing():
        raise UsageError(f"cannot create the regions: {problem}")
    with contextlib.ExitStack() as stack:
        try:
            network = stack.enter_context(wide_area(3, round_trip_s=options.round_trip_ms / 1e3))
        except OSError as error:
            raise UsageError(f"cannot create the regions: {error}") from error
        endpoints = stack.enter_context(_nodes(network.regions))
        results = uvloop.run(Trial(network, endpoints).run(options))
    show(results)
    write(options, results)
    errors = any(map(failed, results["throughput"].values()))
    return 1 if results["violations"] or errors else 0


@contextlib.contextmanager
def _nodes(regions: list[Region]) -> Iterator[list[str]]:
    peers = ",".join(f"{one.number + 1}={one.place.host}:{PEER_PORT}" for one in regions)
    timeouts = [f"--{name.replace('_', '-')}={value}" for name, value in TIMEOUTS.items()]
    commands = [
        [
            *one.place.prefix, executable, "-m", "raftlock.cli.main", "server", *timeouts,
            "--node-id", str(one.number + 1), "--data-dir", f"node-{one.number + 1}", "--peers", peers,
            "--client", f"{one.place.host}:{CLIENT_PORT}", "--peer", f"{one.place.host}:{PEER_PORT}",
            "--leader-preference", "neutral" if one.number else "prefer", "--insecure", "--drain-ms=0",
        ]
        for one in regions
    ]  # fmt: skip
    with tempfile.TemporaryDirectory(prefix="raftlock-bench-") as folder:
        (first := Path(folder, "node-1")).mkdir(mode=0o700)
        (first / "new-cluster").touch()
        with servers(commands, Path(folder)):
            yield [f"{one.place.host}:{CLIENT_PORT}" for one in regions]


class Trial:
    """The measurements, in order, on one cluster. Region 0 is the preferred leader's."""

    def __init__(self, network: WideArea, endpoints: list[str]) -> None:
        self._network, self._regions, self._endpoints = network, network.regions, endpoints
        self._seen = Observations()
        self._residents = [Resident(str(n), endpoints, self._seen) for n in range(3)]

    async def run(self, options: argparse.Namespace) -> Result:
        await self._preferred_leads()
        for region, resident in zip(self._regions, self._residents, strict=True):
            region.run(resident.live())
            await self._answered(resident, time.monotonic())
        await asyncio.sleep(MOVE_S)
        term, home, seconds = await self._term(), self._regions[0], options.seconds
        results: Result = {"timeouts": TIMEOUTS}
        results["latency"] = {
            name: await self._regions[n].run(_latency(self._residents[n], seconds))
            for n, name in enumerate(("leader", "other"))
        }
        results["throughput"] = {
            name: await home.run(measure(self._endpoints[0], WORKLOADS[name], seconds))
            for name in LOADS
        }
        results["lossy"] = await self._lossy(options.lossy)
        results["elections_without_a_cut"] = await self._term() - term
        results["cuts"] = {"follower": await self._cut(2), "leader": await self._cut(0)}
        return results | {"violations": self._seen.violations}

    async def _lossy(self, seconds: float) -> Result:
        began = time.monotonic()
        self._network.disturb(loss=LOSS)
        await asyncio.sleep(seconds)
        self._network.disturb()
        return {
            "gap_ms": max(one.gap_ms(began, time.monotonic()) for one in self._residents),
            "errors": sum(at > began for one in self._residents for at, _ in one.errors),
        }

    async def _cut(self, number: int) -> Result:
        regions, residents = self._regions, self._residents
        inside, outside = (
            residents[number],
            [one for one in residents if one is not residents[number]],
        )
        names = await self._everywhere(lambda one: one.hold(f"cut-{number}"))
        term, cut_at = await self._term(), time.monotonic()
        self._network.disturb(cut=regions[number])
        for name in names[number]:
            await regions[1].run(residents[1].take(name, KEPT_TTL_S, wait_s=PATIENCE_S))
        taken_at = time.monotonic()
        await _until(lambda: any(at > cut_at for at, _ in inside.errors), "an error inside the cut")
        elections, healed_at = await self._term() - term, time.monotonic()
        self._network.disturb()
        await self._answered(inside, healed_at)
        await self._preferred_leads()
        led_at = time.monotonic()
        for resident in residents:
            await self._answered(resident, led_at + 2)
        survived = await self._everywhere(Resident.still_holds)
        return {
            "cut_s": round(healed_at - cut_at, 1),
            "gap_ms": max(one.gap_ms(cut_at, healed_at) for one in outside),
            "elections": elections,
            "outside_held": sum(len(one.held) for one in outside),
            "outside_kept": sum(survived) - survived[number],
            "outside_errors": sum(at > cut_at for one in outside for at, _ in one.errors),
            "inside_lost_s": round(max(inside.lost_at, default=cut_at) - cut_at, 1),
            "inside_errors": sorted({name for at, name in inside.errors if at > cut_at}),
            "taken_over_s": round(taken_at - cut_at, 1),
            "inside_back_s": round(
                min(at for at in inside.answered_at if at > healed_at) - healed_at, 1
            ),
            "leader_back_s": None if number else round(led_at - healed_at, 1),
            "heal_gap_ms": max(one.gap_ms(healed_at, led_at + 2) for one in outside),
            "heal_elections": await self._term() - term - elections,
        }

    async def _everywhere(self, job: Callable[[Resident], Any]) -> list[Any]:
        pairs = zip(self._regions, self._residents, strict=True)
        return await asyncio.gather(*(region.run(job(resident)) for region, resident in pairs))

    def _status(self, number: int) -> Awaitable[NodeStatus]:
        return self._regions[number].run(fetch_status(self._endpoints[number], timeout=5.0))

    async def _term(self) -> int:
        return max([(await self._status(number)).term for number in range(3)])

    async def _preferred_leads(self) -> None:
        async with within(PATIENCE_S, "the preferred node to lead"):
            while True:
                with contextlib.suppress(OSError, Unavailable):
                    status = await self._status(0)
                    if status.role == "leader" and status.healthy:
                        return
                await asyncio.sleep(0.05)

    @staticmethod
    async def _answered(resident: Resident, after: float) -> None:
        await _until(
            lambda: resident.answered_at[-1:] > [after], f"region {resident.name}'s client"
        )


async def _until(condition: Callable[[], bool], what: str) -> None:
    async with within(PATIENCE_S, what):
        while not condition():  # noqa: ASYNC110 - another thread makes it true
            await asyncio.sleep(0.02)


async def _latency(resident: Resident, seconds: float) -> Result:
    """Time acquires, and the linearizable reads of `check`, one at a time."""
    acquires, checks, until = [], [], time.monotonic() + seconds
    while (began := time.monotonic()) < until:
        lock = await resident.take(f"latency:{resident.name}", KEPT_TTL_S, wait_s=0)
        acquires.append((granted := time.monotonic()) - began)
        await resident.client.check(lock.resource, lock.token)
        checks.append(time.monotonic() - granted)
        await lock.release()
    return latency_summary(acquires) | {"check_p50_ms": latency_summary(checks)["p50_ms"]}


def show(results: Result) -> None:
    def print_part(part: str, heading: str, *keys: str) -> None:
        rows = [{"name": name, **one} for name, one in results[part].items()]
        columns = {"name": heading, **{key: key.replace("_", " ") for key in keys}}
        print(records_table(columns, rows), end="\n\n")

    print_part("latency", "acquire, region", "p50_ms", "p99_ms", "check_p50_ms")
    print_part("throughput", "load", "operations_per_second", "p50_ms", "p99_ms", "errors")
    print_part("cuts", "cut, outside", "gap_ms", "elections", "outside_kept", "outside_errors")
    print_part("cuts", "cut, inside", "inside_lost_s", "taken_over_s", "inside_errors")
    print_part("cuts", "heal", "inside_back_s", "leader_back_s", "heal_gap_ms", "heal_elections")
    lossy = results["lossy"]
    print(f"{LOSS:.0%} packet loss: longest gap {lossy['gap_ms']} ms, {lossy['errors']} errors")
    print(f"elections without a cut: {results['elections_without_a_cut']}")
    print(f"violations: {results['violations'] or 'none'}; {machine_line()}")
