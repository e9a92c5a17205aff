"""One worker process: clients of every workload, which record what they were told.

`python -m chaos.worker --clients N --raw N --endpoints A,B,C --folder DIR --seed S --seconds T --name W [--shards N] [--http A,B,C] [--redis A,B,C]`
"""

import argparse
import asyncio
import contextlib
import random
from collections.abc import Iterator
from pathlib import Path

from chaos.history import Recorder
from chaos.raw import STRAY, RawWaiter
from chaos.wiring import in_shards
from chaos.workloads import (
    election,
    exclusive,
    http_callers,
    nested,
    readers,
    redis_locks,
    semaphore,
    transfers,
    watchers,
)
from chaos.workloads.base import Actor, Setting, Workload
from raftlock_wire.shards import shard_of

FAIR_RESOURCE = "queue:0"
RESOURCES = (
    FAIR_RESOURCE,
    election.NAME,
    readers.NAME,
    semaphore.NAME,
    *exclusive.NAMES,
    *nested.NAMES,
    nested.APART,
    *redis_locks.NAMES,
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
HTTP_CALLERS = 3
REDIS_CLIENTS = 2


def _raw_waiters(
    name: str, fair: int, endpoints: list[str], count: int
) -> Iterator[tuple[str, list[str], str]]:
    """Yield the process, endpoints and resource of each. In a set, a stray asks for a busy name of each shard elsewhere."""
    shards = in_shards(endpoints, count)
    for number in range(fair):
        yield f"{name}.raw{number}", shards[shard_of(FAIR_RESOURCE, count)], FAIR_RESOURCE
    for number, own in enumerate(shards):
        if others := [endpoint for endpoint in endpoints if endpoint not in own]:
            yield f"{name}.{STRAY}{number}", others, exclusive.name_on(number, count)


async def work(options: argparse.Namespace) -> None:
    """Run this process's clients until their time is up."""
    folder, name, endpoints = Path(options.folder), options.name, options.endpoints.split(",")
    with (
        contextlib.closing(Recorder(folder / f"history-{name}.jsonl")) as history,
        contextlib.closing(Recorder(folder / f"notes-{name}.jsonl")) as notes,
    ):
        setting = Setting(endpoints, folder, options.seed, history, notes, options.shards)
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
            RawWaiter(process, at, resource, history, random.Random(f"{options.seed}:{process}"))
            for process, at, resource in _raw_waiters(name, options.raw, endpoints, options.shards)
        ]
        of_http = setting._replace(endpoints=options.http.split(","))
        callers = [
            http_callers.HttpCaller(f"{name}.http{number}", of_http)
            for number in range(HTTP_CALLERS if options.http else 0)
        ]
        everyone: list[Actor | RawWaiter] = [*clients, *waiters, *callers]
        if options.redis:
            of_redis = setting._replace(endpoints=options.redis.split(","))
            everyone.append(redis_locks.NativeContender(f"{name}.native", setting))
            everyone += [
                redis_locks.RedisContender(f"{name}.redis{number}", of_redis)
                for number in range(REDIS_CLIENTS)
            ]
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
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--http", default="")
    parser.add_argument("--redis", default="")
    parser.add_argument("--seconds", type=float, required=True)
    asyncio.run(work(parser.parse_args()))


if __name__ == "__main__":
    main()
