"""Shrinks production bounds for a run, so that a few locks reach code that normally needs thousands.

Each bound is a module constant that is read where it is used. All nodes of a run get the same
values, so apply remains deterministic.
"""

import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from types import ModuleType
from unittest.mock import patch

from raftlock.locks import handover, wait_queue
from raftlock.locks import queries as reads
from raftlock.locks.snapshot import dirty as changes
from raftlock.locks.snapshot import writer as table_snapshots
from raftlock.locks.store import index, name_filter, name_index, nursery, packing
from raftlock.raft import election
from raftlock.raft import log as raft_log
from raftlock.replica import apply as applier
from raftlock.replica import deferred_free as deferred_free
from raftlock.replica import maintenance as maintenance
from raftlock.replica.disk import snapshot_policy as snapshots
from raftlock.replica.leader import batcher
from raftlock.replica.leases import deadlines as leases
from raftlock.replica.leases import due_window, far_timers, first_revs, repeats, timers
from raftlock.replica.leases import int_map as key_ranges
from raftlock.replica.leases import renewal_groups as cohorts
from raftlock.replica.leases import renewals as renewing
from raftlock.storage import deferred_delete as leavings
from raftlock.storage import snapshots as snapshot_files
from raftlock.storage import store, wal
from raftlock_wire import limits

SMALL: tuple[tuple[ModuleType, str, tuple[int, ...]], ...] = (
    (handover, "STEPS_PER_COMMAND_MAX", (2, 2, 4, 500)),
    (handover, "SWEEP_STEPS_AT_ONCE", (1, 6, 500)),
    (nursery, "NURSERY_MAX", (0, 2, 32_768)),
    (nursery, "NURSERY_FEW", (0, 4_096)),
    (packing, "YOUNG_MAX", (0, 3, 16_384)),
    (leases, "ARM_SLICE", (1, 40, 2_000)),
    (leases, "EXPIRIES_PER_ENTRY_MAX", (2, 5, 1_000)),
    (timers, "NEAR_MAX", (0, 2, 65_536)),
    (timers, "FAR_US", (0, 300_000, 60_000_000)),
    (timers, "WIDE", (3, 100)),
    (timers, "DUE_SLICE", (10, 5_000)),
    (timers, "EMPTY_SLICE", (1, 1_000)),
    (timers, "SETTLE_SLICE", (1, 3, 2_000)),
    (timers, "SETTLE_EVERY_US", (0, 50_000, 1_000_000)),
    (far_timers, "BLOCK_MAX", (2, 5, 2_048)),
    (far_timers, "ONE_BY_ONE_MAX", (0, 3, 256)),
    (far_timers, "LOOKS_MAX", (1, 2, 16)),
    (batcher, "BATCH_COMMANDS_MAX", (3, 10, 1_024)),
    (batcher, "BATCH_SHARE", (1, 2, 256)),
    (batcher, "HEAVY_COMMANDS_MAX", (1, 3, 512)),
    (batcher, "ENTRIES_ALONE", (1, 32)),
    (batcher, "LIGHT_REQUESTS_MAX", (0, 1, 256)),
    (limits, "TURN_WORK_MAX", (40, 400, 2_000)),
    (limits, "TURN_FRAMES_FEW", (0, 3, 1_000)),
    (limits, "TURN_SHARE", (16, 512)),
    (limits, "TURN_RENEWALS_MAX", (1, 10, 1_000)),
    (applier, "APPLY_COMMANDS_MAX", (5, 50, 500)),
    (snapshots, "PART_SIZE", (200, 2_000, 256 << 10)),
    (table_snapshots, "STEP_WORK", (3, 20, 500)),
    (deferred_free, "FREE_SLICE", (100, 2_000)),
    (raft_log, "BLOCK_SIZE", (1, 2_000, 64 << 10)),
    (snapshot_files, "SYNC_SIZE", (300, 4 << 20)),
    (leavings, "SLICE_SIZE", (1_000, 20_000, 4 << 20)),
    (leases, "AHEAD_US", (0, 300_000, 60_000_000)),
    (renewing, "TOGETHER_MIN", (1, 1, 4)),
    (election, "LATE_BYTES", (0, 300, 1 << 20)),
    (applier, "FAR_BEHIND", (2, 64)),
    (key_ranges, "RANGE_MAX", (2, 4, 32_768)),
    (renewing, "ENCODED_MIN", (1, 64)),
    (snapshots, "PAUSE_US", (0, 2_000, 25_000)),
    (applier, "GATHER_FROM", (1, 3, 16)),
    (applier, "GATHER_SIZE", (300, 256 << 10)),
    (changes, "MANY", (1, 64)),
    (changes, "PAGE_NAMES", (1, 3, 2_048)),
    (changes, "LARGE_FROM", (0, 0, 0, 8)),
    (changes, "INCREMENTS_PERCENT", (500, 2_000, 100_000)),
    (first_revs, "GRANTS_MIN", (1, 1, 2)),
    (first_revs, "RANGES_MAX", (4, 131_072)),
    (maintenance, "LONG_TURN_COMMANDS", (1, 4, 256)),
    (due_window, "WINDOW_EXPIRES", (1, 1_500)),
    (due_window, "PROMISED_EXPIRES", (3, 20_000)),
    (due_window, "LATELY_US", (5_000, 20_000)),
    (store, "FREE_EVERY_SIZE", (100, 256 << 10)),
    (wal, "SLICE_SIZE", (1_000, 5_000, 1 << 20)),
    (repeats, "REQUEST_SIZE_MIN", (1,)),
    (cohorts, "REQUESTS_MAX", (1, 32_768, 32_768)),
    (election, "LATE_ENTRIES", (3, 512)),
    (applier, "APPLY_ENTRIES_MAX", (1, 32)),
    (wait_queue, "BLOCK_MAX", (1, 2, 4, 128)),
    (nursery, "CENSUS_GRANTS", (1, 4, 4_096)),
    (name_filter, "ROOM_MIN", (1, 8, 65_536)),
    (name_filter, "BUILD_SLICE", (1, 5_000)),
    (name_filter, "PAGE_BITS", (64, 32_768)),
    (name_filter, "WARM_SLICE", (1, 1, 50)),
    (table_snapshots, "COPIED_MAX", (0, 0, 5)),
    (table_snapshots, "FEW", (0, 0, 2)),
    (leases, "DUE_STEPS_PER_ENTRY_MAX", (1, 4, 500)),
    (timers, "BUCKET_MAX", (0, 2, 65_536)),
    (timers, "RUN", (1, 16)),
    (index, "LEAF_MIN", (2,)),
    (index, "LEAF_MAX", (4,)),
    (name_index, "SCOPED_MAX", (0, 1, 4)),
    (name_index, "LIST_MERGE_MAX", (2, 5_000)),
    (name_index, "SLICE_ADDED", (2, 2_500)),
    # A page must be able to scan a whole leaf, or its cursor would never advance.
    (reads, "PAGE_STEPS_MAX", (7, 4_000)),
)
BUSY: tuple[tuple[ModuleType, str, tuple[int, ...]], ...] = (
    (limits, "ORDINARY_REQUESTS_MAX", (3, 8)),
)


@contextmanager
def small_bounds(rng: random.Random, *, small: bool, busy: bool) -> Iterator[dict[str, int]]:
    """Patch in bounds drawn from the tables above, and yield them by "module.NAME"."""
    drawn: dict[str, int] = {}
    with ExitStack() as stack:
        for module, name, choices in (*(SMALL if small else ()), *(BUSY if busy else ())):
            value = rng.choice(choices)
            drawn[f"{module.__name__.rpartition('.')[2]}.{name}"] = value
            stack.enter_context(patch.object(module, name, value))
        steps = drawn.get("handover.STEPS_PER_COMMAND_MAX", limits.STEPS_PER_COMMAND_MAX)
        # Default arguments are bound at definition, so patching the constant does not change this
        # one.
        stack.enter_context(patch.object(handover.end_grant, "__defaults__", (steps,)))
        yield drawn
