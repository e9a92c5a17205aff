"""Faults that can be injected into a node and healed."""

import signal
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from bench.harness.namespaces import Namespace
from bench.harness.servers import Servers


class Fault(Protocol):
    def inject(self, servers: Servers, node: int, /) -> None: ...

    def heal(self, servers: Servers, node: int, /) -> None: ...


@dataclass(frozen=True)
class Exit:
    """The process exits and its sockets close. After SIGTERM a leader hands over first."""

    by: signal.Signals

    def inject(self, servers: Servers, node: int) -> None:
        servers.processes[node].send_signal(self.by)

    def heal(self, servers: Servers, node: int) -> None:
        servers.restart(node)


class Pause:
    """The process is frozen, while its sockets stay open and accept bytes."""

    def inject(self, servers: Servers, node: int) -> None:
        servers.processes[node].send_signal(signal.SIGSTOP)

    def heal(self, servers: Servers, node: int) -> None:
        servers.processes[node].send_signal(signal.SIGCONT)


@dataclass(frozen=True)
class Partition:
    """All packets to and from the node are dropped. No connection is closed."""

    nodes: Sequence[Namespace]

    def inject(self, _servers: Servers, node: int, /) -> None:
        self.nodes[node].filter(["iif != lo drop"], ["oif != lo drop"])

    def heal(self, _servers: Servers, node: int, /) -> None:
        self.nodes[node].filter()


KILL = Exit(signal.SIGKILL)
SIGNALS: dict[str, Fault] = {"kill": KILL, "stop": Pause(), "term": Exit(signal.SIGTERM)}
