"""How much of the time a lock's shard can grant it."""

from dataclasses import dataclass
from math import comb

from raftlock.planning.constants import Constants
from raftlock.planning.prices import DAY_S
from raftlock.planning.usage import ShardLoad
from raftlock.planning.workload import Workload

YEAR_S = 365 * DAY_S
MACHINE_FAILURES = 4
"""In a year, for each machine."""
REPAIR_S = 1_800
SITE_FAILURES = 1
"""In a year, for each zone, or for each region of a set that spans regions."""
SITE_OUTAGE_S = 4 * 3_600
RESTARTS = 52
"""Planned restarts of a leader in a year. Each counts as a failover, although a handover is much shorter."""
ELECTION_MS = (250, 500)
"""The default election timeouts, with which the failover was measured."""
GLOBAL_ELECTION_MS = (1_000, 1_500)
"""Those of a set that spans regions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Availability:
    """The expected outages of one shard in a year."""

    share: float
    failovers: float
    failover_s: float
    """The length of each for the average client, which must also reconnect."""
    without_quorum_s: float


def availability(workload: Workload, shard: ShardLoad, constants: Constants) -> Availability:
    """Add up the failovers, and the time in which a majority of the nodes is down."""
    machine_down = MACHINE_FAILURES * REPAIR_S / YEAR_S
    site_down = SITE_FAILURES * SITE_OUTAGE_S / YEAR_S
    nodes_by_site = [len(range(n, workload.nodes, workload.sites)) for n in range(workload.sites)]
    without_quorum_s = YEAR_S * _chance_of_losing(
        workload.nodes // 2 + 1, nodes_by_site, site_down, machine_down
    )
    failovers = MACHINE_FAILURES + SITE_FAILURES + RESTARTS
    slower = GLOBAL_ELECTION_MS[1] / ELECTION_MS[1] if workload.is_global else 1
    failover_s = constants.failover_s * slower + shard.reconnect_s / 2
    return Availability(
        share=1 - (failovers * failover_s + without_quorum_s) / YEAR_S,
        failovers=failovers,
        failover_s=failover_s,
        without_quorum_s=without_quorum_s,
    )


def _chance_of_losing(count: int, sites: list[int], site_down: float, machine_down: float) -> float:
    """Return the probability that at least `count` nodes are down, if sites and machines fail independently."""
    if count <= 0 or not sites:
        return float(count <= 0)
    here, *others = sites

    def if_down_here(down: int) -> float:
        return _chance_of_losing(count - down, others, site_down, machine_down)

    with_site_up = sum(
        comb(here, down)
        * machine_down**down
        * (1 - machine_down) ** (here - down)
        * if_down_here(down)
        for down in range(here + 1)
    )
    return site_down * if_down_here(here) + (1 - site_down) * with_site_up
