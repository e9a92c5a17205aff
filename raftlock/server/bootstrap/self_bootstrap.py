"""Polls the nodes in `peers` while this node has no cluster, and carries out what the rule decides."""

import asyncio
import logging
from collections.abc import Callable
from typing import Protocol

from raftlock.replica.handshake import BootstrapSet, BootstrapTell, PledgeAsk, PledgeTell
from raftlock.server.bootstrap.rule import WITHOUT_PEERS, Pledge, Report, Wait, decide
from raftlock.server.bootstrap.wait_log import WaitLog
from raftlock.server.data_dir import DataDir
from raftlock.server.net.asking import NoAnswer, conversation
from raftlock.server.net.peers import PeersHost
from raftlock.telemetry import logs
from raftlock.transport.dialer import Dialer

log = logging.getLogger("raftlock.node")

LISTEN_FIRST_S = 1.0
"""Members that `peers` leaves out get this long to connect and so reveal their cluster. They redial several times."""
POLL_S, POLL_SLOWLY_S = 0.1, 1.0
"""The pause between polls: at first, and once the same wait has been logged."""


class BootstrapHost(PeersHost, Protocol):
    """What self-bootstrap needs from the node."""

    def fail(self, error: BaseException) -> None:
        """Stop the node."""

    def wake(self) -> None:
        """Schedule a turn."""


class SelfBootstrap:
    """Runs until the node has a cluster, however it gets one."""

    def __init__(
        self, node: BootstrapHost, store: DataDir, create: Callable[[BootstrapSet], str]
    ) -> None:
        """`create` makes this node the first member of a cluster, or returns why it does not."""
        self._node = node
        self._store = store
        self._create = create
        self._dialer = Dialer()
        self._task: asyncio.Task[None] | None = None
        self._waits = WaitLog()

    def start(self) -> None:
        """Say that the node has no cluster, and poll its `peers` if it has any."""
        incarnation = self._store.incarnation
        if self._node.config.peers:
            logs.event(log, "waiting", why=WITHOUT_PEERS.why, incarnation=incarnation)
            self._task = asyncio.create_task(self._run())
        else:
            logs.event(log, "waiting", **WITHOUT_PEERS._asdict(), incarnation=incarnation)

    def stop(self) -> None:
        """Stop polling."""
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        peers = self._node.config.peer_list
        try:
            await asyncio.sleep(LISTEN_FIRST_S)
            while self._store.cluster_id is None:
                answers = await asyncio.gather(*map(self._ask, peers.values()))
                self._step(dict(zip(peers, answers, strict=True)))
                await asyncio.sleep(POLL_SLOWLY_S if self._waits.is_logged else POLL_S)
        except Exception as error:  # noqa: BLE001 - a disk error or a bug, which a task would swallow
            self._node.fail(error)

    async def _ask(self, address: str) -> Report | str:
        try:
            async with conversation(
                self._dialer, address, self._node.certificates.to_members()
            ) as node:
                identity = await node.ask(None, BootstrapTell)
                empty = None if identity.cluster_id else await node.ask(PledgeAsk(), PledgeTell)
                return Report(identity, empty)
        except NoAnswer as error:
            return str(error)

    def _step(self, answers: dict[int, Report | str]) -> None:
        store = self._store
        if store.cluster_id is not None:
            return
        step = decide(
            store.node_id,
            self._node.config.peer_list,
            store.pledge,
            answers,
            has_new_cluster_file=store.store.has_new_cluster_file(),
        )
        if isinstance(step, Pledge):
            store.set_pledge(step.cluster_id)
        elif isinstance(step, Wait):
            self._waits.report(step)
        elif why := self._create(step):
            self._waits.report(Wait("cluster_exists", why, "use `raftlock members add`"))
        else:
            logs.event(log, "bootstrapped", cluster_id=step.cluster_id)
