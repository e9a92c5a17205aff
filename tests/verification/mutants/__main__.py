"""Plant bugs in the production code and check that each is caught: `python -m tests.verification.mutants`.

Each line shows a bug, what caught it (a simulator check with its profile and seed, or a test aimed at
that bug) and how long that took. The same seeds and tests must then pass on the unchanged code.

Exit codes: 0 every bug was caught and the unchanged code passed;
1 otherwise, including when a bug no longer applies to the code or none was planted.
"""

import argparse
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from functools import partial

from tests.verification.mutants.bugs import BUGS, share
from tests.verification.mutants.hunt import Hunted, hunt, plays_sound, sound
from tests.verification.sim.command import seeds_of


def _arguments(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.verification.mutants",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--only", metavar="NAME", help="plant only bugs whose name contains NAME")
    parser.add_argument("--list", action="store_true", help="list the bugs and what each breaks")
    parser.add_argument(
        "--seeds",
        type=seeds_of,
        default="0-99",
        help="a seed, or a range FIRST-LAST, to try until the bug is caught (default: 0-99)",
    )
    parser.add_argument(
        "--jobs", type=int, default=1, help="number of parallel processes (default: 1)"
    )
    parser.add_argument(
        "--share", type=int, metavar="N", help="plant at most N bugs, spread evenly over the list"
    )
    parser.add_argument(
        "--part",
        type=int,
        default=0,
        metavar="K",
        help="with --share, which subset to plant; consecutive values cover all bugs (default: 0)",
    )
    return parser.parse_args(argv)


def _names(options: argparse.Namespace) -> list[str]:
    names = share(options.share, options.part) if options.share else list(BUGS)
    return [name for name in names if not options.only or options.only in name]


def _each[Item, Result](
    do: Callable[[Item], Result], items: Sequence[Item], jobs: int
) -> Iterator[tuple[Item, Result]]:
    """Yield each item with its result, in completion order."""
    if jobs <= 1:
        for item in items:
            yield item, do(item)
        return
    with ProcessPoolExecutor(max_workers=jobs) as pool:
        futures = {pool.submit(do, item): item for item in items}
        for future in as_completed(futures):
            yield futures[future], future.result()


def _line(hunted: Hunted) -> str:
    by = hunted.by or ("DOES NOT APPLY" if hunted.error else "NOT CAUGHT")
    took = f"{len(hunted.runs):>3} runs {hunted.took_s:>6.1f} s"
    return f"{hunted.name:<58} {by:<30} {hunted.at:<16} {took}  {(hunted.error or hunted.text)[:120]}".rstrip()


def _check_unchanged(hunted: Sequence[Hunted], names: Sequence[str], jobs: int) -> int:
    """Repeat the runs and directed tests on the unchanged code. Return the number of failures."""
    runs = sorted({run for one in hunted if one.by for run in one.runs})
    failed = 0
    for (profile, seed), failure in _each(sound, runs, jobs):
        if failure:
            failed += 1
            print(f"the unchanged code fails too: {profile} {seed}: {failure}", flush=True)
    tests = sorted({BUGS[name].directed for name in names} - {""})
    for test, failure in _each(plays_sound, tests, jobs):
        if failure:
            failed += 1
            print(f"the unchanged code fails too: {test}: {failure}", flush=True)
    print(f"unchanged code: {len(runs)} runs, {len(tests)} directed tests, {failed} failures")
    return failed


def main(argv: Sequence[str] | None = None) -> int:
    """Plant the selected bugs, print the results and return the exit code."""
    options = _arguments(argv)
    names = _names(options)
    if not names:
        print(f"no bug has {options.only!r} in its name: --list shows them", file=sys.stderr)
        return 1
    if options.list:
        for name in names:
            print(f"{name:<58} {BUGS[name].breaks}")
        return 0
    began = time.perf_counter()
    hunted: list[Hunted] = []
    if options.share:
        part = f"--share {options.share} --part {options.part}"
        print(f"{part}: {len(names)} of {len(BUGS)} bugs", flush=True)
    search = partial(hunt, seeds=options.seeds)
    for _, one in _each(search, names, options.jobs):
        hunted.append(one)
        print(_line(one), flush=True)
    missed = [one.name for one in hunted if not one.by]
    failed = _check_unchanged(hunted, names, options.jobs)
    took_s = time.perf_counter() - began
    print(
        f"{len(hunted)} bugs, {len(hunted) - len(missed)} caught, {len(missed)} missed, {took_s:.0f} s"
    )
    return 1 if missed or failed or not hunted else 0


if __name__ == "__main__":
    sys.exit(main())
