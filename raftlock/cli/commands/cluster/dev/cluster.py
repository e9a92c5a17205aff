"""Bootstraps the nodes of `raftlock dev`, waits until they serve, and reports who leads."""

import asyncio
import signal
import ssl
from collections.abc import Mapping, Sequence
from typing import Any

from raftlock.cli.commands.cluster.dev.layout import Layout, Node
from raftlock.cli.commands.cluster.dev.processes import NodeProcesses
from raftlock.cli.output import emit, fail
from raftlock.cli.progress import Progress
from raftlock.cli.signals import on_signal
from raftlock.client import NodeStatus, Unavailable
from raftlock.client.async_client import fetch_status
from raftlock.server.config.addresses import split_address
from raftlock.server.election_log import WINDOW_S, Elections

POLL_S = 0.2
READY_TIMEOUT_S = 60.0
BOOTSTRAP_WAIT_S = 0.5
"""Bootstrap waits for the nodes in slices of this length, to stay responsive to Ctrl-C."""
BUSY = (
    f"within {WINDOW_S / 60:.0f} minutes. Unless you stopped those nodes, this machine is too busy: "
    "raise --election-min-ms and --election-max-ms (elections_repeat in the node logs shows the longest stall)"
)

type Statuses = Mapping[Node, NodeStatus]


class DevCluster:
    """Runs the nodes of a layout until a signal, and reports their events."""

    def __init__(
        self,
        layout: Layout,
        *,
        restart: bool,
        as_json: bool = False,
        flags: Sequence[str] = (),
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._layout = layout
        self._as_json = as_json
        self._tls = tls
        self._processes = NodeProcesses(layout, flags, restart=restart, report=self._report)
        self._stopping = self._processes.stopping
        self._elections = [Elections() for _ in layout.shards]
        self._led: dict[int, tuple[Node, int]] = {}
        """By shard, the leader and term that were last reported."""

    async def run(self) -> None:
        """Run until a signal. Exit if the nodes fail to start."""
        loop, processes = asyncio.get_running_loop(), self._processes
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.add_signal_handler(number, self._stopping.set)
        # The nodes have their own process groups, so they get no SIGHUP when the terminal closes.
        on_signal(signal.SIGHUP, self._stopping.set)
        try:
            with Progress("starting the nodes"):
                for node in self._layout.nodes:
                    await processes.start(node)
                for shard in self._layout.shards:
                    await self._bootstrap(shard)
            if leaders := await self._wait_until_serving():
                self._report_leaders(leaders)
                self._report_ready()
            while not self._stopping.is_set():
                self._report_leaders(self._leaders(await self._statuses()))
                await processes.pause(POLL_S)
        finally:
            await processes.stop_all([node for node, _ in self._led.values()])
            if processes.ready:
                self._report("stopped")
        if processes.failed:
            fail(processes.failed)

    async def _bootstrap(self, shard: Sequence[Node]) -> None:
        from raftlock.admin.bootstrap import BootstrapError, bootstrap

        peers = {node.id: node.peer for node in shard}
        deadline = asyncio.get_running_loop().time() + READY_TIMEOUT_S
        while not self._stopping.is_set():
            try:
                await asyncio.to_thread(bootstrap, peers, wait_s=BOOTSTRAP_WAIT_S, tls=self._tls)
            except BootstrapError as error:
                in_time = asyncio.get_running_loop().time() < deadline
                silent = isinstance(error.__cause__, OSError)
                if not (silent and in_time) and not self._stopping.is_set():
                    fail(f"{error}; the nodes' logs are in {self._layout.data}")
            else:
                return

    async def _wait_until_serving(self) -> Statuses:
        """Return every shard's leader, or none if the nodes are to stop first."""
        loop, layout = asyncio.get_running_loop(), self._layout
        deadline, applied = loop.time() + READY_TIMEOUT_S, 0
        with Progress("waiting for a leader") as progress:
            while not self._stopping.is_set():
                statuses = await self._statuses()
                leaders = self._leaders(statuses)
                so_far = sum(status.applied_index for status in statuses.values())
                is_formed = (
                    all(one.set_id and not one.unconfirmed for one in statuses.values())
                    or not layout.is_sharded
                )
                if is_formed and len(leaders) == layout.shard_count:
                    silent = await self._without_gateway()
                    if silent is None:
                        return leaders
                    gateway = f"the gateway of {silent.name}"
                    progress.detail = f"{gateway} is starting"
                    if loop.time() > deadline:
                        fail(f"{gateway} did not start; its log: {silent.log}")
                elif so_far > applied:
                    # A leader serves only after applying its log, so progress extends the deadline.
                    applied, deadline = so_far, loop.time() + READY_TIMEOUT_S
                    progress.detail = f"the nodes have applied {applied:,} entries"
                elif loop.time() > deadline:
                    lack = "the set did not form" if layout.is_sharded else "no leader"
                    fail(
                        f"{lack} within {READY_TIMEOUT_S:.0f} s; the nodes' logs are in {layout.data}"
                    )
                await self._processes.pause(POLL_S)
        return {}

    async def _statuses(self) -> Statuses:
        """Ask all nodes. An answer from another cluster's process on one of our ports is left out."""
        nodes = self._layout.nodes
        answers = await asyncio.gather(*map(self._ask, nodes))
        return {
            node: status
            for node, status in zip(nodes, answers, strict=True)
            if status is not None and status.pid == self._processes.pid(node)
        }

    async def _ask(self, node: Node) -> NodeStatus | None:
        try:
            return await fetch_status(node.client, timeout=1.0, tls=self._tls)
        except OSError, TimeoutError, Unavailable:
            return None

    def _leaders(self, statuses: Statuses) -> Statuses:
        """Return the latest leader of each shard that serves."""
        latest: dict[int, Node] = {}
        for node, status in sorted(statuses.items(), key=lambda item: item[1].term):
            if status.role == "leader" and status.healthy:
                latest[node.shard] = node
        return {node: statuses[node] for node in sorted(latest.values())}

    async def _without_gateway(self) -> Node | None:
        """Return a node whose etcd or Redis port does not accept connections yet."""
        ports = [(node, at) for node in self._layout.nodes for at in node.optional.values()]
        for node, address in ports:
            try:
                async with asyncio.timeout(1.0):
                    host, port = split_address(address)
                    _, writer = await asyncio.open_connection(host, port, ssl=self._tls)
            except OSError:
                return node
            writer.transport.abort()
        return None

    def _report_leaders(self, leaders: Statuses) -> None:
        for node, status in leaders.items():
            if self._led.get(node.shard) == (node, status.term):
                continue
            self._led[node.shard] = (node, status.term)
            self._report(f"{node.name} leads term {status.term} (pid {status.pid})")
            now_s = asyncio.get_running_loop().time()
            if times := self._elections[node.shard].led(now_s, term=status.term, leader=node.id):
                whose = f" of shard {node.shard}" if self._layout.is_sharded else ""
                self._report(f"the leader{whose} changed {times} times {BUSY}")

    def _report_ready(self) -> None:
        self._processes.ready = True
        layout = self._layout
        scheme = "http" if self._tls is None else "https"
        endpoints = [node.client for node in layout.nodes]
        pages = [f"{scheme}://{node.http}" for node in layout.nodes]
        first = layout.shards[0]
        optional = {name: [node.optional[name] for node in first] for name in first[0].optional}
        shards = [[node.client for node in shard] for shard in layout.shards if layout.is_sharded]
        if not self._as_json:
            for number, addresses in enumerate(shards):
                self._report(f"shard {number}: " + ",".join(addresses))
            self._report("http: " + " ".join(pages))
            self._report(f"web page: {pages[0]}/")
            for name, addresses in optional.items():
                self._report(f"{name}: " + ",".join(addresses))
        values = {"endpoints": endpoints, "http": pages, **optional, "shards": shards}
        text = "cluster ready: " + ",".join(endpoints)
        self._report(text, **{name: value for name, value in values.items() if value})

    def _report(self, text: str, **values: Any) -> None:
        emit(self._as_json, {"event": text, **values}, text)
