"""One run from its beginning to its end: network, nodes, workers, observer, faults, checks, report."""

import asyncio
import json
import subprocess
import sys
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from chaos import languages, large_table, shards
from chaos.checks import Check, all_checks
from chaos.gateways import SeparateGateway
from chaos.history import merged
from chaos.nemesis import Nemesis, Strike, schedule
from chaos.network import Network, die_with_parent
from chaos.nodes import SNAPSHOT_LOG_SIZE, Nodes
from chaos.observer import last_leader
from chaos.proxies import ProxyNetwork
from chaos.report import Fault, Run, write_report
from chaos.wiring import Wiring
from chaos.worker import RESOURCES
from chaos.workloads.base import Records
from raftlock.client import AsyncClient, RaftlockError

SETTLE_S = 8.0
"""Time without faults at the end, in which the workers go on."""
AFTERWARDS_S = 30.0
HERE = Path(__file__).resolve().parent.parent


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """What a run is to be."""

    seed: int
    seconds: float
    nodes: int
    workers: int
    clients: int
    folder: Path
    drivers: Path
    """Where `languages.build` has put them."""
    shards: int = 1
    """Each has `nodes` nodes."""
    only: tuple[str, ...] = ()
    proxies: bool = False
    """TCP proxies on the loopback device, and no namespaces."""
    planted: str = ""
    """A bug of tests.verification.mutants that all nodes and workers get: the run must fail."""
    large_table: bool = False
    """Many locks are held beside the workers', and the nodes save often."""


class Conductor:
    """Owns everything that one run has started, and ends it."""

    def __init__(self, options: Options) -> None:
        self._options = options
        make = ProxyNetwork if options.proxies else Network
        self._network: Wiring = make(range(1, options.shards * options.nodes + 1))
        log_size = large_table.SNAPSHOT_LOG_SIZE if options.large_table else SNAPSHOT_LOG_SIZE
        self._nodes = Nodes(
            self._network,
            options.folder,
            planted=options.planted,
            snapshot_log_size=log_size,
            etcd=True,
            redis=True,
            shards=options.shards,
        )
        self._processes: dict[subprocess.Popen[bytes], Path] = {}
        """Each with its log."""
        self._statuses = options.folder / "statuses.jsonl"
        self._gateway = SeparateGateway(self._nodes)
        leader = partial(last_leader, self._statuses)
        self._nemesis = Nemesis(self._network, self._nodes, leader, self._gateway)
        self._faults: list[Fault] = []
        self._outages: list[shards.Outage] = []

    def run(self) -> bool:
        """Do it. Return whether every check passed."""
        options = self._options
        try:
            self._network.up()
            self._nodes.make_disks()
            self._nodes.bootstrap()
            asyncio.run(self._serves())
            self._gateway.heal()
            if options.large_table:
                asyncio.run(large_table.fill(self._nodes.endpoints, options.folder))
            names = [n for n in self._nemesis.names if not options.only or n in options.only]
            strikes = schedule(options.seed, options.seconds, names)
            for name, why in sorted(self._nemesis.left_out.items()):
                print(f"left out: {name}: {why}")
            began = time.monotonic()
            workers = self._start_workers(options.seconds + SETTLE_S)
            self._strike_all(strikes, began)
            lost = self._wait(workers)
            for number in range(options.shards) if options.shards > 1 else ():
                self._take_down(number)
            afterwards = asyncio.run(self._afterwards())
            more = self._check_large_table() if options.large_table else []
        finally:
            for process in self._processes:
                process.kill()
                process.wait()
            self._gateway.stop()
            self._nodes.stop()
            self._network.down()
        problems = [*self._nodes.unexpected, *self._nodes.bad_words(), *self._nemesis.findings]
        return self._judge([*problems, *self._gateway.problems, *lost], afterwards, more)

    # workers

    def _spawn(self, *arguments: str) -> subprocess.Popen[bytes]:
        name = arguments[1].rpartition(".")[2] + f"-{len(self._processes)}"
        path = self._options.folder / f"{name}.log"
        with path.open("wb") as log:
            process = subprocess.Popen(
                [sys.executable, *arguments],
                cwd=HERE, stdout=log, stderr=log, preexec_fn=die_with_parent,
            )  # fmt: skip
        self._processes[process] = path
        return process

    @property
    def _program(self) -> list[str]:
        planted = self._options.planted
        return ["-m", "chaos.planted_worker", planted] if planted else ["-m", "chaos.worker"]

    def _start_workers(self, seconds: float) -> list[subprocess.Popen[bytes]]:
        options, endpoints = self._options, ",".join(self._nodes.endpoints)
        self._spawn("-m", "chaos.observer", "--endpoints", endpoints, "--file", str(self._statuses))
        timed = ("--folder", str(options.folder), "--seconds", str(seconds))
        common = ("--endpoints", endpoints, *timed)
        places = [self._gateway.addresses, *map(self._network.addresses, self._nodes.ids)]
        http = ("--http", ",".join(place.http for place in places))
        workers = [
            self._spawn(
                *self._program, *common, "--seed", str(options.seed), "--name", f"w{number}",
                "--clients", str(options.clients), "--raw", "3", "--shards", str(options.shards),
                *http, "--redis", ",".join(place.redis for place in places),
            )
            for number in range(options.workers)
        ]  # fmt: skip
        gateways = ",".join(place.etcd for place in places[: 1 + options.nodes])
        etcd = ("--endpoints", gateways, "--seed", str(options.seed), *timed)
        workers.append(self._spawn("-m", "chaos.etcd.worker", *etcd))
        drivers = ("--drivers", str(options.drivers), "--seed", str(options.seed))
        workers.append(self._spawn("-m", "chaos.languages", *common, *http, *drivers))
        if options.large_table:
            workers.append(self._spawn("-m", "chaos.large_table", *common))
        return workers

    def _wait(self, workers: list[subprocess.Popen[bytes]]) -> list[str]:
        problems = []
        for number, worker in enumerate(workers):
            try:
                code = worker.wait(timeout=self._options.seconds + SETTLE_S + 60)
            except subprocess.TimeoutExpired:
                problems.append(f"worker {number} did not end")
                continue
            if code:
                log = self._processes[worker]
                problems.append(f"worker {number} failed with code {code}; see {log}")
        return problems

    # faults

    def _take_down(self, number: int) -> None:
        outage = asyncio.run(shards.outage(self._nodes, number))
        print(f"{'':8}  {outage.fault.name}: {outage.fault.words}", flush=True)
        self._outages.append(outage)
        self._faults.append(outage.fault)

    def _strike_all(self, strikes: list[Strike], began: float) -> None:
        position = 0
        while position < len(strikes):
            together = [s for s in strikes[position:] if s.at_s == strikes[position].at_s]
            position += len(together)
            self._sleep_until(began + together[0].at_s)
            for strike in together:
                at_ns = time.monotonic_ns()
                words = self._nemesis.begin(strike)
                print(f"{strike.at_s:6.1f} s  {strike.name}: {words}", flush=True)
                end_ns = max(time.monotonic_ns(), int((began + strike.at_s + strike.lasts_s) * 1e9))
                self._faults.append(Fault(strike.name, words, at_ns, end_ns))
            self._sleep_until(began + together[0].at_s + together[0].lasts_s)
            self._nemesis.end()

    def _sleep_until(self, when: float) -> None:
        while (left := when - time.monotonic()) > 0:
            time.sleep(min(left, 0.25))
            for node_id in self._nodes.ids:
                self._nodes.is_up(node_id)

    def _looks(self) -> list[Any]:
        try:
            lines = self._statuses.read_text().split("\n")[:-1]
        except FileNotFoundError:
            return []
        return [json.loads(line) for line in lines]

    # before and after

    async def _serves(self) -> None:
        async with AsyncClient(self._nodes.endpoints) as client, asyncio.timeout(AFTERWARDS_S):
            lock = await client.acquire("ready", wait=AFTERWARDS_S)
            assert lock is not None

    async def _afterwards(self) -> list[str]:
        """With all faults gone, acquire every lock: dead holders must have run out, and queues must have drained."""

        async def problem(client: AsyncClient, resource: str) -> str:
            try:
                lock = await client.acquire(resource, wait=AFTERWARDS_S)
            except RaftlockError as error:
                return f"{resource}: {error}"
            return f"{resource} was still held after {AFTERWARDS_S:.0f} s" if lock is None else ""

        async with AsyncClient(self._nodes.endpoints) as client:
            names = (*RESOURCES, *languages.OWN)
            found = await asyncio.gather(*(problem(client, name) for name in names))
        return list(filter(None, found))

    def _check_large_table(self) -> list[Check]:
        logs = map(self._nodes.log, self._nodes.ids)
        return asyncio.run(large_table.checks(self._nodes.endpoints, self._options.folder, logs))

    # the end

    @property
    def _how(self) -> str:
        """Say what kind of run this was."""
        kind = "proxies on the loopback device" if self._options.proxies else "network namespaces"
        planted = self._options.planted
        kind += f"; {self._options.shards} shards" if self._options.shards > 1 else ""
        return kind + (f"; planted: {planted}" if planted else "")

    def _judge(self, node_problems: list[str], afterwards: list[str], more: list[Check]) -> bool:
        options = self._options
        events = merged(sorted(options.folder.glob("history-*.jsonl")))
        (options.folder / "history.jsonl").write_text("".join(json.dumps(e) + "\n" for e in events))
        checks, ops = all_checks(
            events,
            options.folder,
            node_problems=node_problems,
            afterwards=afterwards,
            faults=len(self._faults) - len(self._outages),
            shards=options.shards,
        )
        if options.shards > 1:
            checks += shards.checks(ops, self._outages)
        records = Records(ops, [], options.folder, options.shards)
        checks += [languages.check(records, languages.built(options.drivers)), *more]
        run = Run(
            seed=options.seed,
            seconds=options.seconds,
            node_ids=tuple(self._nodes.ids),
            faults=tuple(self._faults),
            operations=tuple(ops),
            looks=tuple(self._looks()),
            left_out=self._nemesis.left_out,
            how=self._how,
            checks=tuple(checks),
        )
        verdicts = {check.name: check.problems for check in checks}
        (options.folder / "verdicts.json").write_text(json.dumps(verdicts, indent=1) + "\n")
        write_report(run, options.folder / "report.html")
        _print(checks, run)
        return all(check.passed for check in checks)


def _print(checks: list[Check], run: Run) -> None:
    print(f"seed {run.seed}: {len(run.operations)} operations, {len(run.faults)} faults, {run.gap}")
    for check in checks:
        print(f"{'passed' if check.passed else 'FAILED':>7}  {check.name}: {check.says}")
        for problem in check.problems[:10]:
            print(f"         {problem}")
        if len(check.problems) > 10:
            print(f"         and {len(check.problems) - 10} more")
