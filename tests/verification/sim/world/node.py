"""A simulated node: the production replica and storage on a simulated disk and clock."""

import dataclasses
import errno
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from raftlock.audit import CutRule
from raftlock.locks import VERSIONS, UnknownVersion, Versions
from raftlock.raft import Role
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.audit import AuditJob, AuditRunner
from raftlock.replica.jobs.disk import InstallJob, Job, JobRunner, ReadChunkJob, WriteJob
from raftlock.replica.leases.clock import STALL_US
from raftlock.replica.replica import Replica
from raftlock.server.config.load import ServerConfig
from raftlock.server.data_dir import DataDir, open_store
from raftlock.storage import DiskFailed, StorageError
from raftlock_wire.ids import NodeId
from tests.verification.checks.invariants import Violation
from tests.verification.disks.faulty import FaultyDisk
from tests.verification.disks.simulated import CrashPoint
from tests.verification.sim.world.world import World

AUDIT_RULE = CutRule(block_size=1 << 11, segment_size=1 << 14, span_us=7_000_000)
"""Small, so that a run of half a minute makes many segments."""
WALL_START_US = 1_800_000_000_000_000
SNAPSHOT_CHUNK_SIZE = 700
JOB_US_MAX = 2_000_000
"""The longest disk job. Even on a slow disk, jobs must finish soon after the faults stop."""
SPINS_MAX = 30
"""More consecutive immediate turns without progress than any order of events can explain."""


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class Sizes:
    """Sizes in bytes, far below what a configuration allows, so that short logs still roll and compact."""

    segment: int
    snapshot_log: int
    """The log size at which a snapshot is saved."""
    compact_keep: int
    """The log kept after a snapshot.

    It is small, so that a briefly absent follower needs the snapshot.
    """


class Surroundings(Protocol):
    """The cluster, as a node sees it."""

    def carry_out(self, node: SimNode, effects: Effects) -> None:
        """Carry out a turn's network effects."""

    def crashed(self, node: SimNode) -> None:
        """Handle the end of a node's process."""

    def reaches(self, node_id: NodeId, peer: NodeId) -> bool:
        """Return whether a node believes that both of its connections with a peer are up."""

    def started(self, node: SimNode) -> None:
        """Check the disk of a node that has recovered and is about to join the cluster."""

    def refused_version(self, node: SimNode, error: UnknownVersion) -> None:
        """Handle a node's exit on a state machine version that its build does not support."""

    def wrote(self, node: SimNode) -> None:
        """Check a disk that has reported a log write as durable."""


class SimNode:
    """A node that can be killed, lose power, be paused and be restarted at any moment."""

    def __init__(
        self,
        world: World,
        config: ServerConfig,
        *,
        around: Surroundings,
        rate: float,
        sizes: Sizes,
    ) -> None:
        """`rate` is the speed of its monotonic clock, close to 1."""
        self._world = world
        self._config = config
        self.node_id = NodeId(config.node_id)
        self._around = around
        self._sizes = sizes
        self._rng = world.stream(f"node {config.node_id}")
        self._rate = rate
        self._clock_base_us = self._rng.randint(0, 10**9)
        self._slept_us = 0
        self.wall_offset_us = WALL_START_US
        self.disk = FaultyDisk(rng=world.stream(f"disk {config.node_id}"))
        self.audit_disk = FaultyDisk(rng=world.stream(f"audit disk {config.node_id}"))
        self.got_snapshot = False
        """Whether this node has ever started to install a snapshot from a leader."""
        self.store: DataDir | None = None
        self.replica: Replica | None = None
        self._durable = (0, 0)
        self._last_index = 0
        self.life = 0
        """Incremented at each start and crash. Events scheduled for an earlier life are ignored."""
        self.paused = False
        self.versions: Versions = VERSIONS
        """The state machine versions of the build that the next start will run."""
        self.ran_max = max(VERSIONS)
        """The newest version supported by the build that was last started."""
        self.started_us = 0
        self.led = False
        """Whether it was the leader when it crashed."""
        self.out_of_service = ""
        """Why the node cannot restart by itself: its data was corrupted or replaced."""
        self.rotten = False
        """Whether its data was corrupted at rest, in which case it must refuse to start."""
        self.tear_next_turn = False
        self._turn_due = False
        self._spins = 0
        self._reached: object = None
        self._waited_before = 0
        self._wake_token = 0
        self._jobs: deque[Job] = deque()
        self._job_running = False
        self._runner: JobRunner | None = None
        self._audit_jobs: deque[AuditJob] = deque()
        self._audit_job_running = False
        self._audit_runner: AuditRunner | None = None
        self._postponed: list[Callable[[], None]] = []

    @property
    def up(self) -> bool:
        """Return whether the process exists, even if it is paused."""
        return self.replica is not None

    @property
    def serving(self) -> bool:
        """Return whether it is a serving leader and is not paused."""
        return self.replica is not None and self.replica.serving and not self.paused

    # Clocks

    def now_us(self) -> int:
        """Return the node's monotonic clock, which drifts, and stops while the machine is suspended."""
        return self._clock_base_us + int(self._world.now_us * self._rate) - self._slept_us

    def wall_us(self) -> int:
        """Return the node's wall clock, which may jump."""
        return self.wall_offset_us + self._world.now_us

    def real_us_until_lease_clock(self, stamp_us: int) -> int:
        """Return a lower bound on the true time until the leader's lease clock reads `stamp_us`."""
        assert self.replica is not None
        clock = self.replica.clock
        since_us = self.now_us() - (clock.read_us or 0)
        # A longer gap is a stall, which the lease clock leaves out (L7).
        ahead_us = stamp_us - clock.stamp_us - (since_us if since_us <= STALL_US else 0)
        return int(ahead_us / self._rate)

    @property
    def durable(self) -> tuple[int, int]:
        """Return the index and the term of the last entry on this node's disk.

        For a node that is down, this is what the disk last held, even if it has since been damaged
        or replaced: the leader may have counted it.
        """
        if self.replica is not None:
            state = self.replica.raft.state
            self._durable = (state.durable_index, state.log.term_at(state.durable_index) or 0)
        return self._durable

    # Process lifecycle

    def open(self) -> DataDir:
        """Open (and format, the first time) the data directory."""
        self.store = open_store(
            self.disk,
            node_id=self.node_id,
            segment_size=self._sizes.segment,
            incarnation=f"{self._rng.getrandbits(128):032x}",
            open_audit=lambda: self.audit_disk,
            audit_rule=AUDIT_RULE,
        )
        return self.store

    def start(self) -> bool:
        """Start the process from its disk. Return whether it started."""
        if self.up or self.out_of_service:
            return False
        self.life += 1
        self.paused = False
        self.ran_max, self.started_us = max(self.versions), self._world.now_us
        self._note_votes()
        try:
            store = self.open()
            if store.cluster_id is None:
                self.out_of_service = "its directory is empty: it waits for a membership"
                self._world.note(f"n{self.node_id} waits: {self.out_of_service}")
                return False
            self._runner = JobRunner(store.store, self.versions)
            replica = store.make_replica(
                self._config, now_us=self.now_us(), rng=self._rng, versions=self.versions
            )
        except CrashPoint:
            self._world.saw("a start is cut off by another crash")
            self.cut_power()
            return False
        except UnknownVersion as error:
            self._refuses_version(error)
            return False
        except (StorageError, OSError) as error:
            self._failed_to_start(error)
            return False
        if self.rotten:
            raise Violation("rot is detected", f"n{self.node_id} started on corrupted data")
        raft = replica.raft.state
        raft.config = dataclasses.replace(
            raft.config,
            compact_keep_bytes=self._sizes.compact_keep,
            snapshot_chunk_size=SNAPSHOT_CHUNK_SIZE,
        )
        replica.snapshots._log_size_max = self._sizes.snapshot_log
        if replica.raft.last_index < self._last_index:
            self._world.saw("a start finds less of the log than was written")
        self._jobs.clear()
        self._job_running = False
        self._around.started(self)
        self.replica = replica
        replica.reaches = partial(self._around.reaches, self.node_id)
        assert store.audit is not None
        self._audit_runner = AuditRunner(store.audit)
        self._audit_jobs.clear()
        self._audit_job_running = False
        self._world.note(
            f"n{self.node_id} starts term={replica.raft.term} log={replica.raft.last_index} "
            f"applied={replica.applied_index}"
        )
        self.wake()
        return True

    def _note_votes(self) -> None:
        copies = self.disk.durable_vote()
        if len(copies) == 2 and copies[0] != copies[1]:
            self._world.saw("a start finds two different copies of the vote")

    def _refuses_version(self, error: UnknownVersion) -> None:
        self._around.refused_version(self, error)
        self.kill(f"ends: {error}")

    def _failed_to_start(self, error: Exception) -> None:
        text = f"n{self.node_id} does not start: {error}"
        self._world.note(text)
        if isinstance(error, OSError | DiskFailed):
            # The disk is full or a sync failed again. The process exits, and a later start may
            # succeed.
            self.disk.kill()
            self.audit_disk.kill()
            return
        if not self.rotten:
            raise Violation("recovery", text)
        self._world.saw("a node refuses to start on changed data")
        self.out_of_service = str(error)

    def cut_power(self) -> None:
        """Kill the process and cut the disks' power. Unsynced data may be lost."""
        self._end("loses power")
        self.disk.crash()
        self.audit_disk.crash()
        self._around.crashed(self)

    def kill(self, why: str = "is killed") -> None:
        """Kill only the process. The page cache survives."""
        self._end(why)
        self.disk.kill()
        self.audit_disk.kill()
        self._around.crashed(self)

    def _end(self, how: str) -> None:
        self._world.note(f"n{self.node_id} {how}")
        self.life += 1
        # Cache the value while the replica still exists.
        self._durable = self.durable
        if self.replica is not None:
            self._last_index = self.replica.raft.last_index
            self.led = self.replica.is_leader
        self.replica = None
        self.paused = False
        self._turn_due = False
        self.tear_next_turn = False
        self._postponed.clear()

    def replace_disk(self) -> None:
        """Replace the disks with empty ones. The node must be down."""
        self._world.note(f"n{self.node_id} gets an empty disk")
        now_us = self._world.now_us
        self.disk = FaultyDisk(rng=self._world.stream(f"disk {self.node_id} {now_us}"))
        self.audit_disk = FaultyDisk(rng=self._world.stream(f"audit disk {self.node_id} {now_us}"))
        self.rotten = False
        self._last_index = 0
        self.out_of_service = ""

    def pause(self) -> None:
        """Stop the process as SIGSTOP does: input queues up, and its clocks keep running."""
        self._world.note(f"n{self.node_id} pauses")
        self.paused = True

    def resume(self, *, slept_us: int = 0) -> None:
        """Resume the process.

        `slept_us` is how long the machine, and its monotonic clock, was suspended.
        """
        self._world.note(
            f"n{self.node_id} resumes" + (f" after {slept_us} us of sleep" if slept_us else "")
        )
        self._slept_us += int(slept_us * self._rate)
        self.paused = False
        postponed, self._postponed = self._postponed, []
        for action in postponed:
            action()
        self.wake()

    def when_running(self, action: Callable[[], None]) -> None:
        """Run `action` now, or on resume if the process is paused.

        Drop it if the process is gone.
        """
        if self.paused:
            life = self.life
            self._postponed.append(lambda: action() if self.life == life else None)
        elif self.replica is not None:
            action()

    # Turns

    def wake(self) -> None:
        """Schedule a turn."""
        if self._turn_due or self.replica is None:
            return
        self._turn_due = True
        life = self.life
        # The event loop reads ready input before the turn, which takes a few tens of microseconds.
        self._world.after(5 + int(55 * self._rng.random()), partial(self._turn, life))

    def _turn(self, life: int) -> None:
        if self.life != life or self.replica is None:
            return
        self._turn_due = False
        if self.paused:
            return
        now_us = self.now_us()
        self._note_clock(self.replica, now_us)
        try:
            effects = self.replica.turn(now_us, self.wall_us())
        except UnknownVersion as error:
            self._refuses_version(error)
            return
        for notice in effects.notices:
            self._world.note(f"n{self.node_id} {notice.event} {notice.fields}")
        self._check_spinning(effects, now_us)
        torn = self.tear_next_turn
        if torn:
            self._tear(effects)
        if effects.jobs:
            self._jobs.extend(effects.jobs)
            self._check_jobs()
        self._run_next_job()
        self._audit_jobs.extend(effects.audit_jobs)
        self._run_next_audit_job()
        self._around.carry_out(self, effects)
        if torn:
            self.cut_power()
            return
        self._wake_token += 1
        token = self._wake_token
        delay_us = max(1, int((effects.wake_us - now_us) / self._rate))

        def wake_if_idle() -> None:
            if token == self._wake_token and self.life == life:
                self.wake()

        self._world.after(delay_us, wake_if_idle)

    def _check_spinning(self, effects: Effects, now_us: int) -> None:
        assert self.replica is not None
        if effects.wake_us > now_us or effects.jobs or effects.peer_frames:
            self._spins = 0
            return
        replica = self.replica
        # A watch that resumes may replay many slices of the history without finding a change.
        reached = (replica.applied_index, [watcher.cursor for watcher in replica.watches.watchers])
        before, self._reached = self._reached, reached
        waited, self._waited_before = self._waited_before, replica.admission.inbox.size
        # After a suspend, many turns may do nothing but refuse the requests that queued up.
        consumed_input = self._waited_before < waited
        progressed = replica.leadership.leases.wants_turn or consumed_input or before != reached
        self._spins = 0 if progressed else self._spins + 1
        if self._spins > SPINS_MAX:
            raise Violation(
                "no spinning",
                f"node {self.node_id} took {self._spins} consecutive turns without progress",
            )

    def _note_clock(self, replica: Replica, now_us: int) -> None:
        if replica.raft.state.role is Role.LEADER:
            if replica.clock.read_us is not None and now_us - replica.clock.read_us > STALL_US:
                self._world.saw("a leader stalls for longer than the lease clock counts")
            if self.wall_us() < replica.raft.last_wall_us:
                self._world.saw("a leader's wall clock is behind its log")

    def _tear(self, effects: Effects) -> None:
        """Drop some of a turn's effects, as a crash between two of them would."""
        self._world.note(f"n{self.node_id} crashes between the effects of a turn")
        for effect_list in (effects.jobs, effects.peer_frames, effects.client_frames):
            del effect_list[self._rng.randint(0, len(effect_list)) :]

    # Disk jobs

    def _check_jobs(self) -> None:
        """Check that at most one job of each kind, and one read per peer, is queued ahead of log writes."""
        kinds = [
            f"reads for node {job.peer}" if isinstance(job, ReadChunkJob) else type(job).__name__
            for job in self._jobs
        ]
        if len(set(kinds)) < len(kinds):
            raise Violation("bounded queues", f"node {self.node_id} queued the disk jobs {kinds}")

    def _run_next_job(self) -> None:
        if self._job_running or not self._jobs or self.replica is None:
            return
        self._job_running = True
        job = self._jobs.popleft()
        life = self.life
        low, high = (80, 400) if isinstance(job, WriteJob) else (50, 2_000)
        delay_us = (low + (high - low) * self._rng.random()) * self.disk.slow
        if self._rng.random() < 0.01:
            delay_us *= self._rng.randint(10, 100)
        self._world.after(min(int(delay_us), JOB_US_MAX), lambda: self._complete_job(job, life))

    def _complete_job(self, job: Job, life: int) -> None:
        if self.life != life or self._runner is None:
            return
        # Set this first: even after a crash in mid-install, the next start may find the snapshot.
        self.got_snapshot |= isinstance(job, InstallJob)
        try:
            result = self._runner.run(job)
        except CrashPoint:
            self.cut_power()
            return
        except UnknownVersion as error:
            self._refuses_version(error)
            return
        except (StorageError, OSError) as error:
            # As in production, a disk error ends the process.
            if f"[Errno {errno.EIO}]" in str(error):
                self._world.saw("a node ends because a sync failed")
            self.kill(f"ends: {error}")
            return
        self._job_running = False
        if isinstance(job, WriteJob):
            self._around.wrote(self)

        def done(result: Any = result) -> None:
            assert self.replica is not None
            if self.replica.job_done(job, result):
                self.wake()

        self.when_running(done)
        self._run_next_job()

    # Audit jobs

    def _run_next_audit_job(self) -> None:
        if self._audit_job_running or not self._audit_jobs or self.replica is None:
            return
        self._audit_job_running = True
        job = self._audit_jobs.popleft()
        life = self.life
        self._world.after(self._rng.randint(20, 3_000), lambda: self._complete_audit_job(job, life))

    def _complete_audit_job(self, job: AuditJob, life: int) -> None:
        if self.life != life or self._audit_runner is None:
            return
        try:
            result = self._audit_runner.run(job)
        except CrashPoint:
            self.cut_power()
            return
        self._audit_job_running = False

        def done(result: Any = result) -> None:
            assert self.replica is not None
            self.replica.audit_job_done(job, result)
            if self.replica.wants_audit_jobs:
                self.wake()

        self.when_running(done)
        self._run_next_audit_job()
