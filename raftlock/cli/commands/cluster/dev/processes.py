"""Starts, restarts and stops the node processes of `raftlock dev`."""

import asyncio
import contextlib
import json
import os
import signal
import sys
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from raftlock.cli.commands.cluster.dev.layout import Layout, Node
from raftlock.cli.supervise.child import die_with_parent

RESTART_AFTER_S = 1.0
STOP_TIMEOUT_S = 10.0
LINE_SIZE_MAX = 4_096


class NodeProcesses:
    """One process for each node."""

    def __init__(
        self, layout: Layout, flags: Sequence[str], *, restart: bool, report: Callable[[str], None]
    ) -> None:
        """Every node gets `flags`. `report` is told when a node is lost, back or killed."""
        self._layout = layout
        self._flags = flags
        self._restart = restart
        self._report = report
        self._processes: dict[Node, asyncio.subprocess.Process] = {}
        self._watchers: set[asyncio.Task[None]] = set()
        self.stopping = asyncio.Event()
        self.ready = False
        """Until this is set, a node that exits by itself stops all, and `failed` says why."""
        self.failed = ""

    def pid(self, node: Node) -> int:
        """Return the ID of a started node's latest process."""
        return self._processes[node].pid

    async def start(self, node: Node) -> None:
        """Start a node, and watch it."""
        node.log.parent.mkdir(mode=0o700, exist_ok=True)
        with node.log.open("ab") as log_file:
            process = await asyncio.create_subprocess_exec(
                sys.executable, "-m", "raftlock.cli.main", "server",
                *self._layout.server_flags(node),
                *self._flags,
                stdout=log_file,
                stderr=log_file,
                # Keep Ctrl-C from the nodes, so that this process can stop them in order.
                process_group=0,
                preexec_fn=die_with_parent(os.getpid()),
            )  # fmt: skip
        self._processes[node] = process
        watcher = asyncio.create_task(self._guard(node, process))
        self._watchers.add(watcher)
        watcher.add_done_callback(self._watched)

    async def pause(self, duration_s: float) -> None:
        """Sleep, but only until the nodes are to stop."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(duration_s):
                await self.stopping.wait()

    async def stop_all(self, leaders: Collection[Node]) -> None:
        """Stop the nodes, followers first, so that no leader hands over to a stopping one."""
        self.stopping.set()
        running = [(node, p) for node, p in self._processes.items() if p.returncode is None]
        for _, process in sorted(running, key=lambda item: item[0] in leaders):
            _signal(process, signal.SIGTERM)
        for node, process in running:
            try:
                async with asyncio.timeout(STOP_TIMEOUT_S):
                    await process.wait()
            except TimeoutError:
                self._report(f"{node.name} did not stop within {STOP_TIMEOUT_S:.0f} s; killing it")
                _signal(process, signal.SIGKILL)
                await process.wait()

    def _watched(self, watcher: asyncio.Task[None]) -> None:
        """Forget a finished watcher. If it failed, nothing would restart its node, so stop all."""
        self._watchers.discard(watcher)
        if not watcher.cancelled() and watcher.exception() is not None:
            self.stopping.set()

    async def _guard(self, node: Node, process: asyncio.subprocess.Process) -> None:
        """Report a node that ended, and start it again after a second."""
        code = await process.wait()
        if self.stopping.is_set():
            return
        if code > 0 and not self.ready:
            # The node exited by itself during startup, so a restart would fail too.
            self.failed = f"{node.name} failed to start (exit code {code}): {last_line(node.log)}"
            self.stopping.set()
            return
        how = f"signal {signal.Signals(-code).name}" if code < 0 else f"exit code {code}"
        self._report(f"{node.name} lost ({how}); its log: {node.log}")
        if not self._restart:
            return
        await self.pause(RESTART_AFTER_S)
        if not self.stopping.is_set():
            await self.start(node)
            self._report(f"{node.name} back (pid {self.pid(node)})")


def _signal(process: asyncio.subprocess.Process, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.send_signal(number)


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
