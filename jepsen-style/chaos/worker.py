"""One worker process: clients of every workload, which record what they were told.

`python -m chaos.worker --clients N --raw N --endpoints A,B,C --folder DIR --seed S --seconds T --name W`
"""

import argparse
import asyncio
import contextlib
import random
from pathlib import Path

from chaos.history import Recorder
from chaos.raw import RawWaiter
from chaos.workloads import election, exclusive, nested, readers, semaphore, transfers, watchers
from chaos.workloads.base import Setting, Workload

FAIR_RESOURCE = "queue:0"
RESOURCES = (
    FAIR_RESOURCE,
    election.NAME,
    readers.NAME,
    semaphore.NAME,
    *exclusive.NAMES,
    *nested.NAMES,
    *transfers.NAMES,
)
"""Every name that a worker locks."""
CLIENTS: dict[type[Workload], int] = {
    readers.ReaderOrWriter: 3,
    semaphore.Permits: 3,
    transfers.Teller: 2,
    nested.Nested: 3,
    election.Candidate: 2,
    election.Observer: 1,
}
"""How many of each a worker runs, beside those of `--clients` and a watcher for each scope."""


async def work(options: argparse.Namespace) -> None:
    """Run this process's clients until their time is up."""
    folder, name, endpoints = Path(options.folder), options.name, options.endpoints.split(",")
    with (
        contextlib.closing(Recorder(folder / f"history-{name}.jsonl")) as history,
        contextlib.closing(Recorder(folder / f"notes-{name}.jsonl")) as notes,
    ):
        setting = Setting(endpoints, folder, options.seed, history, notes)
        counts: list[tuple[type[Workload], int]] = [(exclusive.Exclusive, options.clients)]
        clients = [
            kind(f"{name}.{kind.__name__.lower()}{number}", setting)
            for kind, count in [*counts, *CLIENTS.items()]
            for number in range(count)
        ]
        clients += [
            watchers.Watcher(f"{name}.watcher{number}", setting, scope)
            for number, scope in enumerate(watchers.SCOPES)
        ]
        waiters = [
            RawWaiter(
                f"{name}.raw{number}",
                endpoints,
                FAIR_RESOURCE,
                history,
                random.Random(f"{options.seed}:{name}:{number}"),
            )
            for number in range(options.raw)
        ]
        everyone: list[Workload | RawWaiter] = [*clients, *waiters]
        async with asyncio.TaskGroup() as group:
            for one in everyone:
                group.create_task(one.run(options.seconds))


def main() -> None:
    """Read the command line and work."""
    parser = argparse.ArgumentParser(prog="python -m chaos.worker", description=__doc__)
    for name in ("endpoints", "folder", "seed", "name"):
        parser.add_argument(f"--{name}", required=True)
    parser.add_argument("--clients", type=int, default=4)
    parser.add_argument("--raw", type=int, default=0)
    parser.add_argument("--seconds", type=float, required=True)
    asyncio.run(work(parser.parse_args()))


if __name__ == "__main__":
    main()
