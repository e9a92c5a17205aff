"""The process that runs all etcd clients. It fails unless every gateway serves at the end.

`python -m chaos.etcd.worker --endpoints A,B,C --folder DIR --seed S --seconds T`
"""

import argparse
import asyncio
import contextlib
from pathlib import Path

from chaos.etcd import checks
from chaos.etcd.client import FAILURES, connected
from chaos.etcd.workloads import RETRY_S, Holder, Watcher, Writer
from chaos.history import Recorder
from chaos.workloads.base import Setting

HOLDERS, WRITERS, WATCHERS = 6, 3, 2
AFTERWARDS_S = 30.0


async def _read_last(reader: Writer, endpoint: str) -> int:
    """Read all data through one gateway, and return the latest revision in it."""
    failure: Exception | None = None
    try:
        async with asyncio.timeout(AFTERWARDS_S):
            while True:
                try:
                    async with connected(endpoint) as client:
                        for key in checks.COUNTERS:
                            await reader.read(client, key)
                        data = await client.get_prefix(checks.DATA.encode())
                        return max((int(kv.mod_revision) for kv in data), default=0)
                except FAILURES as error:
                    failure = error
                    await asyncio.sleep(RETRY_S)
    except TimeoutError:
        raise TimeoutError(f"{endpoint} does not serve after the faults") from failure


async def work(setting: Setting, seconds: float) -> None:
    """Run the clients, and then let the watchers catch up."""
    holders = [Holder(f"etcd.holder{number}", setting) for number in range(HOLDERS)]
    writers = [Writer(f"etcd.writer{number}", setting) for number in range(WRITERS)]
    watchers = [Watcher(f"etcd.watcher{number}", setting) for number in range(WATCHERS)]
    async with asyncio.TaskGroup() as group:
        watching = [group.create_task(one.run(float("inf"))) for one in watchers]
        await asyncio.gather(*(one.run(seconds) for one in (*holders, *writers)))
        last = max([await _read_last(writers[0], endpoint) for endpoint in setting.endpoints])
        # A watcher that stays behind fails its check, which says what it missed.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(AFTERWARDS_S):
                while any(one.revision < last for one in watchers):  # noqa: ASYNC110
                    await asyncio.sleep(RETRY_S)
        for watcher, task in zip(watchers, watching, strict=True):
            watcher.stop_after(0)
            task.cancel()


def main() -> None:
    """Read the command line and work."""
    parser = argparse.ArgumentParser(prog="python -m chaos.etcd.worker", description=__doc__)
    for name in ("endpoints", "folder", "seed"):
        parser.add_argument(f"--{name}", required=True)
    parser.add_argument("--seconds", type=float, required=True)
    options = parser.parse_args()
    folder, endpoints = Path(options.folder), options.endpoints.split(",")
    with contextlib.closing(Recorder(folder / "notes-etcd.jsonl")) as notes:
        asyncio.run(work(Setting(endpoints, folder, options.seed, notes, notes), options.seconds))


if __name__ == "__main__":
    main()
