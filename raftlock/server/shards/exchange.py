"""Exchanges reports with the other shards' leaders on their peer ports, and carries out what the rule decides."""

import asyncio
import logging
import time

from msgspec import DecodeError, msgpack

from raftlock.locks import Placement
from raftlock.replica.handshake import ShardAsk, ShardTell
from raftlock.replica.replica import Replica
from raftlock.server.bootstrap.rule import Wait
from raftlock.server.bootstrap.self_bootstrap import BootstrapHost
from raftlock.server.bootstrap.wait_log import WaitLog
from raftlock.server.net.asking import NoAnswer, conversation
from raftlock.server.shards.rule import Confirm, Report, decide, record_of, why_stop
from raftlock.storage import StorageError
from raftlock.telemetry import logs
from raftlock.transport.dialer import Dialer
from raftlock_wire.errors import BadFrame
from raftlock_wire.requests import SetShards

log = logging.getLogger("raftlock.node")

STEP_S = 0.1
REFRESH_S = 1.0
"""While nothing changes, a leader asks one shard in this time. After a change it asks all at once."""


class ShardExchange:
    """Runs on every node. An unsharded one only checks that its cluster is unsharded too."""

    def __init__(self, node: BootstrapHost, replica: Replica) -> None:
        self._node = node
        self._replica = replica
        self._dialer = Dialer()
        self._heard: dict[int, Report | str] = {}
        self._asking: dict[int, asyncio.Task[None]] = {}
        self._asked: dict[int, tuple[Report | None, float]] = {}
        """What each shard was last told, and when."""
        self._leaders: dict[int, str] = {}
        self._proposed: tuple[int, SetShards] | None = None
        self._logged: Placement | None = None
        self._waits = WaitLog()
        self._task = asyncio.create_task(self._run())

    def stop(self) -> None:
        """Stop asking."""
        for task in (self._task, *self._asking.values()):
            task.cancel()

    def answer(self, ask: ShardAsk) -> ShardTell:
        """Take another leader's report, and return this node's. Raise BadFrame."""
        own, theirs = self._report(), _decode(ask.report)
        ours, other = own.placement, theirs.placement
        # This is how a shard that has moved is found again.
        if ours and other and ours.set_id and other.set_id == ours.set_id:
            self._heard[other.shard] = theirs
        return ShardTell(msgpack.encode(own))

    async def _run(self) -> None:
        replica = self._replica
        try:
            while True:
                if replica.table.initialised:
                    placement = replica.table.placement
                    if why := why_stop(placement, replica.config.placement):
                        raise StorageError(why)
                    if placement is None:
                        return
                    self._step(placement)
                await asyncio.sleep(STEP_S)
        except Exception as error:  # noqa: BLE001 - a task would swallow it
            self._node.fail(error)

    def _report(self) -> Report:
        replica = self._replica
        cluster = record_of(replica.config.cluster_id, replica.raft.committed_membership)
        leads = replica.serving and replica.table.initialised
        return Report(leads, replica.placement, cluster, replica.confirmation.is_confirmed)

    def _step(self, placement: Placement) -> None:
        if placement.set_id and placement != self._logged:
            self._logged = placement
            clusters = ",".join(shard.cluster_id for shard in placement.shards)
            logs.event(log, "shards", set_id=placement.set_id, clusters=clusters)
        if not self._replica.serving:
            self._heard.clear()
            self._asked.clear()
            return
        own = self._report()
        self._ask_due(own, placement)
        step = decide(own, self._heard)
        if isinstance(step, Wait):
            self._waits.report(step)
        elif isinstance(step, Confirm):
            self._replica.confirmation.give(step.by)
            self._node.wake()
        elif step is not None and (proposal := (self._replica.raft.term, step)) != self._proposed:
            self._proposed = proposal
            self._replica.leadership.batcher.command(step)
            self._node.wake()

    def _ask_due(self, own: Report, placement: Placement) -> None:
        now_s = time.monotonic()
        is_settled = (placement.set_id and own.is_confirmed) or self._waits.is_logged
        period_s = REFRESH_S * (placement.count - 1) if is_settled else STEP_S
        for number in range(placement.count):
            told, told_s = self._asked.get(number, (None, 0.0))
            is_due = told != own or now_s - told_s >= period_s
            if is_due and number != placement.shard and number not in self._asking:
                self._asked[number] = (own, now_s)
                self._asking[number] = asyncio.create_task(self._ask_shard(number, placement))

    async def _ask_shard(self, number: int, placement: Placement) -> None:
        """Ask a shard's nodes in turn, until its leader answers."""
        listed = placement.shards[number].peer_addresses if placement.shards else ()
        addresses = dict.fromkeys([*listed, *self._node.config.shard_peer_list[number]])
        failures = []
        try:
            for address in sorted(addresses, key=lambda one: one != self._leaders.get(number)):
                try:
                    report = await self._ask(address)
                except NoAnswer as error:
                    failures.append(f"{address}: {error}")
                    continue
                # After a move, the configured addresses may lead to a stranger.
                is_stranger = placement.set_id and (
                    report.placement is None or report.placement.set_id != placement.set_id
                )
                if report.leads and not is_stranger:
                    self._heard[number], self._leaders[number] = report, address
                    return
                failures.append(f"{address}: it is not the leader")
            self._heard[number] = ", ".join(failures)
        finally:
            del self._asking[number]

    async def _ask(self, address: str) -> Report:
        tls = self._node.certificates.to_members()
        async with conversation(self._dialer, address, tls) as node:
            told = await node.ask(ShardAsk(msgpack.encode(self._report())), ShardTell)
            if not told.report:
                raise NoAnswer("it has no cluster yet")
            return _decode(told.report)


def _decode(data: bytes) -> Report:
    try:
        report = msgpack.decode(data, type=Report)
    except (DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BadFrame(f"not a shard's report: {error}") from error
    placement = report.placement
    if placement and (
        not 0 <= placement.shard < placement.count
        or len(placement.shards) != (placement.count if placement.set_id else 0)
    ):
        raise BadFrame("not a shard's report: its numbers disagree")
    return report
