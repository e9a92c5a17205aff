"""Fuzz raftlock's decoders: `python -m tests.verification.fuzz`.

Inputs are mutations of valid ones, usually with their checksums repaired. An input with a new outcome
is kept for further mutation. A decoder must accept an input or raise a documented error, within memory
and step limits proportional to the input's size. What it accepts must survive a round trip.
Failing inputs are minimised, saved and printed.

The same seed, corpus and options give the same inputs. The exit code is 1 if any input failed.
"""

import argparse
import base64
import hashlib
import json
import random
import resource
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from types import FrameType
from typing import Any, NamedTuple

from tests.verification.arguments import positive_count
from tests.verification.fuzz.corpus import Corpus
from tests.verification.fuzz.files import FILE_TARGETS
from tests.verification.fuzz.judge import Judged, Target, failure_id, judge, minimised
from tests.verification.fuzz.keys import GATEWAY_TARGET
from tests.verification.fuzz.links import LINK_TARGET
from tests.verification.fuzz.mutator import Mutator
from tests.verification.fuzz.wire import WIRE_TARGETS
from tests.verification.sources import source_id

TARGETS: dict[str, Target] = {
    target.name: target for target in (*WIRE_TARGETS, GATEWAY_TARGET, LINK_TARGET, *FILE_TARGETS)
}
BATCH = 5_000
"""Inputs per batch. Batches are independent, so they can run in any process and order."""
POOL_MAX = 600
MEASURED_EVERY = 50
LARGE_SIZE, LARGE_MEASURED_EVERY = 2 << 10, 5
"""Large inputs are measured more often: they are rare, and they expose superlinear costs."""
WEIGHED_EVERY = 8
MEND_SHARE = 0.75
GOOD_SHARE = 0.4
FAILURES_MAX = 20
ADDRESS_SPACE_MAX = 3 << 30
CPU_S_MAX = 60
"""The CPU time limit per input. It only catches hangs; slowness is judged by counting steps."""


class Batch(NamedTuple):
    """A unit of work for one process."""

    target: str
    seed: int
    number: int
    inputs: int
    corpus: tuple[bytes, ...] = ()


class Failure(NamedTuple):
    """An input on which a decoder failed."""

    target: str
    problem: str
    detail: str
    data: bytes


class Ran(NamedTuple):
    """The result of a batch."""

    batch: Batch
    refused: int
    kinds: dict[str, bytes]
    """The first input with each kind of outcome."""
    failures: tuple[Failure, ...]
    steps_per_byte: float
    """The maximum over the measured inputs of at least 256 bytes."""
    memory_max: int


class _Timeout(Exception):
    """Aborts an input that exceeded CPU_S_MAX."""


def _on_timeout(_number: int, _frame: FrameType | None) -> None:
    raise _Timeout(f"still running after {CPU_S_MAX} s of CPU time")


def limit_process() -> None:
    """Limit a worker's memory and CPU time, so that a runaway decoder gets an exception."""
    resource.setrlimit(resource.RLIMIT_AS, (ADDRESS_SPACE_MAX, ADDRESS_SPACE_MAX))
    signal.signal(signal.SIGVTALRM, _on_timeout)


def run_batch(batch: Batch) -> Ran:
    """Run a batch."""
    target = TARGETS[batch.target]
    run = _Run(target, random.Random(f"{batch.seed} {batch.target} {batch.number}"), batch.corpus)
    for number in range(batch.inputs):
        run.one(number)
    return Ran(
        batch._replace(corpus=()),
        run.refused,
        run.kinds,
        tuple(run.failures.values()),
        round(run.steps_per_byte, 1),
        run.memory_max,
    )


class _Run:
    """The input pool and the outcomes of one batch."""

    def __init__(self, target: Target, rng: random.Random, corpus: Sequence[bytes]) -> None:
        self._target = target
        self._rng = rng
        self._mutator = Mutator(rng, tree=target.tree, tokens=target.tokens)
        self._good = target.seeds()
        self._pool = [*self._good, *corpus][: POOL_MAX // 2]
        self._given = len(self._pool)
        self.refused = 0
        self.kinds: dict[str, bytes] = {}
        self.failures: dict[tuple[str, str], Failure] = {}
        self.steps_per_byte = 0.0
        self.memory_max = 0

    def one(self, number: int) -> None:
        """Generate and judge one input. The first inputs are the unmodified seeds and corpus."""
        rng, pool = self._rng, self._pool
        if number < self._given:
            data = pool[number]
        else:
            # Mutate a valid seed or any input in the pool, favouring newer ones, whose outcomes are
            # rarer.
            bases = len(self._good) if rng.random() < GOOD_SHARE else len(pool)
            data = self._mutator.mutate(pool[int(bases * rng.random() ** 0.7)], pool)
            if self._target.mend is not None and rng.random() < MEND_SHARE:
                data = self._target.mend(data, rng)
        every = MEASURED_EVERY if len(data) < LARGE_SIZE else LARGE_MEASURED_EVERY
        self.judge(data, measured=number % every == 0, weighed=number % WEIGHED_EVERY == 0)

    def judge(self, data: bytes, *, measured: bool, weighed: bool) -> None:
        """Judge an input, and add it to the pool if its outcome is new."""
        judged = _judge(self._target, data, measured=measured, weighed=weighed)
        if judged.kind not in self.kinds:
            self.kinds[judged.kind] = data
            if len(self._pool) < POOL_MAX:
                self._pool.append(data)
            if not measured and not judged.problem:
                judged = _judge(self._target, data, measured=True)
        self.refused += judged.refused
        self.memory_max = max(self.memory_max, judged.memory)
        if len(data) >= 256:
            self.steps_per_byte = max(self.steps_per_byte, judged.steps / len(data))
        if judged.problem:
            self._failed(data, judged)

    def _failed(self, data: bytes, judged: Judged) -> None:
        key = failure_id(judged)
        if key in self.failures or len(self.failures) >= FAILURES_MAX:
            return
        data = minimised(self._target, data, judged)
        again = judge(self._target, data, measured=True)
        self.failures[key] = Failure(self._target.name, judged.problem, again.detail, data)


def _judge(target: Target, data: bytes, *, measured: bool, weighed: bool = False) -> Judged:
    if signal.getsignal(signal.SIGVTALRM) is not _on_timeout:
        # Not in a worker, so this is a test, which has its own timeout.
        return judge(target, data, measured=measured, weighed=weighed)
    signal.setitimer(signal.ITIMER_VIRTUAL, CPU_S_MAX)
    try:
        return judge(target, data, measured=measured, weighed=weighed)
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)


# Running batches


def batches(
    names: Sequence[str], *, inputs: int, seed: int, corpus: Corpus | None = None
) -> Iterator[Batch]:
    """Yield batches that total `inputs`, cycling through the targets."""
    size = min(BATCH, -(-inputs // len(names)))
    for number in range(-(-inputs // size)):
        name = names[number % len(names)]
        known = corpus.inputs(name) if corpus is not None else ()
        yield Batch(name, seed, number // len(names), min(size, inputs - number * size), known)


class Progress:
    """The finished batches, optionally persisted so that a run can resume."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._source = source_id(__name__)
        self._done: dict[tuple[Any, ...], dict[str, Any]] = {}
        if path is not None and path.exists():
            for line in path.read_text().splitlines(keepends=True):
                # An interrupted run may have left a partial line.
                if line.endswith("\n"):
                    self._note(json.loads(line))
            path.write_text("".join(json.dumps(line) + "\n" for line in self._done.values()))

    def _note(self, line: dict[str, Any]) -> None:
        key = (line["source"], line["target"], line["seed"], line["number"], line["inputs"])
        self._done[key] = line

    def has(self, batch: Batch) -> bool:
        """Return whether a batch has already run on this source code."""
        return (self._source, *batch[:4]) in self._done

    def add(self, ran: Ran) -> None:
        """Record the result of a batch."""
        line = {
            "source": self._source,
            **ran.batch._asdict(),
            "refused": ran.refused,
            "kinds": sorted(hashlib.sha256(kind.encode()).hexdigest()[:8] for kind in ran.kinds),
            "failures": [[f.problem, f.detail, f.data.hex()] for f in ran.failures],
            "steps_per_byte": ran.steps_per_byte,
            "memory_max": ran.memory_max,
        }
        del line["corpus"]
        self._note(line)
        if self._path is not None:
            with self._path.open("a") as file:
                file.write(json.dumps(line) + "\n")

    def summary(self) -> dict[str, Any]:
        """Return the totals for this source code, by target."""
        targets: dict[str, dict[str, Any]] = {}
        for line in self._done.values():
            if line["source"] != self._source:
                continue
            one = targets.setdefault(
                line["target"],
                {"inputs": 0, "refused": 0, "kinds": set(), "failures": 0, "steps_per_byte": 0.0, "memory_max": 0},
            )  # fmt: skip
            one["inputs"] += line["inputs"]
            one["refused"] += line["refused"]
            one["kinds"] |= set(line["kinds"])
            one["failures"] += len(line["failures"])
            for name in ("steps_per_byte", "memory_max"):
                one[name] = max(one[name], line[name])
        for one in targets.values():
            one["kinds"] = len(one["kinds"])
        inputs = sum(one["inputs"] for one in targets.values())
        failures = sum(one["failures"] for one in targets.values())
        ordered = {name: targets[name] for name in TARGETS if name in targets}
        return {"source": self._source, "inputs": inputs, "failures": failures, "targets": ordered}


def table(summary: dict[str, Any]) -> str:
    """Format the totals as a table."""
    lines = [
        f"{'decoder':<16}{'inputs':>11}{'accepted':>11}{'rejected':>11}{'kinds':>7}{'failures':>10}"
        f"{'steps/byte':>14}{'memory, KiB':>13}"
    ]
    for name, one in summary["targets"].items():
        lines.append(
            f"{name:<16}{one['inputs']:>11,}{one['inputs'] - one['refused']:>11,}{one['refused']:>11,}"
            f"{one['kinds']:>7}{one['failures']:>10}{one['steps_per_byte']:>14}{one['memory_max'] >> 10:>13,}"
        )
    return "\n".join(lines)


def _describe(failure: Failure, saved: Path, seed: int) -> str:
    text = base64.b64encode(failure.data[:300]).decode()
    return (
        f"{failure.target}: {failure.problem}: {failure.detail}\n  {len(failure.data)} bytes, seed {seed}, base64 {text}\n"
        f"  reproduce: python -m tests.verification.fuzz --target {failure.target} --input {saved}"
    )


def _save(failure: Failure, directory: Path) -> Path:
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / f"{failure.target}-{hashlib.sha256(failure.data).hexdigest()[:12]}.bin"
    path.write_bytes(failure.data)
    return path


def _print(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


def _one_input(names: Sequence[str], path: Path) -> int:
    data = path.read_bytes()
    worst = 0
    for name in names:
        judged = judge(TARGETS[name], data, measured=True)
        _print(f"{name}: {judged.problem or judged.kind}: {judged.detail or 'as documented'}")
        _print(f"  {len(data)} bytes, {judged.steps} steps, {judged.memory} bytes of memory")
        worst = max(worst, int(bool(judged.problem)))
    return worst


def _arguments(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.verification.fuzz",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--target", action="append", choices=list(TARGETS), metavar="NAME",
        help=f"fuzz this decoder; may be repeated (default: all of {', '.join(TARGETS)})",
    )  # fmt: skip
    parser.add_argument(
        "--inputs",
        type=positive_count,
        default=250_000,
        metavar="N",
        help="total number of inputs (default: 250,000)",
    )
    parser.add_argument("--seed", type=int, default=0, metavar="S", help="random seed (default: 0)")
    parser.add_argument(
        "--jobs",
        type=positive_count,
        default=1,
        metavar="N",
        help="number of parallel processes (default: 1)",
    )
    parser.add_argument(
        "--resume",
        type=Path,
        metavar="FILE",
        help="record progress in FILE, and skip batches already run on the same code",
    )
    parser.add_argument("--corpus", type=Path, metavar="DIR", help="start from the inputs in DIR")
    parser.add_argument(
        "--keep", action="store_true", help="add inputs with new outcomes to the corpus"
    )
    parser.add_argument(
        "--failures", type=Path, default=Path("fuzz-failures"), metavar="DIR",
        help="directory for failing inputs (default: fuzz-failures)",
    )  # fmt: skip
    parser.add_argument(
        "--summary", type=Path, metavar="FILE", help="write the totals to FILE, as JSON"
    )
    parser.add_argument("--input", type=Path, metavar="FILE", help="run only the input in FILE")
    options = parser.parse_args(argv)
    if options.keep and options.corpus is None:
        parser.error("--keep needs --corpus")
    if options.corpus is not None and not options.keep and not options.corpus.is_dir():
        parser.error(f"--corpus: {options.corpus} is not a directory")
    return options


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command. Return 1 if an input failed."""
    options = _arguments(argv)
    names = options.target or list(TARGETS)
    if options.input is not None:
        return _one_input(names, options.input)
    corpus = Corpus(options.corpus) if options.corpus is not None else None
    progress = Progress(options.resume)
    work = [
        batch
        for batch in batches(names, inputs=options.inputs, seed=options.seed, corpus=corpus)
        if not progress.has(batch)
    ]
    began = time.monotonic()
    shown: set[tuple[str, str, str]] = set()
    # Even a single job runs in a worker, because its resource limits must not apply to this
    # process.
    with ProcessPoolExecutor(options.jobs, initializer=limit_process) as pool:
        for ran in pool.map(run_batch, work):
            progress.add(ran)
            if corpus is not None and options.keep:
                corpus.add(ran.batch.target, ran.kinds)
            for failure in ran.failures:
                key = (failure.target, failure.problem, failure.detail.partition(":")[0])
                if key not in shown:
                    shown.add(key)
                    saved = _save(failure, options.failures)
                    _print(_describe(failure, saved, options.seed))
    if corpus is not None and options.keep:
        corpus.save()
    summary = progress.summary()
    if options.summary is not None:
        options.summary.write_text(json.dumps(summary, indent=1) + "\n")
    took_s = time.monotonic() - began
    ran_now = sum(batch.inputs for batch in work)
    _print(table(summary))
    _print(
        f"\n{summary['inputs']:,} inputs ({ran_now:,} now, {took_s:.0f} s), {summary['failures']} failed"
    )
    return 1 if summary["failures"] else 0
