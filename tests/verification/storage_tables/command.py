"""Start the storage code on damaged data directories: `python -m tests.verification.storage_tables`.

Four tables cover a recorded run: each write torn at every byte and sector, each file truncated to every
length, every bit flipped, and a crash between every two disk calls. The outcomes are:

  right      exactly the acknowledged state was recovered
  refused    the node refused to start, and named the file and offset
  last lost  the last record was corrupted before it was sealed, which looks like a torn write
  wrong      anything else; the exit code is then 1
"""

import argparse
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from itertools import islice, product
from typing import NamedTuple

from raftlock.storage import Damaged, Recovered, StorageError, Store
from raftlock.storage.metadata import IDENTITY, MARK_OFFSET, VOTES
from raftlock.testing.fixture.disk import MemoryDisk, overwritten
from tests.verification.disks.simulated import SECTOR_SIZE
from tests.verification.storage_tables.crashes import STEPS, crash_cases
from tests.verification.storage_tables.recording import CONFIG, NODE, Torn, record

CRASHED, SHORTENED, FLIPPED, INTERRUPTED = (
    "A write torn by a crash",
    "A file truncated to each length",
    "Each bit flipped",
    "A crash between every two calls, and again during recovery",
)
RIGHT, REFUSED, LAST_LOST, WRONG = OUTCOMES = ("right", "refused", "last lost", "wrong")
LOG, LAST_SEGMENT, SNAPSHOT = "log, sealed", "last record, not sealed", "snapshot"
BOTH_VOTES = " and ".join(VOTES)
"""Identical damage in both vote files, so that neither can substitute for the other."""
FILE_ROWS = (LOG, LAST_SEGMENT, SNAPSHOT, *VOTES, BOTH_VOTES, IDENTITY)
EXAMPLES_MAX = 5
SECTORS_MAX = 10


class Verdict(NamedTuple):
    """The outcome of one case."""

    outcome: str
    detail: str = ""


type Case = tuple[str, Callable[[], Verdict]]


class Task(NamedTuple):
    """A share of one table row: the cases `first`, `first + step`, and so on."""

    table: str
    row: str
    first: int = 0
    step: int = 1


class Counted(NamedTuple):
    """The outcome counts of a task."""

    task: Task
    counts: dict[str, int]
    examples: list[str]


# Judging


def judge(
    files: dict[str, bytes],
    right: Sequence[Recovered],
    *,
    refusal_names: str | None = None,
    last_lost: Recovered | None = None,
) -> Verdict:
    """Open a directory, and classify the result.

    `refusal_names` is the file that a refusal must name, or None if refusing is wrong. `last_lost`
    is the state without the last record, for damage that is indistinguishable from a torn write.
    """
    try:
        _, recovered = Store.open(MemoryDisk(files), node_id=NODE, config=CONFIG)
    except StorageError as error:
        if refusal_names is None:
            return Verdict(WRONG, f"refused: {error}")
        if isinstance(error, Damaged) and error.file == refusal_names and error.offset >= 0:
            return Verdict(REFUSED)
        return Verdict(WRONG, f"the refusal does not name {refusal_names}: {error}")
    if recovered in right:
        return Verdict(RIGHT)
    if recovered == last_lost:
        return Verdict(LAST_LOST)
    return Verdict(WRONG, "a different state was recovered without an error")


# Generating cases


def cases(table: str, row: str) -> Iterator[Case]:
    """Yield the cases of one row, each as a description and a function that judges it."""
    if table == CRASHED:
        for torn in record().torn:
            if torn.what == row:
                yield from _torn(torn)
    elif table == INTERRUPTED:
        for what, problem in crash_cases(row):
            yield what, partial(_interrupted, problem)
    else:
        for spot in _spots(row):
            yield from _shortened(spot) if table == SHORTENED else _flipped(spot)


def _interrupted(problem: Callable[[], str]) -> Verdict:
    found = problem()
    return Verdict(WRONG, found) if found else Verdict(RIGHT)


def _torn(torn: Torn) -> Iterator[Case]:
    for size in range(len(torn.data) + 1):
        yield f"{torn.what}, {size} bytes kept", partial(_judge_torn, torn, ((0, size),))
    parts = sector_parts(torn.offset, len(torn.data))
    for kept in product((False, True), repeat=len(parts)):
        ranges = tuple(part for part, keep in zip(parts, kept, strict=True) if keep)
        yield f"{torn.what}, bytes {ranges} kept", partial(_judge_torn, torn, ranges)


def _judge_torn(torn: Torn, kept: tuple[tuple[int, int], ...]) -> Verdict:
    file = torn.files[torn.name]
    for begin, end in kept:
        file = overwritten(file, torn.offset + begin, torn.data[begin:end])
    # The write was not acknowledged, so the earlier state is right, and so is the later one if all
    # of it was kept.
    whole = sum(end - begin for begin, end in kept) == len(torn.data)
    right = (torn.before, torn.after) if whole else (torn.before,)
    if torn.name == VOTES[1] or (torn.name in VOTES and torn.offset == MARK_OFFSET):
        # The first vote file, or the record that the mark refers to, was already written.
        right = (torn.after,)
    return judge(torn.files | {torn.name: file}, right)


def sector_parts(offset: int, size: int) -> list[tuple[int, int]]:
    """Split a write into parts that are kept or lost whole: sectors, or groups of them for a long write."""
    part_size = SECTOR_SIZE * -(-size // (SECTOR_SIZE * SECTORS_MAX))
    parts = []
    begin = 0
    while begin < size:
        end = min(size, ((offset + begin) // part_size + 1) * part_size - offset)
        parts.append((begin, end))
        begin = end
    return parts


class Spot(NamedTuple):
    """A file to damage, and the acceptable results."""

    name: str
    files: dict[str, bytes]
    right: Recovered
    last_lost: Recovered | None = None
    """The state without the last record, if that record is not sealed."""
    unsealed_from: int = 0
    also: tuple[str, ...] = ()
    """Other files that get the same damage."""

    def judge(self, content: bytes, *, offset: int) -> Verdict:
        """Replace the file with `content`, which first differs at `offset`, and judge the recovery."""
        # One vote file is enough, so damage to only one must not prevent startup.
        names = (self.name, *self.also)
        refusal_names = None if self.name in VOTES and not self.also else " and ".join(names)
        last_lost = self.last_lost if offset >= self.unsealed_from else None
        return judge(
            self.files | dict.fromkeys(names, content),
            (self.right,),
            refusal_names=refusal_names,
            last_lost=last_lost,
        )


def _spots(row: str) -> Iterator[Spot]:
    recording = record()
    if row == LAST_SEGMENT:
        files = recording.unsealed.files
        name = max(name for name in files if name.startswith("wal-"))
        sealed = recording.sealed.holds
        yield Spot(name, files, recording.unsealed.holds, sealed, recording.unsealed_from)
        return
    files = recording.sealed.files
    if row == BOTH_VOTES:
        yield Spot(VOTES[0], files, recording.sealed.holds, also=VOTES[1:])
        return
    prefix = {LOG: "wal-", SNAPSHOT: "snapshot-"}.get(row, row)
    for name in sorted(files):
        if name.startswith(prefix):
            yield Spot(name, files, recording.sealed.holds)


def _shortened(spot: Spot) -> Iterator[Case]:
    # Segments are preallocated, so truncation is always detectable and must never lose a record
    # silently.
    strict = spot._replace(last_lost=None)
    content = spot.files[spot.name]
    for size in range(len(content)):
        yield f"{spot.name} cut to {size} bytes", partial(_judge_shortened, strict, size)


def _judge_shortened(spot: Spot, size: int) -> Verdict:
    return spot.judge(spot.files[spot.name][:size], offset=size)


def _flipped(spot: Spot) -> Iterator[Case]:
    for offset in range(len(spot.files[spot.name])):
        for bit in range(8):
            yield (
                f"{spot.name}, bit {bit} of byte {offset}",
                partial(_judge_flip, spot, offset, bit),
            )


def _judge_flip(spot: Spot, offset: int, bit: int) -> Verdict:
    content = spot.files[spot.name]
    flipped = bytes((content[offset] ^ 1 << bit,))
    return spot.judge(overwritten(content, offset, flipped), offset=offset)


# Running


def run_task(task: Task) -> Counted:
    """Judge the cases of a task."""
    counts = dict.fromkeys(OUTCOMES, 0)
    examples: list[str] = []
    for what, verdict_of in islice(cases(task.table, task.row), task.first, None, task.step):
        try:
            outcome, detail = verdict_of()
        except Exception as error:
            error.add_note(f"in the table {task.table!r}: {what}")
            raise
        counts[outcome] += 1
        if outcome == WRONG and len(examples) < EXAMPLES_MAX:
            examples.append(f"{what}: {detail}")
    return Counted(task, counts, examples)


def rows() -> list[tuple[str, str]]:
    """Return (table, row) of all tables, in order."""
    writes = dict.fromkeys(torn.what for torn in record().torn)
    return [
        *((CRASHED, what) for what in writes),
        *((SHORTENED, row) for row in FILE_ROWS),
        *((FLIPPED, row) for row in FILE_ROWS),
        *((INTERRUPTED, row) for row in STEPS),
    ]


def run_all(*, share: int, jobs: int) -> list[Counted]:
    """Run every `share`-th case of all rows, and return the counts by row."""
    tasks = [
        Task(table, row, first * share, jobs * share)
        for table, row in rows()
        for first in range(jobs)
    ]
    if jobs == 1:
        done = list(map(run_task, tasks))
    else:
        with ProcessPoolExecutor(jobs) as pool:
            done = list(pool.map(run_task, tasks))
    return [_sum(done[i : i + jobs]) for i in range(0, len(done), jobs)]


def _sum(parts: Sequence[Counted]) -> Counted:
    counts = {outcome: sum(part.counts[outcome] for part in parts) for outcome in OUTCOMES}
    examples = [example for part in parts for example in part.examples][:EXAMPLES_MAX]
    return Counted(parts[0].task, counts, examples)


def tables_text(results: Sequence[Counted]) -> str:
    """Format the results as tables."""
    lines: list[str] = []
    table = ""
    for result in results:
        if result.task.table != table:
            table = result.task.table
            lines += ["", f"{table:<60}{'cases':>9}" + "".join(f"{o:>11}" for o in OUTCOMES)]
        counts = [result.counts[outcome] for outcome in OUTCOMES]
        lines.append(
            f"  {result.task.row:<58}{sum(counts):>9}" + "".join(f"{c:>11}" for c in counts)
        )
        lines += [f"    wrong: {example}" for example in result.examples]
    return "\n".join(lines[1:])


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command. Return 1 if a case is wrong."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.verification.storage_tables",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--share", type=int, default=1, metavar="N", help="run only every Nth case (default: 1)"
    )
    parser.add_argument(
        "--jobs", type=int, default=1, metavar="N", help="number of parallel processes (default: 1)"
    )
    options = parser.parse_args(arguments)
    if options.share < 1 or options.jobs < 1:
        parser.error("--share and --jobs must be at least 1")
    began = time.monotonic()
    results = run_all(share=options.share, jobs=options.jobs)
    wrong = sum(result.counts[WRONG] for result in results)
    total = sum(sum(result.counts.values()) for result in results)
    took_s = time.monotonic() - began
    print(tables_text(results))
    print(f"\n{total} cases, {wrong} wrong, {took_s:.0f} s")
    return 1 if wrong else 0
