"""Injects a schedule of faults, and undoes each after a while.

A fault of kind `x` is implemented by the method `_x`. The schedule is drawn in `profiles`.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from raftlock.locks import SETTINGS_SINCE, SIZE_SINCE
from raftlock_wire.requests import ChangeSetting, Request, SetSettings
from tests.verification.checks.deadlocks import on_certain_cycles
from tests.verification.disks.faulty import FaultyDisk
from tests.verification.sim.members import MemberChanges
from tests.verification.sim.profiles import FAULTS_US, Fault
from tests.verification.sim.quotas import TIGHT, set_quotas
from tests.verification.sim.world.gateway import SimGateway
from tests.verification.sim.world.network import NetworkFaults
from tests.verification.sim.world.node import WALL_START_US, SimNode
from tests.verification.sim.world.process import SimProcess

if TYPE_CHECKING:
    from tests.verification.sim.world.cluster import SimCluster

HOUR_US = 3_600_000_000


def _scale_us(amount: float, low_us: int, high_us: int) -> int:
    return int(low_us + amount * (high_us - low_us))


class Nemesis:
    """The fault injector of one run."""

    def __init__(self, cluster: SimCluster, faults: Sequence[Fault]) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._members = MemberChanges(cluster)
        self._rng = cluster.world.stream("nemesis")
        self.crashes = 0
        for fault in faults:
            self._world.at(fault.at_us, lambda fault=fault: self._inject(fault))  # type: ignore[misc]

    def _inject(self, fault: Fault) -> None:
        self._world.note(f"fault {fault.kind}")
        strike: Callable[[Fault], None] = getattr(self, f"_{fault.kind}")
        strike(fault)

    # Choosing a target

    def _nodes(self) -> list[SimNode]:
        """Return the members, sorted by id."""
        members = self._cluster.members()
        return [self._cluster.nodes[m.node_id] for m in members.members]

    def _any(self, pick: float) -> SimNode:
        nodes = self._nodes()
        return nodes[int(pick * len(nodes))]

    def _leader_or_any(self, pick: float) -> SimNode:
        return self._cluster.leader() or self._any(pick)

    def _may_lose_a_disk(self, node: SimNode) -> bool:
        """Return whether a majority would still have intact disks without this node's (guarantee 8)."""
        lost = [n for n in self._cluster.nodes.values() if n.out_of_service or n.rotten]
        voters = self._cluster.members().voters
        return (
            not lost
            and node.node_id in voters
            and not self._members.busy
            and not self._members.shrank
        )

    # Process faults

    def _down(self, node: SimNode, amount: float, *, power: bool) -> None:
        if not node.up:
            return
        self.crashes += 1
        if power:
            node.cut_power()
        else:
            node.kill()
        self._start_later(node, _scale_us(amount, 1_000, 3_000_000))

    def _start_later(self, node: SimNode, delay_us: int) -> None:
        self._world.after(delay_us, node.start)

    def _crash(self, fault: Fault) -> None:
        self._down(self._any(fault.pick), fault.amount, power=True)

    def _crash_leader(self, fault: Fault) -> None:
        self._down(self._leader_or_any(fault.pick), fault.amount, power=True)

    def _kill(self, fault: Fault) -> None:
        node = self._leader_or_any(fault.pick) if fault.way < 0.5 else self._any(fault.pick)
        self._down(node, fault.amount, power=False)

    def _in_deadlock(self, fault: Fault) -> None:
        """Crash the leader as soon as there is a deadlock, before it has looked for one."""
        if on_certain_cycles(self._cluster.monitor.table.holdings):
            self._crash_leader(fault)
        elif self._world.now_us < min(fault.at_us + 3_000_000, FAULTS_US):
            self._world.after(20_000, partial(self._in_deadlock, fault))

    def _crash_all(self, fault: Fault) -> None:
        for number, node in enumerate(self._cluster.nodes.values()):
            self._down(node, (fault.amount + number * fault.way) % 1, power=True)

    def _crash_in_disk(self, fault: Fault) -> None:
        """Crash between two disk operations."""
        node = self._any(fault.pick)
        if node.up:
            self.crashes += 1
            disk = node.audit_disk if fault.way < 0.3 else node.disk
            disk.crash_after(int(fault.amount * 30))

    def _crash_in_start(self, fault: Fault) -> None:
        """Lose power, and again between two disk operations of the next startup."""
        node = self._any(fault.pick)
        self._down(node, fault.amount, power=True)
        if not node.up:
            node.disk.crash_after(int(fault.way * 12))

    def _crash_in_turn(self, fault: Fault) -> None:
        """Crash after carrying out only some of a turn's effects."""
        node = self._leader_or_any(fault.pick) if fault.way < 0.5 else self._any(fault.pick)
        if node.up:
            self.crashes += 1
            node.tear_next_turn = True

    def _stop(self, node: SimNode, time_us: int, *, asleep: bool = False) -> None:
        if not node.up or node.paused:
            return
        life = node.life
        node.pause()

        def resume() -> None:
            if node.paused and node.life == life:
                node.resume(slept_us=time_us if asleep else 0)

        self._world.after(time_us, resume)

    def _pause(self, fault: Fault) -> None:
        self._stop(self._any(fault.pick), _scale_us(fault.amount, 20_000, 4_000_000))

    def _pause_leader(self, fault: Fault) -> None:
        self._stop(self._leader_or_any(fault.pick), _scale_us(fault.amount, 20_000, 4_000_000))

    def _stall_leader(self, fault: Fault) -> None:
        """Pause for about the lease clock's stall threshold, which is too short to cause an election."""
        self._stop(self._leader_or_any(fault.pick), _scale_us(fault.amount, 30_000, 140_000))

    def _sleep(self, fault: Fault) -> None:
        self._stop(self._any(fault.pick), _scale_us(fault.amount, 50_000, 6_000_000), asleep=True)

    def _sleep_leader(self, fault: Fault) -> None:
        node = self._leader_or_any(fault.pick)
        self._stop(node, _scale_us(fault.amount, 50_000, 6_000_000), asleep=True)

    def _wall_jump(self, fault: Fault) -> None:
        node = self._leader_or_any(fault.pick) if fault.way < 0.5 else self._any(fault.pick)
        node.wall_offset_us = WALL_START_US + int((fault.amount - 0.5) * 20 * HOUR_US)

    def _transfer(self, fault: Fault) -> None:
        """Transfer leadership, sometimes to a successor whose messages are held up."""
        leader = self._cluster.leader()
        if leader is not None and leader.replica is not None:
            target = leader.replica.raft.transfer_target()
            if target and fault.way < 0.4:
                self._clog_for(leader.node_id, target, _scale_us(fault.amount, 100_000, 800_000))
            leader.replica.transfers.leave()
            leader.wake()

    def _snapshot(self, fault: Fault) -> None:
        """Make a node save a snapshot in its next turn, however short its log is."""
        self._save_snapshot(self._any(fault.pick))

    @staticmethod
    def _save_snapshot(node: SimNode) -> None:
        if node.replica is not None and node.replica.snapshots._stream is None:
            node.replica.snapshots._log_size = 1 << 40
            node.wake()

    def _in_transfer(self, fault: Fault, tries: int = 2_000) -> None:
        """Wait until a follower is receiving a snapshot, then crash the leader or make it save a newer one."""
        receives = any(
            n.replica is not None and n.replica.raft.state.incoming is not None
            for n in self._nodes()
        )
        if receives and fault.way < 0.5:
            self._down(self._leader_or_any(fault.pick), fault.amount, power=True)
        elif receives:
            self._save_snapshot(self._leader_or_any(fault.pick))
        elif tries:
            self._world.after(2_000, lambda: self._in_transfer(fault, tries - 1))

    def _diverge(self, fault: Fault) -> None:
        """Isolate a leader that keeps appending, while the others move on and compact their logs."""
        leader = self._leader_or_any(fault.pick)
        self._cluster.abandon(leader.node_id)
        if fault.way < 0.5:
            leader.disk.slow = 200.0
            self._world.after(800_000, lambda: setattr(leader.disk, "slow", 1.0))
        others = [node for node in self._nodes() if node is not leader]
        for node in others:
            saves = partial(self._save_snapshot, node)
            self._world.after(_scale_us(fault.pick, 60_000, 250_000), saves)
        self._world.after(_scale_us(fault.amount, 100_000, 600_000), self._cluster.heal)

    # Network faults

    def _heal_later(self, amount: float) -> None:
        self._world.after(_scale_us(amount, 100_000, 3_000_000), self._cluster.heal)

    def _cut_off(self, side: set[int], fault: Fault) -> None:
        clients = {c.number for c in self._cluster.clients if self._rng.random() < 0.4}
        both_ways = fault.way < 0.7
        self._world.note(f"cut {sorted(side)} both_ways={both_ways}")
        self._cluster.cut(side, both_ways=both_ways, clients=clients)
        self._heal_later(fault.amount)

    def _cut(self, fault: Fault) -> None:
        nodes = sorted(self._cluster.nodes)
        count = 1 + int(fault.pick * (len(nodes) - 1))
        self._cut_off(set(self._rng.sample(nodes, count)), fault)

    def _cut_leader(self, fault: Fault) -> None:
        self._cut_off({self._leader_or_any(fault.pick).node_id}, fault)

    def _abandon_leader(self, fault: Fault) -> None:
        node = self._leader_or_any(fault.pick)
        self._world.note(f"abandon n{node.node_id}")
        self._cluster.abandon(node.node_id)
        self._heal_later(fault.amount)

    def _bridge(self, fault: Fault) -> None:
        """Split the cluster into two halves that both reach one bridge node."""
        nodes = [n.node_id for n in self._nodes()]
        bridge = nodes.pop(int(fault.pick * len(nodes)))
        middle = (len(nodes) + 1) // 2
        self._world.note(f"bridge n{bridge} between {nodes[:middle]} and {nodes[middle:]}")
        self._split([(a, b) for a in nodes[:middle] for b in nodes[middle:]], fault)

    def _ring(self, fault: Fault) -> None:
        """Partition so that every node reaches a majority, but no two reach the same one."""
        nodes = [n.node_id for n in self._nodes()]
        count = len(nodes)
        reach = count // 2
        cut = [
            (a, b)
            for i, a in enumerate(nodes)
            for j, b in enumerate(nodes)
            if i < j and min(j - i, count - (j - i)) > max(1, reach // 2)
        ]
        self._split(cut or [(nodes[0], nodes[-1])], fault)

    def _split(self, pairs: Sequence[tuple[int, int]], fault: Fault) -> None:
        for a, b in pairs:
            self._cluster.network.cut([a], [b], both_ways=fault.way < 0.8)
            self._cluster.lose_links_late(a, b)
        self._heal_later(fault.amount)

    def _clog(self, fault: Fault) -> None:
        """Hold back all messages in one direction between two nodes, then deliver them in a burst."""
        a = self._leader_or_any(fault.pick).node_id
        others = [n.node_id for n in self._nodes() if n.node_id != a]
        if not others:
            return
        b = others[int(fault.pick * len(others))]
        source, target = (a, b) if fault.way < 0.5 else (b, a)
        self._clog_for(source, target, _scale_us(fault.amount, 20_000, 2_000_000))

    def _clog_for(self, source: int, target: int, time_us: int) -> None:
        network = self._cluster.network
        network.clog(source, target)
        self._world.after(time_us, lambda: network.unclog(source, target))

    def _slow_peer(self, fault: Fault) -> None:
        node_id = self._any(fault.pick).node_id
        slow_us = self._cluster.network.slow_us
        slow_us[node_id] = _scale_us(fault.amount, 5_000, 120_000)
        self._world.after(
            _scale_us(fault.way, 200_000, 4_000_000), lambda: slow_us.pop(node_id, None)
        )

    def _slow_client(self, fault: Fault) -> None:
        """Delay some clients' messages, so that keep-alives and renewals arrive at the last moment."""
        slow_us = self._cluster.network.slow_us
        for client in self._cluster.clients:
            if self._rng.random() < 0.4:
                slow_us[-client.number] = _scale_us(fault.amount, 20_000, 500_000)
        self._world.after(_scale_us(fault.way, 1_000_000, 4_000_000), slow_us.clear)

    def _lossy(self, fault: Fault) -> None:
        rng = self._rng
        self._cluster.network.faults = NetworkFaults(
            loss=rng.choice([0.0, 0.01, 0.1]),
            duplicate=rng.choice([0.0, 0.01, 0.1]),
            delay_max_us=rng.choice([500, 5_000, 30_000]),
            tail=rng.choice([0.0, 0.01]),
            echo=rng.choice([0.0, 0.01]),
            torn=rng.choice([0.0, 0.0, 0.01]),
        )
        del fault

    # Disk faults

    def _sync_fails(self, fault: Fault) -> None:
        node = self._leader_or_any(fault.pick) if fault.way < 0.5 else self._any(fault.pick)
        node.disk.fail_once("fdatasync")

    def _disk_full(self, fault: Fault) -> None:
        """Nearly fill one disk, or all of them so that a leadership transfer does not help."""
        node = self._leader_or_any(fault.pick) if fault.way < 0.6 else self._any(fault.pick)
        nodes = self._nodes() if fault.pick < 0.3 else [node]
        for full in nodes:
            self._fill(
                full.disk, int(fault.way * (1 << 13)), _scale_us(fault.amount, 300_000, 4_000_000)
            )

    def _fill(self, disk: FaultyDisk, left: int, time_us: int) -> None:
        if disk.capacity is None:
            disk.capacity = sum(disk.size(name) for name in disk.list()) + left
            self._world.after(time_us, lambda: setattr(disk, "capacity", None))

    def _slow_disk(self, fault: Fault) -> None:
        disk = (self._leader_or_any(fault.pick) if fault.way < 0.5 else self._any(fault.pick)).disk
        disk.slow = 10 ** (0.5 + 2.5 * fault.amount)

        def fast() -> None:
            disk.slow = 1.0

        self._world.after(_scale_us(fault.way, 200_000, 3_000_000), fast)

    def _rot(self, fault: Fault) -> None:
        """Flip a bit of a node's data while it is down."""
        node = self._any(fault.pick)
        if not self._may_lose_a_disk(node):
            return
        if node.up:
            self.crashes += 1
            node.cut_power()
        where = node.disk.rot(fault.amount)
        if where:
            self._world.note(f"n{node.node_id} rots: {where}")
            node.rotten = True
        self._start_later(node, 50_000)

    def _empty(self, fault: Fault) -> None:
        """Replace a node's data directory with an empty one."""
        node = self._any(fault.pick)
        if not self._may_lose_a_disk(node):
            return
        if node.up:
            self.crashes += 1
            node.cut_power()
        self._cluster.links_are_checked = True
        node.replace_disk()
        node.start()
        self._cluster.check_is_refused(node)

    # Membership and settings

    def _add_learner(self, fault: Fault) -> None:
        self._members.add_learner(fault.pick)
        if fault.way < 0.6:
            later_us = _scale_us(fault.amount, 300_000, 2_000_000)
            self._world.after(later_us, lambda: self._members.promote(fault.pick))

    def _lonely_change(self, fault: Fault) -> None:
        """Start a membership change on a newly isolated leader, for its successor to undo."""
        leader = self._cluster.leader()
        if leader is None or self._cluster.members().learners:
            return
        self._cluster.abandon(leader.node_id)
        self._members.begin_on(leader, fault.pick)
        self._world.after(2_000, lambda: self._save_snapshot(leader))
        self._world.after(_scale_us(fault.amount, 200_000, 1_500_000), self._cluster.heal)

    def _promote(self, fault: Fault) -> None:
        self._members.promote(fault.pick)

    def _remove(self, fault: Fault) -> None:
        self._members.remove(self._any(fault.pick))

    def _remove_leader(self, fault: Fault) -> None:
        self._members.remove(self._leader_or_any(fault.pick))

    def _replace(self, fault: Fault) -> None:
        del fault
        self._members.replace_lost()

    def _quota(self, fault: Fault) -> None:
        """Lower or raise the replicated limits, with the administrator's command if the version has it.

        Principals also get tight quotas for a while.
        """
        nodes = self._cluster.nodes.values()
        set_quotas(nodes, TIGHT)
        self._world.after(
            _scale_us(fault.amount, 500_000, 4_000_000), lambda: set_quotas(nodes, None)
        )
        leader = self._cluster.leader()
        if leader is None or leader.replica is None:
            return
        small = {"waiters_per_resource_max": 2, "sessions_max": 6, "slots_max": 2}
        large = {"waiters_per_resource_max": 1_000, "sessions_max": 1_000, "slots_max": 4_096}
        chosen = small if fault.way < 0.5 else large
        commands: list[Request] = [SetSettings(0, chosen)]
        if leader.replica.table.version >= SETTINGS_SINCE:
            commands = [
                ChangeSetting(0, name, str(value), "a fault") for name, value in chosen.items()
            ]
        for command in commands:
            leader.replica.leadership.batcher.command(command)
        leader.wake()

    def _table_full(self, fault: Fault) -> None:
        """Temporarily limit the table to about its current size, or less."""
        leader = self._cluster.leader()
        if leader is not None and leader.replica is not None:
            self._limit_table(1 + int(leader.replica.table.size * (0.6 + fault.pick / 2)))
            self._world.after(
                _scale_us(fault.amount, 300_000, 3_000_000), lambda: self._limit_table(0)
            )

    def _limit_table(self, size: int) -> None:
        leader = self._cluster.leader()
        if leader is None or leader.replica is None:
            self._world.after(200_000, lambda: self._limit_table(size))
        elif leader.replica.table.version >= SIZE_SINCE:
            leader.replica.leadership.batcher.command(SetSettings(0, {"table_size_max": size}))
            leader.wake()

    # Version faults, which do nothing unless the run has mixed builds

    def _restart(self, node: SimNode | None, fault: Fault) -> None:
        """Kill a node or cut its power, and restart it with its currently installed build."""
        if node is not None:
            self._down(node, fault.amount / 4, power=fault.way < 0.3)

    def _upgrade(self, fault: Fault) -> None:
        if self._cluster.mixed is not None:
            self._restart(self._cluster.mixed.upgrade(fault.pick), fault)

    def _downgrade(self, fault: Fault) -> None:
        if self._cluster.mixed is not None:
            self._restart(self._cluster.mixed.downgrade(fault.pick), fault)

    def _in_switch(self, fault: Fault) -> None:
        """Crash a node while the version change is in flight, and perhaps restart it with the older build."""
        mixed = self._cluster.mixed
        if mixed is None:
            return

        def strike() -> None:
            node = mixed.downgrade(fault.pick) if fault.way < 0.7 else self._any(fault.pick)
            self._restart(node, fault)

        mixed.when_proposed = strike

    def _new_command(self, fault: Fault) -> None:
        del fault
        if self._cluster.mixed is not None:
            self._cluster.mixed.use_new_command()

    # Client faults

    def _client_dies(self, fault: Fault) -> None:
        clients = self._cluster.clients
        clients[int(fault.pick * len(clients))].die()

    def _client_pauses(self, fault: Fault) -> None:
        clients = self._cluster.clients
        client = clients[int(fault.pick * len(clients))]
        self._freeze(client, _scale_us(fault.amount, 50_000, 6_000_000))

    def _freeze(self, process: SimProcess[Any], time_us: int) -> None:
        if not process.paused:
            process.pause()
            self._world.after(time_us, process.resume)

    # Gateway faults

    def _gateway(self, pick: float) -> SimGateway:
        """Choose a gateway, among those that have calls in progress if any do."""
        gateways = self._cluster.gateways
        busy = [gateway for gateway in gateways if gateway.worker.core.acquires] or gateways
        return busy[int(pick * len(busy))]

    def _gateway_dies(self, fault: Fault) -> None:
        self._gateway(fault.pick).die()

    def _gateway_stops(self, fault: Fault) -> None:
        self._gateway(fault.pick).restart()

    def _gateway_pauses(self, fault: Fault) -> None:
        self._freeze(self._gateway(fault.pick), _scale_us(fault.amount**2, 20_000, 4_000_000))

    def _gateway_cut(self, fault: Fault) -> None:
        """Cut a gateway off from the nodes, or let only its requests through. Callers still reach it."""
        host, network = -self._gateway(fault.pick).number, self._cluster.network
        network.cut(self._cluster.nodes, [host], both_ways=fault.way < 0.6)
        mend = partial(self._cluster.mend_links, host)
        self._world.after(_scale_us(fault.amount, 100_000, 3_000_000), mend)

    def _slow_gateway(self, fault: Fault) -> None:
        host, slow_us = -self._gateway(fault.pick).number, self._cluster.network.slow_us
        slow_us[host] = _scale_us(fault.amount, 10_000, 200_000)
        self._world.after(_scale_us(fault.way, 500_000, 3_000_000), lambda: slow_us.pop(host, None))

    # End of the faults

    def end(self) -> None:
        """Stop all faults, and repair whatever can be repaired."""
        cluster = self._cluster
        cluster.network.faults = NetworkFaults()
        for node in cluster.nodes.values():
            node.disk.crash_after(None)
            node.audit_disk.crash_after(None)
            node.disk.fail_no_more()
            node.disk.slow = 1.0
            node.disk.capacity = None
            node.tear_next_turn = False
        cluster.heal()
        # The command that lifted the limit may have been lost with its leader.
        self._limit_table(0)
        for node in cluster.nodes.values():
            if node.paused:
                node.resume()
            elif node.store is not None and not node.up:
                node.start()
        processes: list[SimProcess[Any]] = [*cluster.clients, *cluster.gateways]
        for process in processes:
            if process.paused:
                process.resume()
