"""The separate gateway: a real `raftlock gateway` on a machine of its own, with its workers in its process group."""

import os
import signal
import subprocess
import sys

from chaos.network import die_with_parent
from chaos.nodes import HANGS_S, RIG, Nodes, bad_lines, signal_gateways
from chaos.wiring import GATEWAY


class SeparateGateway:
    """Starts it, strikes it, and starts it again."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self.addresses = nodes.network.addresses(GATEWAY)
        self._log = nodes.folder / "gateway.log"
        self._process: subprocess.Popen[bytes] | None = None
        self._unexpected: list[str] = []

    def heal(self) -> None:
        """Resume it, or start it."""
        if self._signal(signal.SIGCONT):
            return
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                [
                    *self._nodes.network.prefix(GATEWAY),
                    sys.executable, "-m", "raftlock.cli.main", "gateway", "--endpoints", ",".join(self._nodes.endpoints),
                    "--http", self.addresses.http, "--etcd", self.addresses.etcd, "--redis", self.addresses.redis,
                    "--insecure", "--drain-ms", "0",
                ],
                stdout=log, stderr=log, cwd=RIG, preexec_fn=die_with_parent, process_group=0,
            )  # fmt: skip

    def _signal(self, number: int) -> bool:
        """Signal all its processes. Return False if it is not running, which only `kill` may explain."""
        if self._process is not None and (code := self._process.poll()) is not None:
            self._unexpected.append(f"the gateway exited with code {code}; see {self._log}")
            self._process = None
        if self._process is not None:
            os.killpg(self._process.pid, number)
        return self._process is not None

    def pause(self) -> None:
        """SIGSTOP."""
        self._signal(signal.SIGSTOP)

    def kill(self, *, only_workers: bool) -> None:
        """kill -9. It replaces its workers by itself."""
        if self._process is not None and only_workers:
            signal_gateways(self._process.pid, signal.SIGKILL)
        elif self._signal(signal.SIGKILL):
            self._wait()

    def stop(self) -> None:
        """Stop it in order."""
        if self._signal(signal.SIGCONT) and self._process is not None:
            self._process.terminate()
            self._wait()

    def _wait(self) -> None:
        process, self._process = self._process, None
        assert process is not None
        process.wait(timeout=HANGS_S)

    @property
    def problems(self) -> list[str]:
        """Return the exits that no fault explains, and the lines of its log that must never be there."""
        return [*self._unexpected, *bad_lines(self._log)]
