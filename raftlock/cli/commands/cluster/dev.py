"""`raftlock dev`: a local cluster with one process per node."""

import asyncio
import contextlib
import errno
import json
import os
import signal
import socket
import ssl
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from raftlock.cli.connection_flags import given, tls_options, variable_of
from raftlock.cli.output import emit, fail
from raftlock.cli.params import Integer, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.server_flags import need_etcd_extra
from raftlock.cli.signals import on_signal
from raftlock.cli.supervise.child import die_with_parent
from raftlock.cli.tls import tls
from raftlock.client import NodeStatus, Unavailable
from raftlock.client.async_client import fetch_status
from raftlock.server.config.addresses import split_address
from raftlock.server.config.load import config_from
from raftlock.server.config.schema import SETTINGS, ConfigError
from raftlock.server.config.user_paths import data_directory
from raftlock.server.election_log import WINDOW_S, Elections

POLL_S = 0.2
READY_TIMEOUT_S = 60.0
BOOTSTRAP_WAIT_S = 0.5
"""Bootstrap waits for the nodes in slices of this length, to stay responsive to Ctrl-C."""
RESTART_AFTER_S = 1.0
STOP_TIMEOUT_S = 10.0
HOST = "127.0.0.1"
BUSY = (
    f"within {WINDOW_S / 60:.0f} minutes. Unless you stopped those nodes, this machine is too busy: "
    "raise --election-min-ms and --election-max-ms (elections_repeat in the node logs shows the longest stall)"
)


TIMING = tuple(
    s for s in SETTINGS if s.name in ("heartbeat_ms", "election_min_ms", "election_max_ms")
)
LAYOUT_FILE = "dev.json"
"""Records the node count and base port. Addresses are stored in the Raft log, so they cannot
change.
"""
LINE_SIZE_MAX = 4_096


def timing_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the nodes' heartbeat and election timeout options."""
    for setting in reversed(TIMING):
        command = click.option(
            setting.option,
            setting.name,
            type=Integer(setting.low, setting.high),
            envvar=setting.variable,
            metavar="MS",
            help=f"{setting.doc} Default: {setting.default}.",
        )(command)
    return command


def timing_flags(timing: Mapping[str, int | None]) -> list[str]:
    """Return the timing flags for each node. Raise UsageError if a node would reject them."""
    chosen = {name: value for name, value in timing.items() if value is not None}
    try:
        config_from({"node_id": 1, "data_dir": "unused", **chosen})
    except ConfigError as error:
        raise click.UsageError(f"{error.field}: {error.problem}") from error
    options = {setting.name: setting.option for setting in TIMING}
    return [part for name, value in chosen.items() for part in (options[name], str(value))]


def data_option(context: click.Context, option: click.Parameter, text: str) -> Path:
    """Read --data as a node reads its data_dir."""
    try:
        return data_directory(text)
    except ValueError as error:
        raise click.BadParameter(f"{text!r} {error}", context, option) from error


@click.command()
@click.option(
    "--nodes",
    type=Integer(1, 7),
    metavar="N",
    default=3,
    show_default=True,
    help="Number of nodes.",
)
@click.option(
    "--data",
    callback=data_option,
    metavar="DIRECTORY",
    default=".raftlock",
    show_default=True,
    help="Directory for the nodes' data and logs.",
)
@click.option(
    "--base-port",
    type=Integer(1024, 65_000),
    metavar="PORT",
    default=7401,
    show_default=True,
    help="First client port. Peer ports start at PORT+10, HTTP ports at PORT+20 and etcd ports at PORT+30.",
)
@click.option("--etcd", is_flag=True, help="Also serve the etcd API. Needs raftlock[etcd].")
@click.option(
    "--audit-s3",
    "tier",
    metavar="URL",
    help="Ship the audit log to s3://BUCKET/PREFIX or file:///DIRECTORY.",
)
@timing_options
@tls_options
@click.option("--no-restart", is_flag=True, help="Do not restart a node that dies.")
@json_option
def dev(
    nodes: int,
    data: Path,
    base_port: int,
    etcd: bool,
    tier: str | None,
    no_restart: bool,
    as_json: bool,
    **timing: int | None,
) -> None:
    """Run a local cluster for development, until Ctrl-C.

    Starts one process per node on 127.0.0.1 and restarts any node that dies. With the default ports, other raftlock
    commands find the cluster without --endpoints. Data and node logs stay in the --data directory, which can be
    reused only with the same --nodes and --base-port.

    If the leader keeps changing on a busy machine, raise --election-min-ms and --election-max-ms.

    With --json, each event is one line; the event with an "endpoints" field means that the cluster is ready.

    \b
    Examples:
      raftlock dev
      raftlock dev --etcd
      raftlock dev --nodes 5 --data /tmp/raftlock --base-port 17401

    \b
    Exit codes:
      0   stopped by a signal
      1   the cluster failed to start
    """
    if etcd:
        need_etcd_extra("--etcd")
    if tier:
        # Here, so that the other commands work where only the client is installed.
        from raftlock.cli.audit.sources.store import check_tier

        check_tier(tier)
        # The nodes take it from here, and endpoint, region and credentials too.
        os.environ["RAFTLOCK_AUDIT_TIER"] = tier
    for name, value in given().items():
        if name.startswith("tls_"):
            os.environ[variable_of(name)] = value
    flags = timing_flags(timing)
    cluster = DevCluster(
        nodes,
        data,
        base_port,
        restart=not no_restart,
        etcd=etcd,
        as_json=as_json,
        flags=flags,
        tls=tls(),
    )
    try:
        data.mkdir(mode=0o700, parents=True, exist_ok=True)
    except FileExistsError, NotADirectoryError:
        raise click.UsageError(f"--data: {data} is not a directory") from None
    with claim(data, nodes, base_port, cluster.ports()):
        sys.exit(asyncio.run(cluster.run()))


class DevCluster:
    """Starts, watches and restarts the node processes, and reports their events."""

    def __init__(
        self,
        nodes: int,
        data: Path,
        base_port: int,
        *,
        restart: bool,
        etcd: bool = False,
        as_json: bool = False,
        flags: Sequence[str] = (),
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._ids = range(1, nodes + 1)
        self._data = data
        self._base_port = base_port
        self._restart = restart
        self._etcd = etcd
        self._as_json = as_json
        self._flags = flags
        self._tls = tls
        self._processes: dict[int, asyncio.subprocess.Process] = {}
        self._stopping = asyncio.Event()
        self._ready = False
        self._failed = ""
        self._elections = Elections()
        self._led: tuple[int, int] = (0, 0)
        self._watchers: set[asyncio.Task[None]] = set()

    def ports(self) -> list[int]:
        """Return every port that the nodes listen on."""
        tens = (0, 10, 20, 30) if self._etcd else (0, 10, 20)
        return [self._base_port + ten + node - 1 for ten in tens for node in self._ids]

    def client(self, node_id: int) -> str:
        """Return a node's client address."""
        return f"{HOST}:{self._base_port + node_id - 1}"

    def peer(self, node_id: int) -> str:
        """Return a node's peer address."""
        return f"{HOST}:{self._base_port + 10 + node_id - 1}"

    def http(self, node_id: int) -> str:
        """Return a node's HTTP address."""
        return f"{HOST}:{self._base_port + 20 + node_id - 1}"

    def etcd(self, node_id: int) -> str:
        """Return a node's etcd address."""
        return f"{HOST}:{self._base_port + 30 + node_id - 1}"

    async def run(self) -> int:
        """Run until a signal. Return the exit code."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.add_signal_handler(number, self._stopping.set)
        # The nodes have their own process groups, so they get no SIGHUP when the terminal closes.
        on_signal(signal.SIGHUP, self._stopping.set)
        try:
            for node_id in self._ids:
                await self._start(node_id)
            await self._bootstrap()
            code = await self._watch()
        finally:
            self._stopping.set()
            await self._stop_all()
        if self._failed:
            fail(self._failed)
        return code

    async def _start(self, node_id: int) -> None:
        log_file = (self._data / f"node-{node_id}.log").open("ab")
        with log_file:
            process = await asyncio.create_subprocess_exec(
                sys.executable, "-m", "raftlock.cli.main", "server",
                "--node-id", str(node_id),
                "--data-dir", str(self._data / f"node-{node_id}"),
                "--client", self.client(node_id),
                "--peer", self.peer(node_id),
                "--http", self.http(node_id),
                *(["--etcd", self.etcd(node_id)] if self._etcd else []),
                *self._flags,
                stdout=log_file,
                stderr=log_file,
                # Keep Ctrl-C from the nodes, so that this process can stop them in order.
                process_group=0,
                preexec_fn=die_with_parent(os.getpid()),
            )  # fmt: skip
        self._processes[node_id] = process
        watcher = asyncio.create_task(self._guard(node_id, process))
        self._watchers.add(watcher)
        watcher.add_done_callback(self._watched)

    def _watched(self, watcher: asyncio.Task[None]) -> None:
        """Forget a finished watcher. If it failed, nothing would restart its node, so stop all."""
        self._watchers.discard(watcher)
        if not watcher.cancelled() and watcher.exception() is not None:
            self._stopping.set()

    async def _guard(self, node_id: int, process: asyncio.subprocess.Process) -> None:
        """Report a node that ended, and start it again after a second."""
        code = await process.wait()
        if self._stopping.is_set():
            return
        how = f"signal {signal.Signals(-code).name}" if code < 0 else f"exit code {code}"
        log = self._data / f"node-{node_id}.log"
        if code > 0 and not self._ready:
            # The node exited by itself during startup, so a restart would fail too.
            self._failed = f"node {node_id} failed to start (exit code {code}): {last_line(log)}"
            self._stopping.set()
            return
        self._report(f"node {node_id} lost ({how}); its log: {log}")
        if not self._restart:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RESTART_AFTER_S):
                await self._stopping.wait()
                return
        await self._start(node_id)
        self._report(f"node {node_id} back (pid {self._processes[node_id].pid})")

    async def _bootstrap(self) -> None:
        from raftlock.admin.bootstrap import BootstrapError, bootstrap

        nodes = {node_id: self.peer(node_id) for node_id in self._ids}
        deadline = asyncio.get_running_loop().time() + READY_TIMEOUT_S
        with Progress("starting the nodes"):
            while not self._stopping.is_set():
                try:
                    await asyncio.to_thread(
                        bootstrap, nodes, wait_s=BOOTSTRAP_WAIT_S, tls=self._tls
                    )
                except BootstrapError as error:
                    in_time = asyncio.get_running_loop().time() < deadline
                    silent = isinstance(error.__cause__, OSError)
                    if not (silent and in_time) and not self._stopping.is_set():
                        fail(f"{error}; the nodes' logs are in {self._data}")
                else:
                    return

    async def _watch(self) -> int:
        with contextlib.ExitStack() as until_ready:
            progress = until_ready.enter_context(Progress("waiting for a leader"))
            deadline = asyncio.get_running_loop().time() + READY_TIMEOUT_S
            applied = 0
            while not self._stopping.is_set():
                answers = await asyncio.gather(*(self._ask(node_id) for node_id in self._ids))
                leaders = [
                    s
                    for s in answers
                    if s is not None and s.role == "leader" and s.healthy and self._is_ours(s)
                ]
                now_s = asyncio.get_running_loop().time()
                if leaders and not self._ready and (silent := await self._without_gateway()):
                    progress.detail = f"the etcd gateway of node {silent} is starting"
                    if now_s > deadline:
                        log = self._data / f"node-{silent}.log"
                        fail(f"the etcd gateway of node {silent} did not start; its log: {log}")
                elif leaders:
                    until_ready.close()
                    self._leads(max(leaders, key=lambda s: s.term))
                elif not self._ready:
                    # A leader serves only after applying its log, so extend the deadline on
                    # progress.
                    so_far = sum(s.applied_index for s in answers if s is not None)
                    if so_far > applied:
                        applied, deadline = so_far, now_s + READY_TIMEOUT_S
                        progress.detail = f"the nodes have applied {applied:,} entries"
                    elif now_s > deadline:
                        fail(
                            f"no leader within {READY_TIMEOUT_S:.0f} s; the nodes' logs are in {self._data}"
                        )
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(POLL_S):
                        await self._stopping.wait()
        return 0

    def _leads(self, leader: NodeStatus) -> None:
        if (leader.id, leader.term) != self._led:
            self._led = (leader.id, leader.term)
            self._report(f"node {leader.id} leads term {leader.term} (pid {leader.pid})")
            now_s = asyncio.get_running_loop().time()
            times = self._elections.led(now_s, term=leader.term, leader=leader.id)
            if times:
                self._report(f"the leader changed {times} times {BUSY}")
        if not self._ready:
            self._ready = True
            endpoints = [self.client(node_id) for node_id in self._ids]
            scheme = "http" if self._tls is None else "https"
            pages = [f"{scheme}://{self.http(node_id)}" for node_id in self._ids]
            etcd = {"etcd": [self.etcd(node_id) for node_id in self._ids]} if self._etcd else {}
            if not self._as_json:
                self._report("http: " + " ".join(pages))
                self._report(f"web page: {pages[0]}/")
                if etcd:
                    self._report("etcd: " + ",".join(etcd["etcd"]))
            text = "cluster ready: " + ",".join(endpoints)
            self._report(text, endpoints=endpoints, http=pages, **etcd)

    async def _without_gateway(self) -> int:
        """Return a node whose etcd gateway does not accept connections yet, or 0."""
        for node_id in self._ids if self._etcd else ():
            try:
                async with asyncio.timeout(1.0):
                    host, port = split_address(self.etcd(node_id))
                    _, writer = await asyncio.open_connection(host, port, ssl=self._tls)
            except OSError:
                return node_id
            writer.transport.abort()
        return 0

    async def _ask(self, node_id: int) -> NodeStatus | None:
        try:
            return await fetch_status(self.client(node_id), timeout=1.0, tls=self._tls)
        except OSError, TimeoutError, Unavailable:
            return None

    def _is_ours(self, status: NodeStatus) -> bool:
        """Return whether a status is from one of our processes, not another cluster on that port."""
        process = self._processes.get(status.id)
        return process is not None and process.pid == status.pid

    async def _stop_all(self) -> None:
        """Stop the nodes, followers first, so that the leader does not hand over to a stopping one."""
        running = [(i, p) for i, p in self._processes.items() if p.returncode is None]
        for _, process in sorted(running, key=lambda item: item[0] == self._led[0]):
            _signal(process, signal.SIGTERM)
        for node_id, process in running:
            try:
                async with asyncio.timeout(STOP_TIMEOUT_S):
                    await process.wait()
            except TimeoutError:
                self._report(
                    f"node {node_id} did not stop within {STOP_TIMEOUT_S:.0f} s; killing it"
                )
                _signal(process, signal.SIGKILL)
                await process.wait()
        if self._ready:
            self._report("stopped")

    def _report(self, text: str, **values: Any) -> None:
        emit(self._as_json, {"event": text, **values}, text)


def _signal(process: asyncio.subprocess.Process, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.send_signal(number)


@contextlib.contextmanager
def claim(data: Path, nodes: int, base_port: int, ports: Sequence[int]) -> Iterator[None]:
    """Lock the data directory. Exit if it is in use, has another layout, or a port is taken."""
    # Imported here because Windows, where the client commands work, has no fcntl.
    import fcntl

    with (data / LAYOUT_FILE).open("a+") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            fail(
                f"{data} is in use by another `raftlock dev`; choose another directory with --data"
            )
        file.seek(0)
        wanted = {"nodes": nodes, "base_port": base_port}
        try:
            made_for = json.loads(file.read() or "null")
        except ValueError:
            # A power failure may have left the file incomplete.
            fail(f"{data / LAYOUT_FILE} is damaged; delete it if the data was created with the same --nodes and --base-port")  # fmt: skip
        if made_for not in (None, wanted):
            flags = f"--nodes {made_for['nodes']} --base-port {made_for['base_port']}"
            fail(f"{data} was created by `raftlock dev {flags}`; use the same options, or choose another directory with --data")  # fmt: skip
        check_ports(ports)
        if made_for is None:
            json.dump(wanted, file)
            file.flush()
        yield


def check_ports(ports: Sequence[int]) -> None:
    """Exit unless every port is free."""
    for port in ports:
        try:
            socket.create_server((HOST, port)).close()
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                fail(f"{HOST}:{port}: {error.strerror}")
            fail(
                f"{HOST}:{port} is in use (by another cluster?); choose other ports and a separate data directory: "
                "raftlock dev --base-port 17401 --data .raftlock-17401"
            )


def last_line(log: Path) -> str:
    """Return the last message in a node's log, which says why it exited."""
    with log.open("rb") as file:
        file.seek(0, 2)
        file.seek(max(0, file.tell() - LINE_SIZE_MAX))
        lines = file.read().decode(errors="replace").strip().splitlines()
    if not lines:
        return f"{log} is empty"
    try:
        return str(json.loads(lines[-1])["why"])
    except ValueError, KeyError, TypeError:
        return lines[-1]
