"""TOP: runs a census of the table in the background, and measures the rate of requests meanwhile.

The first request starts it, and the client asks again until the result is there. So no request
waits on the node, and all who ask for the same prefixes share the work.
"""

from collections.abc import Generator

from msgspec.structs import replace

from raftlock.locks.operations import kinds_where
from raftlock.replica.access.quotas import UNLIMITED
from raftlock.replica.admission.enforcement import Enforcement
from raftlock.replica.apply.applier import Applier
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.frames import Frame, Refused
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock.replica.tenants.census import PRINCIPAL, Census
from raftlock_wire.requests import Top
from raftlock_wire.top import Group, Rankings

SLICE_STEPS = 2_000
"""Records that one turn reads: a few milliseconds."""
RATE_WINDOW_US = 500_000
OBSERVED_MAX = 20_000
"""Requests after which the window ends early."""
RUNNING_MAX = 4
RESULTS_MAX = 64
UNFETCHED_US = 10_000_000
SHARED_US = 150_000
"""How long a result is given to others once it was fetched."""
SHARED_US_PER_SLICE = 40_000
"""An expensive result is shared for longer, so that open web pages cost about a tenth of a core."""

_OBSERVED = kinds_where(lambda op: op.sheddable or op.rated) - {Top}
"""Like a quota, the rate leaves out the requests that keep or free a lock."""

type Prefixes = tuple[str, ...]


class _Job:
    """A census, and then its result."""

    def __init__(self, census: Census, principal: str, now_us: int) -> None:
        self.census, self.principal, self.began_us = census, principal, now_us
        self.is_observing = True
        self.slices = 0
        self.steps = self._steps()

    def _steps(self) -> Generator[int | None]:
        """Yield the work done, or None while only the window has yet to end."""
        yield from self.census.count_table()
        while self.is_observing:
            yield None
        yield from self.census.rank(self.census.requests)


class _Result:
    def __init__(self, job: _Job, now_us: int) -> None:
        self.rankings = job.census.rankings()
        self.began_us, self.expires_us = job.began_us, now_us + UNFETCHED_US
        self.shared_us = SHARED_US + SHARED_US_PER_SLICE * job.slices


class TopQueries:
    """The censuses of one node, by their prefixes."""

    def __init__(self, scheduler: Scheduler, applier: Applier, quotas: Enforcement) -> None:
        self._applier, self._quotas = applier, quotas
        self._jobs: dict[Prefixes, _Job] = {}
        self._results: dict[Prefixes, _Result] = {}
        self._task = scheduler.task(self._run, Stage.BACKGROUND)

    def answer(self, request: Top, principal: str, now_us: int) -> Rankings:
        """Return a recent result, or else an empty answer, having started a census if there is room.

        `now_us` is the time of the scheduler, not of the lease clock.
        """
        prefixes = request.prefixes
        result = self._results.get(prefixes)
        if result is not None and now_us < result.expires_us:
            result.expires_us = min(result.expires_us, now_us + result.shared_us)
            rankings = list(result.rankings)
            groups = [
                self._with_quota(group) if not prefixes or group.name == principal else group
                for group in rankings[PRINCIPAL].groups
            ]
            rankings[PRINCIPAL] = replace(rankings[PRINCIPAL], groups=groups)
            age_ms = (now_us - result.began_us) // 1_000
            return Rankings(id=request.id, age_ms=age_ms, rankings=rankings)
        # One for each principal, so that none can keep the others out.
        is_busy = any(job.principal == principal for job in self._jobs.values())
        if not (is_busy or prefixes in self._jobs or len(self._jobs) >= RUNNING_MAX):
            census = Census(self._applier.table, prefixes, seed=now_us)
            census.include(self._quotas.near.principals())
            self._jobs[prefixes] = _Job(census, principal, now_us)
            self._task.wake()
        return Rankings(id=request.id, age_ms=0, rankings=())

    def _with_quota(self, group: Group) -> Group:
        quotas = self._quotas.rules
        quota = UNLIMITED if quotas is None else quotas.of(group.name)
        limits = quota.locks, quota.waiters, quota.sessions, quota.requests_per_second
        return replace(group, limits=limits)

    def observe(self, origin: ClientConnection, frame: Frame) -> Refused:
        """Count a frame's requests, if a census is running. As a check, it refuses nothing."""
        if not self._jobs:
            return []
        for job in self._jobs.values():
            if job.is_observing:
                frame.extra_work += len(frame.requests)
                for request in frame.requests:
                    if type(request) in _OBSERVED:
                        job.census.count_request(origin.sender_of(request.id).principal, request)
        return []

    def _run(self, now_us: int) -> None:
        """Do a slice of the first job that has work, and put that last."""
        for job in self._jobs.values():
            requests, window_us = job.census.requests, now_us - job.began_us
            if job.is_observing and (window_us >= RATE_WINDOW_US or requests.size >= OBSERVED_MAX):
                job.is_observing, requests.scale = False, 1e6 / max(window_us, 1)
        for prefixes in list(self._jobs):
            if self._advance(prefixes, now_us):
                self._task.wake()
                return
        if self._jobs:
            self._task.wake_at(min(job.began_us for job in self._jobs.values()) + RATE_WINDOW_US)
            self._task.retry()

    def _advance(self, prefixes: Prefixes, now_us: int) -> bool:
        """Do a slice of a job. Return False if it waits for the end of its window."""
        job, left = self._jobs.pop(prefixes), SLICE_STEPS
        # A snapshot or a recovery may have replaced the table. The next request then starts again.
        if job.census.is_of(self._applier.table):
            for steps in job.steps:
                if steps is None or (left := left - steps) <= 0:
                    job.slices += steps is not None
                    self._jobs[prefixes] = job
                    return steps is not None
            self._results.pop(prefixes, None)
            self._results[prefixes] = _Result(job, now_us)
            if len(self._results) > RESULTS_MAX:
                del self._results[next(iter(self._results))]
        # The generator refers to its job, and a node collects no old cycles.
        job.steps.close()
        self._applier.deferred_free.add(job.census.parts())
        self._applier.wake_maintenance()
        return True
