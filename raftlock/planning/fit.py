"""Turns measurements of a cluster under several loads into constants."""

from collections.abc import Callable, Sequence
from dataclasses import astuple, dataclass, replace
from math import sumprod
from statistics import fmean

from raftlock.planning.constants import Amounts, Constants, Work
from raftlock.planning.usage import as_leader, with_cache_misses

SWEEPS = 2_000
SMALL = 25
"""Operations in an entry. Larger entries compress better, which a plan cannot count on."""
SLOWDOWNS = tuple(step / 20 for step in range(31))


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """What a cluster did and used under one load, per second. The names are those of `Constants`."""

    work: Work
    locks: float
    connections: float
    nodes: int
    leader_cpu_us: float
    follower_cpu_us: float
    client_bytes: float
    peer_bytes: float
    peer_frames: float
    memory_bytes: float


def fit(samples: Sequence[Sample], known: Constants, source: str) -> Constants:
    """Return the CPU times and bytes that explain the samples best.

    Work that no sample has, such as a gateway's, keeps its known cost, scaled to the leader's speed.
    """

    def cpu_work(one: Sample) -> Work:
        return with_cache_misses(one.work, one.locks, known.slowdown)

    def leader_work(one: Sample) -> Work:
        return as_leader(cpu_work(one), one.nodes)

    def log_work(one: Sample) -> Work:
        return replace(one.work, renewal=0, http_renew=0)

    def costs(name: str, work: Callable[[Sample], Work], some: Sequence[Sample] = ()) -> Work:
        rows = [(work(one), getattr(one, name)) for one in some or samples]
        start: Work = getattr(known, name)
        return least_squares(rows, start)[0]

    small = [s for s in samples if s.work.operation + s.work.http_operation <= SMALL * s.work.entry]
    expected = sum(known.leader_cpu_us.times(leader_work(one)) for one in samples)
    known = known.slower(sum(one.leader_cpu_us for one in samples) / (expected or 1))
    return replace(
        known,
        source=source,
        rate_max=max(one.work.operation for one in samples),
        locks_max=max(one.locks for one in samples),
        connections_max=max(one.connections for one in samples),
        leader_cpu_us=costs("leader_cpu_us", leader_work),
        follower_cpu_us=costs("follower_cpu_us", cpu_work),
        client_bytes=costs("client_bytes", lambda s: replace(s.work, second=0, entry=0)),
        peer_bytes=costs("peer_bytes", log_work, small),
        peer_frames=costs("peer_frames", lambda s: Work(second=1, entry=s.work.entry)),
    )


def best_slowdown(samples: Sequence[Sample]) -> float:
    """Return the slowdown that explains the leader's CPU time best. It needs small and large tables."""

    def error(slowdown: float) -> float:
        rows = [(with_cache_misses(s.work, s.locks, slowdown), s.leader_cpu_us) for s in samples]
        return least_squares(rows, Work())[1]

    return min(SLOWDOWNS, key=error)


def least_squares[A: Amounts](rows: Sequence[tuple[A, float]], known: A) -> tuple[A, float]:
    """Return the costs, none negative, with the least sum of squared relative errors, and that sum."""
    # Without a floor, a total near zero would outweigh all the others.
    floor = fmean(total for _, total in rows) / 10 or 1.0
    scaled = [[x / max(total, floor) for x in (*astuple(work), total)] for work, total in rows]
    *columns, totals = zip(*scaled, strict=True)
    gram = [[sumprod(a, b) for b in columns] for a in columns]
    aims = [sumprod(column, totals) for column in columns]
    costs = list(astuple(known))
    for _ in range(SWEEPS):  # coordinate descent
        for i, row in enumerate(gram):
            if row[i]:
                costs[i] = max(0.0, costs[i] + (aims[i] - sumprod(row, costs)) / row[i])
    error = sum((sumprod(row[:-1], costs) - row[-1]) ** 2 for row in scaled)
    return replace(known, **dict(zip(vars(known), costs, strict=True))), error
