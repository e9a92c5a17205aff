"""Turns measurements of a cluster under several loads into constants."""

from collections.abc import Callable, Sequence
from dataclasses import astuple, dataclass, fields, replace
from itertools import product
from math import sumprod
from statistics import fmean

from raftlock.planning.constants import Constants, Work
from raftlock.planning.usage import as_leader, entry_rate, share_of_loop, with_cache_misses

SWEEPS = 2_000
SLOWDOWNS = tuple(step / 20 for step in range(31))
COMMITS_S = tuple(0.0001 * 1.1**step for step in range(85))
CROWDINGS = tuple(1 + step / 10 for step in range(21))
"""The values that are tried for the constants on which the model does not depend linearly."""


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
    wal_bytes: float
    memory_bytes: float


def fit(samples: Sequence[Sample], known: Constants, source: str) -> Constants:
    """Return `known` with the CPU times and bytes that explain the samples best."""

    def costs(work: Callable[[Sample], Work], used: Callable[[Sample], float]) -> Work:
        return _least_squares([(work(one), used(one)) for one in samples])[0]

    def cpu_work(one: Sample) -> Work:
        return with_cache_misses(one.work, one.locks, known.slowdown)

    def log_work(one: Sample) -> Work:
        return replace(one.work, renewal=0)

    found = replace(
        known,
        source=source,
        rate_max=max(one.work.operation for one in samples),
        locks_max=max(one.locks for one in samples),
        connections_max=max(one.connections for one in samples),
        leader_cpu_us=costs(lambda s: as_leader(cpu_work(s), s.nodes), lambda s: s.leader_cpu_us),
        follower_cpu_us=costs(cpu_work, lambda s: s.follower_cpu_us),
        client_bytes=costs(lambda s: replace(s.work, second=0, entry=0), lambda s: s.client_bytes),
        peer_bytes=costs(log_work, lambda s: s.peer_bytes),
        peer_frames=costs(
            lambda s: replace(log_work(s), frame=0, operation=0), lambda s: s.peer_frames
        ),
        wal_bytes=costs(
            lambda s: replace(log_work(s), second=0, keep_alive=0), lambda s: s.wal_bytes
        ),
    )
    commit_s, crowding = _best_pace(samples, found)
    return replace(found, commit_s=commit_s, crowding=crowding)


def _best_pace(samples: Sequence[Sample], found: Constants) -> tuple[float, float]:
    """Return the `commit_s` and `crowding` that explain the numbers of log entries best."""
    rows = [
        (one.work.frame, share_of_loop(one.work, one.locks, found), one.work.entry)
        for one in samples
        if one.work.frame and one.work.operation
    ]

    def error(pace: tuple[float, float]) -> float:
        return sum((entry_rate(frames, share, *pace) - seen) ** 2 for frames, share, seen in rows)

    # An entry cannot take less time than its CPU time.
    commits_s = (max(one, found.leader_cpu_us.entry / 1e6) for one in COMMITS_S)
    return min(product(commits_s, CROWDINGS), key=error)


def best_slowdown(samples: Sequence[Sample]) -> float:
    """Return the slowdown that explains the nodes' CPU time best. It needs small and large tables."""

    def error(slowdown: float) -> float:
        rows = [
            (with_cache_misses(s.work, s.locks, slowdown), s.leader_cpu_us + s.follower_cpu_us)
            for s in samples
        ]
        return _least_squares(rows)[1]

    return min(SLOWDOWNS, key=error)


def _least_squares(rows: Sequence[tuple[Work, float]]) -> tuple[Work, float]:
    """Return the costs, none negative, with the least sum of squared relative errors, and that sum."""
    # Without a floor, a total near zero would outweigh all the others.
    floor = fmean(total for _, total in rows) / 10 or 1.0
    scaled = [[x / max(total, floor) for x in (*astuple(work), total)] for work, total in rows]
    *columns, totals = zip(*scaled, strict=True)
    gram = [[sumprod(a, b) for b in columns] for a in columns]
    aims = [sumprod(column, totals) for column in columns]
    costs = [0.0] * len(columns)
    for _ in range(SWEEPS):  # coordinate descent
        for i, row in enumerate(gram):
            if row[i]:
                costs[i] = max(0.0, costs[i] + (aims[i] - sumprod(row, costs)) / row[i])
    error = sum((sumprod(row[:-1], costs) - row[-1]) ** 2 for row in scaled)
    return Work(**{f.name: cost for f, cost in zip(fields(Work), costs, strict=True)}), error
