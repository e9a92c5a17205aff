"""Runs one seed through its phases: faults, recovery, draining and final checks.

`run_seed` is the entry point for the command line, the tests, shrinking and the search for planted
bugs.
"""

import time
import traceback
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

from raftlock.client.core.handles import Handle
from tests.verification.checks.audit import check_audit
from tests.verification.checks.invariants import Violation
from tests.verification.checks.probes import watching
from tests.verification.sim.bounds import small_bounds
from tests.verification.sim.nemesis import Nemesis
from tests.verification.sim.profiles import FAULTS_US, Fault, draw
from tests.verification.sim.world.cluster import SimCluster
from tests.verification.sim.world.world import World

UNDO_US = 4_000_000
"""The time after FAULTS_US by which the last fault has been undone."""
LEADER_US = 4_000_000
REST_US = 2_000_000
DRAIN_US = 40_000_000
CATCH_UP_US = 2_000_000
WATCH_US = 20_000_000
"""Long enough for a watcher to give up on a silent node."""
LATE_US = 300_000
"""Guarantee 4's 250 ms, plus the time for the last renewal to reach the leader."""
TTL_US_MAX = 5_000_000
"""The longest lease or session TTL that the workload requests."""
SHOWN_MAX = 60


@dataclass(frozen=True, slots=True, kw_only=True)
class SeedResult:
    """The outcome of one seed."""

    seed: int
    profile: str
    failure: str
    """Empty when nothing was violated."""
    invariant: str
    """The name of the invariant that was violated; "crash" when production code raised."""
    kind: str
    """safety, liveness, crash, or empty."""
    trace_hash: str
    events: int
    simulated_us: int
    elections: int
    granted: int
    crashes: int
    outcomes: dict[str, int]
    situations: dict[str, int]
    faults: tuple[Fault, ...]
    recent: tuple[str, ...]
    took_s: float
    history: list[dict[str, Any]] = field(default_factory=list)
    """Filled only with `keep_trace`."""


def run_seed(
    seed: int,
    profile: str = "default",
    *,
    faults: Sequence[Fault] | None = None,
    keep_trace: bool = False,
) -> SeedResult:
    """Run one seed to its end, or to the first violation. `faults` replaces the schedule that the seed draws."""
    began = time.perf_counter()
    world = World(seed, keep_all=keep_trace)
    setup = draw(profile, world.stream("setup"))
    schedule = setup.faults if faults is None else tuple(faults)
    failure = invariant = kind = ""
    cluster: SimCluster | None = None
    nemesis: Nemesis | None = None
    try:
        with small_bounds(
            world.stream("bounds"), small=setup.bounds_small, busy=setup.busy
        ) as bounds:
            world.note(
                f"seed {seed} {profile}: {setup.nodes} nodes, {len(setup.client_rates)} clients, {bounds}"
            )
            cluster = SimCluster(world, setup)
            with closing(cluster), watching(cluster):
                nemesis = Nemesis(cluster, schedule)
                _phases(cluster, nemesis)
    except Violation as error:
        failure, invariant, kind = str(error), error.invariant, error.kind
    except Exception:  # noqa: BLE001 - any exception from production code is a finding
        failure, invariant, kind = traceback.format_exc(), "crash", "crash"
    monitor = cluster.monitor if cluster is not None else None
    return SeedResult(
        seed=seed,
        profile=profile,
        failure=failure,
        invariant=invariant,
        kind=kind,
        trace_hash=world.trace_hash(),
        events=world.events,
        simulated_us=world.now_us,
        elections=len(monitor.raft.leaders) if monitor is not None else 0,
        granted=monitor.granted if monitor is not None else 0,
        crashes=nemesis.crashes if nemesis is not None else 0,
        outcomes=dict(monitor.outcomes) if monitor is not None else {},
        situations=dict(world.situations.counts),
        faults=schedule,
        recent=tuple(world.recent if keep_trace else world.recent[-SHOWN_MAX:]),
        took_s=time.perf_counter() - began,
        history=monitor.history.as_json() if monitor is not None and keep_trace else [],
    )


def _phases(cluster: SimCluster, nemesis: Nemesis) -> None:
    world = cluster.world
    world.run(FAULTS_US + UNDO_US)
    nemesis.end()
    if not world.run_until(lambda: _settled(cluster), limit_us=LEADER_US, step_us=50_000):
        raise Violation(
            "leader within bounded time",
            f"no leader is serving {LEADER_US} us after the faults stopped",
        )
    world.run(world.now_us + REST_US)
    _end_clients(cluster)
    if not world.run_until(lambda: not _busy(cluster), limit_us=DRAIN_US, step_us=200_000):
        raise Violation("all answered", f"clients {_busy(cluster)} still have requests pending")
    for gateway in cluster.gateways:
        gateway.restart()
    if not world.run_until(lambda: not _leftovers(cluster), limit_us=DRAIN_US, step_us=200_000):
        raise Violation("all drained", f"{_leftovers(cluster)} after all clients finished")
    _catch_up(cluster)
    _watchers_catch_up(cluster)
    _check_end(cluster)


def _settled(cluster: SimCluster) -> bool:
    leader = cluster.leader()
    if leader is None or leader.replica is None:
        return False
    raft = leader.replica.raft
    # A removed node can have a higher term without deposing the leader, so only members count.
    members = (cluster.nodes[member.node_id].replica for member in raft.membership.members)
    return all(raft.term >= other.raft.term for other in members if other is not None)


def _end_clients(cluster: SimCluster) -> None:
    """Kill a third of the clients while they hold their locks, and stop the others cleanly."""
    rng = cluster.world.stream("end")
    term = max(cluster.monitor.raft.leaders)
    if cluster.key_workload is not None:
        cluster.key_workload.stop()
    for caller in cluster.callers:
        caller.stopping = True
    for client in cluster.clients:
        if rng.random() < 0.33:
            for handle in client.die_for_good():
                _expect_end(cluster, handle, term)
        else:
            client.stop()


def _expect_end(cluster: SimCluster, handle: Handle, term: int) -> None:
    """Check that a dead holder's lease ends in bounded time, unless the leader changes (guarantee 4)."""
    # The client may assume a shorter TTL than the lease has (L8), so use the workload's longest.
    # Its last renewal may also be in flight for seconds, and counts from its receipt.
    late_us = cluster.network.streams_until_us() + TTL_US_MAX + TTL_US_MAX // 100 + LATE_US

    def check_ended() -> None:
        leader = cluster.leader()
        if leader is None or leader.replica is None or max(cluster.monitor.raft.leaders) != term:
            return
        grant = leader.replica.table.lookup(handle.resource, handle.token)
        if grant is not None and grant.token == handle.token:
            raise Violation(
                "bounded late",
                f"{handle.resource} {handle.token} is held by a client that died long ago",
            )

    cluster.world.at(late_us, check_ended)


def _busy(cluster: SimCluster) -> list[int]:
    callers = zip(cluster.callers, cluster.calling, strict=True)
    return [
        *(client.number for client in cluster.clients if client.core.busy and not client.dead),
        *(gateway.number for gateway in cluster.gateways if gateway.worker.core.acquires),
        *(caller.number for caller, task in callers if not task.done()),
    ]


def _leftovers(cluster: SimCluster) -> str:
    """Describe what remains in the table, or return "" if it is empty."""
    leader = cluster.leader()
    if leader is None or leader.replica is None:
        return "no leader although the faults have stopped"
    table = leader.replica.table
    counts = (
        table.lock_count,
        table.waiter_count,
        table.session_count,
        len(table.keyed.by_nonce),
        len(table.grants.key_leases),
    )
    if any(counts) or table.queues.pending_handoff or table.sessions.ending:
        return f"{counts} locks, waiters, sessions, keyed outcomes and key leases are left"
    return ""


def _catch_up(cluster: SimCluster) -> None:
    """Check that every running member catches up.

    Clients need only a majority, and would not notice.
    """
    leader = cluster.leader()
    assert leader is not None
    assert leader.replica is not None
    index, members = leader.replica.applied_index, leader.replica.raft.membership

    def late() -> dict[int, int]:
        return {
            node.node_id: node.replica.applied_index
            for node in cluster.nodes.values()
            if node.replica is not None and node.store is not None
            if members.lists(node.node_id, node.store.incarnation)
            if node.replica.applied_index < index
        }

    if not cluster.world.run_until(lambda: not late(), limit_us=CATCH_UP_US, step_us=50_000):
        raise Violation(
            "all caught up", f"the leader applied index {index}, but members are at {late()}"
        )


def _watchers_catch_up(cluster: SimCluster) -> None:
    """Check that no watch still lacks a change. A loss that no later change reveals shows only here."""

    def late() -> list[str]:
        watchers = filter(None, (*cluster.watchers, cluster.key_workload))
        return [text for watcher in watchers for text in watcher.late]

    if not cluster.world.run_until(lambda: not late(), limit_us=WATCH_US, step_us=50_000):
        raise Violation("watchers catch up", f"these were never told: {late()}")


def _check_end(cluster: SimCluster) -> None:
    """Run the final checks of states, budgets, the history and the audit logs."""
    cluster.world.run(cluster.world.now_us + 500_000)
    monitor = cluster.monitor
    monitor.pending.check_none_left(cluster.world.now_us - REST_US)
    if not monitor.granted or not monitor.answers.checked:
        raise Violation("enough was tried", "no lock was granted, or no answer was checked")
    for node in cluster.nodes.values():
        if node.replica is not None:
            monitor.table.same_digest(node.replica.table, node.replica.table.applied_index)
    leader = cluster.leader()
    if leader is not None:
        monitor.leases.check_budgets(leader)
    monitor.history.check()
    check_audit(cluster.nodes)
