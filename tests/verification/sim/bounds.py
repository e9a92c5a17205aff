"""Shrinks production bounds for a run, so that a few locks reach code that normally needs thousands.

Each bound is a module constant that is read where it is used. All nodes of a run get the same
values, so apply remains deterministic.
"""

import random
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from importlib import import_module
from unittest.mock import patch

type Bounds = Mapping[str, tuple[int, ...]]
"""The values to draw from, by the full name of the constant."""


def _of(module: str, **choices: tuple[int, ...]) -> Bounds:
    return {f"{module}.{name}": values for name, values in choices.items()}


# fmt: off
SMALL: Bounds = {
    **_of("raftlock_wire.limits",
          STEPS_PER_COMMAND_MAX=(2, 2, 4, 500), TURN_WORK_MAX=(40, 400, 2_000),
          STEPS_PER_ENTRY_MAX=(3, 8, 5_000),
          TURN_FRAMES_FEW=(0, 3, 1_000), TURN_SHARE=(16, 512), TURN_RENEWALS_MAX=(1, 10, 1_000),
          JOBS_MAX=(1, 100_000, 100_000),
          FORCINGS_KEPT_MAX=(3, 1_000), WATCH_CHANGES_MAX=(1, 3, 1_000),
          WATCH_HISTORY_SIZE_MAX=(2_000, 4 << 20), WATCH_BACKLOG_SIZE_MAX=(2_000, 8 << 20),
          WATCH_HISTORY_BURST_MAX=(5, 10_000, 10_000)),

    **_of("raftlock.locks.commands.runs", FORGOTTEN_RUNS_MAX=(1, 100)),
    **_of("raftlock.locks.commands.sweeps", SWEEP_STEPS_AT_ONCE=(1, 6, 500)),
    # A page must be able to scan a whole leaf, or its cursor would never advance.
    **_of("raftlock.locks.listing", PAGE_STEPS_MAX=(7, 4_000), SCAN_STEPS_MAX=(10, 20_000)),
    **_of("raftlock.locks.state_machine", SPILL_FROM=(1, 2, 16)),
    **_of("raftlock.locks.store.claimed", PAGE_TOKENS=(1, 4, 256)),
    **_of("raftlock.locks.store.holders", HOLDER_SET_MIN=(1, 3, 16)),
    **_of("raftlock.locks.store.index", LEAF_MIN=(2,), LEAF_MAX=(4,)),
    **_of("raftlock.locks.store.name_index",
          SCOPED_MAX=(0, 1, 4), LIST_MERGE_MAX=(2, 5_000), SLICE_ADDED=(2, 2_500)),
    **_of("raftlock.locks.store.grants", BUCKETS=(1, 7, 512, 4_096)),
    **_of("raftlock.locks.store.wait_queue", BLOCK_MAX=(1, 2, 4, 128)),
    **_of("raftlock.locks.snapshot.chunks", STEP_WORK=(3, 20, 500)),
    **_of("raftlock.locks.snapshot.writer", COPIED_MAX=(0, 0, 5), FEW=(0, 0, 2)),
    **_of("raftlock.locks.snapshot.dirty",
          PAGE_NAMES=(1, 3, 2_048), RECENT_MAX=(1, 3, 8_192), LARGE_FROM=(0, 0, 0, 8),
          INCREMENTS_PERCENT=(500, 2_000, 100_000)),

    **_of("raftlock.replica.leases.timers",
          PAGE_BITS=(0, 1, 2, 8), TOMBSTONES_MIN=(0, 4), DUE_SLICE=(1, 100, 20_000)),
    **_of("raftlock.replica.leases.inherited",
          ARM_SLICE=(1, 40, 2_000), AHEAD_US=(0, 300_000, 60_000_000)),
    **_of("raftlock.replica.leases.expiry",
          EXPIRIES_PER_ENTRY_MAX=(2, 5, 1_000), DUE_STEPS_PER_ENTRY_MAX=(1, 4, 500)),
    **_of("raftlock.replica.leases.due_window",
          WINDOW_EXPIRES=(1, 1_500), PROMISED_EXPIRES=(3, 20_000), LATELY_US=(5_000, 20_000)),
    **_of("raftlock.replica.leader.renewals", TOGETHER_MIN=(1, 1, 4), ENCODED_MIN=(1, 64)),
    **_of("raftlock.replica.leader.bundles", LEASES_MAX=(1, 1_000)),
    **_of("raftlock.replica.leases.renewal_groups", REQUESTS_MAX=(1, 32_768, 32_768)),

    **_of("raftlock.replica.leader.batcher",
          BATCH_COMMANDS_MAX=(3, 10, 1_024), BATCH_SHARE=(1, 2, 256), ENTRIES_ALONE=(1, 32),
          HEAVY_COMMANDS_MAX=(1, 3, 512), LIGHT_REQUESTS_MAX=(0, 1, 256)),
    **_of("raftlock.replica.apply.applier",
          APPLY_COMMANDS_MAX=(5, 50, 500), APPLY_ENTRIES_MAX=(1, 32), FAR_BEHIND=(2, 64),
          GATHER_US=(0, 5_000, 50_000), GATHER_SIZE=(300, 256 << 10)),
    **_of("raftlock.replica.watches.history", REPLAY_WORK_MAX=(2, 500)),
    **_of("raftlock.client.core.watch", BACKLOG_MAX=(1, 4, 1_000)),
    **_of("raftlock.replica.apply.applier", LONG_TURN_COMMANDS=(1, 4, 256)),
    **_of("raftlock.replica.apply.deferred_free", FREE_SLICE=(100, 2_000)),
    **_of("raftlock.replica.disk.snapshot_policy",
          PART_SIZE=(200, 2_000, 256 << 10), PAUSE_US=(0, 2_000, 25_000)),

    **_of("raftlock.raft.log", BLOCK_SIZE=(1, 2_000, 64 << 10)),
    **_of("raftlock.raft.election", LATE_BYTES=(0, 300, 1 << 20), LATE_ENTRIES=(3, 512)),
    **_of("raftlock.storage.snapshots", SYNC_SIZE=(300, 4 << 20)),
    **_of("raftlock.storage.deferred_delete", SLICE_SIZE=(1_000, 20_000, 4 << 20)),
    **_of("raftlock.storage.store", FREE_EVERY_SIZE=(100, 256 << 10)),
    **_of("raftlock.storage.wal", SLICE_SIZE=(1_000, 5_000, 1 << 20)),
}
# fmt: on
COPIES = {
    "raftlock_wire.limits.KEYED_TTL_MS": (
        "raftlock.locks.commands.keyed",
        "raftlock.locks.store.keyed",
    ),
    "raftlock.gateways.core.acquire.ANSWER_TIMEOUT_US": ("raftlock.gateways.core.keyed",),
    "raftlock.locks.store.claimed.PAGE_TOKENS": ("raftlock.locks.listing",),
    "raftlock.locks.listing.PAGE_STEPS_MAX": ("raftlock.replica.watches.holders",),
}
"""The modules that import a constant by name."""
BUSY: Bounds = _of("raftlock_wire.limits", ORDINARY_REQUESTS_MAX=(3, 8))
KEYS: Bounds = {
    **_of("raftlock_wire.limits",
          KEY_WORK_MAX=(15, 20_000), KEY_SPACE_SIZE_DEFAULT=(3_200, 64 << 20), KEY_LEASES_MAX=(5, 200_000),
          KEYS_PER_LEASE_MAX=(2, 5_000), KEY_EVENTS_SIZE_MAX=(400, 2_000, 6_000),
          KEY_WATCH_BATCH_SIZE=(1, 600, 256 << 10), KEY_WATCH_WINDOW_SIZE=(1, 2_000, 1 << 20)),
    **_of("raftlock.locks.snapshot.chunks", KEY_CHUNK_SIZE=(1, 1_000, 256 << 10)),
    **_of("raftlock.replica.watches.keys.watcher", SLICE_EVENTS=(1, 3, 1_024)),
    **_of("raftlock.replica.watches.keys.idle", BLOCK_WATCHES=(1, 32)),
}  # fmt: skip
GATEWAYS: Bounds = {
    **_of("raftlock_wire.limits", KEYED_TTL_MS=(3_000,)),
    **_of("raftlock.locks.store.keyed",
          PAGE_OPEN_US=(500_000,), PAGE_KEPT_US=(4_500_000,), PAGE_KEYS_MAX=(1, 256)),
    # It differs from KEYED_TTL_MS, which shows how a key's session was opened.
    **_of("raftlock.upgrade.acquire", SESSION_TTL_MS=(3_100,)),
    **_of("raftlock.gateways.core.sessions", SESSION_TTL_MS=(1_000, 4_000)),
    **_of("raftlock.gateways.core.acquire", ANSWER_TIMEOUT_US=(600_000, 5_000_000)),
    **_of("raftlock.gateways.core.calls", WINDOW=(2, 1_024, 1_024)),
}  # fmt: skip
"""For every run, which would otherwise be over before a key or a gateway's session expires."""


@contextmanager
def small_bounds(rng: random.Random, *, small: bool, busy: bool) -> Iterator[dict[str, int]]:
    """Patch in bounds drawn from the tables above, and yield them by "module.NAME"."""
    bounds = {**(SMALL if small else {}), **(BUSY if busy else {}), **(KEYS if small else {})}
    bounds |= GATEWAYS
    drawn = {name: rng.choice(choices) for name, choices in bounds.items()}
    # Import all modules before the first patch: one that copies a constant would keep its value.
    for name in drawn:
        for module in (name.rpartition(".")[0], *COPIES.get(name, ())):
            import_module(module)
    with ExitStack() as stack:
        for name, value in drawn.items():
            stack.enter_context(patch(name, value))
            for module in COPIES.get(name, ()):
                stack.enter_context(patch(f"{module}.{name.rpartition('.')[2]}", value))
        yield {".".join(name.split(".")[-2:]): value for name, value in drawn.items()}
