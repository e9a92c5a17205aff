"""Crashes the production Store between every two disk calls of an operation, and of the recovery after it."""

import copy
import random
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from raftlock.storage import Prepared, Recovered, StorageError, Store
from raftlock_wire.entry import HardState
from raftlock_wire.ids import NodeId, Term
from tests.verification.disks.simulated import CrashPoint, Kept, SimDisk
from tests.verification.storage_tables.recording import CONFIG, INCARNATION, NODE, Run

SEEDS = 6
"""The number of random power-cut outcomes, in addition to keeping nothing, half or all."""


class Fate(NamedTuple):
    """How the process ends: a power cut or, if `kept` is None, a kill."""

    kept: Kept | None
    seed: int = 0

    def end(self, disk: SimDisk) -> None:
        """End the process on this disk."""
        disk.reseed(self.seed)
        if self.kept is None:
            disk.end_process()
        else:
            disk.crash(self.kept)


FATES = (
    Fate(None),
    Fate(Kept.NOTHING),
    Fate(Kept.HALF),
    Fate(Kept.ALL),
    *(Fate(Kept.SOME, seed) for seed in range(SEEDS)),
)
FATES_AT_START = (
    Fate(None),
    Fate(Kept.NOTHING),
    Fate(Kept.HALF),
    Fate(Kept.ALL),
    Fate(Kept.SOME, 1),
)


class Step(NamedTuple):
    """A Store operation to interrupt, and its setup."""

    prepare: Callable[[Run], object]
    act: Callable[[Run], object]


def _history(run: Run) -> None:
    run.format()
    run.set_cluster()
    run.vote(1, 1)
    for _ in range(6):
        run.append(300, 900)
        run.append(1_200)
        run.store.seal()


def _unsealed(run: Run) -> None:
    _history(run)
    run.append(10)


def _prepared(run: Run) -> None:
    _near_end_of_segment(run)
    run.store.prepare()


def _nothing(run: Run) -> None:
    del run


def _with_snapshot(run: Run) -> None:
    _history(run)
    run.save_snapshot(run.twin.last_index - 3, 400, 700)


def _near_end_of_segment(run: Run) -> None:
    """Append records until the next one of 700 bytes would need a new segment."""
    _history(run)
    while True:
        tried = copy.deepcopy(run)
        tried.append(700)
        if tried.store.log_bytes > run.store.log_bytes:
            return
        run.append(700)


def _full(run: Run, *, room: int) -> None:
    """Leave only `room` bytes free on the volume, too few for another segment."""
    _history(run)
    run.append(2_000)
    disk = _disk(run)
    disk.capacity = sum(disk.size(name) for name in disk.list()) + room
    assert run.store.prepare() is Prepared.NO_ROOM


def _received(run: Run, *, past_end: int, term: int | None = None) -> None:
    _with_snapshot(run)
    run.receive_snapshot(run.twin.last_index + past_end, 300, 2_000, term=term)


STEPS: dict[str, Step] = {
    "format": Step(_nothing, Run.format),
    "bootstrap": Step(Run.format, Run.set_cluster),
    "vote": Step(_history, lambda run: run.vote(2, 3)),
    "append": Step(_history, lambda run: run.append(100, 1_500)),
    "vote and append": Step(
        _history, lambda run: run.append(600, vote=HardState(Term(3), NodeId(2)))
    ),
    "append to a new segment": Step(_near_end_of_segment, lambda run: run.append(700)),
    "append to a prepared segment": Step(
        _prepared, lambda run: run.append(700)
    ),
    "append on a full volume": Step(
        partial(_full, room=1_000), lambda run: run.append(100, 1_500)
    ),
    "vote without a free block": Step(partial(_full, room=0), lambda run: run.vote(2, 3)),
    "truncation": Step(
        _history, lambda run: run.append(50, 60, first=run.twin.last_index - 4)
    ),
    "seal": Step(_unsealed, lambda run: run.store.seal()),
    "snapshot": Step(
        _history, lambda run: run.save_snapshot(run.twin.last_index - 2, 600, 0, 800)
    ),
    "increment": Step(
        _with_snapshot, lambda run: run.save_increment(run.twin.last_index - 1, 600, 800)
    ),
    "compaction": Step(_with_snapshot, Run.compact),
    "installation, log kept": Step(partial(_received, past_end=-1), Run.install),
    "installation, log too short": Step(partial(_received, past_end=5), Run.install),
    "installation, log disagrees": Step(partial(_received, past_end=-1, term=8), Run.install),
}  # fmt: skip


def start(disk: SimDisk) -> Recovered:
    """Open a directory as a node does at startup."""
    if not Store.is_formatted(disk):
        Store.format(disk, node_id=NODE, incarnation=INCARNATION)
    _, recovered = Store.open(disk, node_id=NODE, config=CONFIG)
    return recovered


def crash_cases(name: str) -> Iterator[tuple[str, Callable[[], str]]]:
    """Yield a description and a check for each crash point and fate.

    A check returns the problem, or "".
    """
    prepare, act = STEPS[name]
    before = Run(SimDisk(rng=random.Random(0)))
    prepare(before)
    after = copy.deepcopy(before)
    calls = _disk(after).calls
    act(after)
    for call in range(_disk(after).calls - calls + 1):
        for fate in FATES:
            yield f"{name}, call {call}, {fate}", partial(_problem, before, after, act, call, fate)


def _problem(before: Run, after: Run, act: Callable[[Run], object], call: int, fate: Fate) -> str:
    """Crash a step before disk call `call`, then each recovery after it.

    Return the problem, or "".
    """
    run = copy.deepcopy(before)
    disk = _disk(run)
    finished = _until_crash(disk, call, lambda: act(run))
    fate.end(disk)
    old, new = before.twin.recovered(), after.twin.recovered()
    # A vote is durable before the entries of the same write.
    allowed = (new,) if finished else (old, new, replace(old, hard_state=new.hard_state))
    try:
        return _start_problem(disk, allowed)
    except StorageError as error:
        return f"refused: {error}"


def _start_problem(crashed: SimDisk, allowed: tuple[Recovered, ...]) -> str:
    disk = crashed.clone()
    calls = disk.calls
    found = start(disk)
    if found not in allowed:
        return f"a different state was recovered: {found}"
    for call in range(disk.calls - calls + 1):
        for fate in FATES_AT_START:
            disk = crashed.clone()
            finished = _until_crash(disk, call, partial(start, disk))
            fate.end(disk)
            again = start(disk)
            # A completed recovery makes its state durable, so the next one must find the same.
            if again not in ((found,) if finished else allowed):
                return f"start interrupted at call {call}, {fate}: a different state was recovered: {again}"
    return ""


def _until_crash(disk: SimDisk, calls: int, action: Callable[[], object]) -> bool:
    """Run `action` with a crash after `calls` disk calls. Return whether it finished first."""
    disk.crash_after(calls)
    try:
        action()
    except CrashPoint:
        return False
    finally:
        disk.crash_after(None)
    return True


def _disk(run: Run) -> SimDisk:
    assert isinstance(run.disk, SimDisk)
    return run.disk
