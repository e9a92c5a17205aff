"""Many locks that are held throughout a run, and slowly exchanged: the nodes pack them, and save and send increments.

It owns the book of what its clients were told of them. Afterwards each node's own table must agree with it.
`python -m chaos.large_table --endpoints A,B,C --folder DIR --seconds S` does the exchanging, beside the workers.
"""

import argparse
import asyncio
import contextlib
import json
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any

from chaos.checks import Check
from raftlock.client import AsyncClient, RaftlockError
from raftlock.client.net.connection import Connection, fetch_status
from raftlock.transport.dialer import Dialer
from raftlock_wire.answers import LockPage
from raftlock_wire.codec import unpack
from raftlock_wire.limits import LIST_PAGE_MAX, TTL_MS_MAX
from raftlock_wire.messages import ListBy, Op
from raftlock_wire.reading import read_answer

NAME = "large table"
LOCKS = 40_000
"""Twice the table size from which snapshots are incremental."""
SNAPSHOT_LOG_SIZE = 128 << 10
"""A node saves every few seconds."""
PREFIX = "large:"
FILL_AT_ONCE = 200
EXCHANGE_AT_ONCE = 20
YOUNG = 500
"""A lock with this many newer ones is a few seconds old, and so is already in a snapshot."""
PAUSE_S = 0.1
CATCH_UP_S = 60.0


@dataclass(slots=True)
class Book:
    """What was acknowledged. No name is used twice."""

    held: dict[str, int] = field(default_factory=dict)
    """Tokens by name, the oldest first."""
    unsure: list[str] = field(default_factory=list)
    """Names whose acquire or release got no answer: they may be held or not."""
    problems: list[str] = field(default_factory=list)
    asked: int = 0
    released: int = 0

    @classmethod
    def load(cls, folder: Path) -> Book:
        """Return what was saved in a run's folder."""
        return cls(**json.loads((folder / "large-table.json").read_text()))

    def save(self, folder: Path) -> None:
        """Leave it for the next process."""
        (folder / "large-table.json").write_text(json.dumps(asdict(self)))

    async def acquire(self, client: AsyncClient) -> bool:
        """Take a new lock for a day. Return whether that was acknowledged."""
        self.asked += 1
        name = f"{PREFIX}{self.asked}"
        try:
            lock = await client.acquire(name, ttl=TTL_MS_MAX / 1_000, renew=False)
        except RaftlockError:
            self.unsure.append(name)
            return False
        if lock is None:
            self.problems.append(f"{name} was refused as held, although nobody had acquired it")
            return False
        self.held[name] = lock.token
        return True

    async def exchange(self, client: AsyncClient, *, young: bool) -> None:
        """Take a new lock, and release a young one for it, or the oldest."""
        if not await self.acquire(client):
            return
        name = next(islice(reversed(self.held), YOUNG, None) if young else iter(self.held))
        try:
            await client.release_token(name, self.held.pop(name))
            self.released += 1
        except RaftlockError:
            self.unsure.append(name)

    def differences(self, table: Mapping[str, int]) -> list[str]:
        """Return where a node's tokens by name contradict what was acknowledged."""
        names = {name for name, _ in table.items() ^ self.held.items()}.difference(self.unsure)
        return [
            f"{name} is {_state(table, name)}, and was acknowledged as {_state(self.held, name)}"
            for name in sorted(names)
        ]


def _state(tokens: Mapping[str, int], name: str) -> str:
    return f"held under {tokens[name]}" if name in tokens else "free"


async def fill(endpoints: Sequence[str], folder: Path) -> None:
    """Take the locks, before any fault."""
    book = Book()
    async with AsyncClient(endpoints) as client:
        for _ in range(LOCKS // FILL_AT_ONCE):
            await asyncio.gather(*(book.acquire(client) for _ in range(FILL_AT_ONCE)))
    book.save(folder)


async def exchange(endpoints: str, folder: Path, seconds: float) -> None:
    """Exchange up to 200 locks a second."""
    book, until = Book.load(folder), time.monotonic() + seconds
    async with AsyncClient(endpoints) as client:
        while time.monotonic() < until:
            await asyncio.gather(
                *(book.exchange(client, young=n % 2 == 0) for n in range(EXCHANGE_AT_ONCE))
            )
            await asyncio.sleep(PAUSE_S)
    book.save(folder)


async def own_table(endpoint: str) -> dict[str, int]:
    """Return one node's tokens by name. Not by AsyncClient: that would move to the leader."""
    frames: asyncio.Queue[bytes] = asyncio.Queue()
    with contextlib.closing(Connection(frames.put_nowait)) as connection:
        await Dialer().connect(lambda: connection, endpoint, None)
        await connection.hello
        tokens: dict[str, int] = {}
        cursor = ""
        while True:
            connection.send([(Op.LIST, 2, ListBy.PREFIX, PREFIX, cursor, LIST_PAGE_MAX, True)])
            answer = read_answer(Op.LIST, await _next_answer(frames))
            if not isinstance(answer, LockPage):
                # Its index of names is made when the first list asks for it.
                await asyncio.sleep(PAUSE_S)
                continue
            tokens |= {info.resource: info.token for info in answer.locks}
            if not (cursor := answer.cursor):
                return tokens


async def _next_answer(frames: asyncio.Queue[bytes]) -> Any:
    while True:
        for message in unpack(await frames.get())[1:]:
            if message[0]:
                return message


async def checks(endpoints: Sequence[str], folder: Path, logs: Iterable[Path]) -> list[Check]:
    """Hold every node's table against the book, once it has applied all that is committed."""
    book = Book.load(folder)
    problems, unseen = list(book.problems), []
    try:
        async with asyncio.timeout(CATCH_UP_S):
            index = max([(await fetch_status(one)).commit_index for one in endpoints])
            for endpoint in endpoints:
                while (await fetch_status(endpoint)).applied_index < index:  # noqa: ASYNC110 - another process
                    await asyncio.sleep(PAUSE_S)
                table = await own_table(endpoint)
                problems += [f"at {endpoint} {one}" for one in book.differences(table)]
    except (OSError, RaftlockError) as error:
        unseen.append(f"not every node caught up and listed its table: {error!r}")
    increments, installed = snapshots_in(logs)
    if not increments:
        unseen.append("no node saved an increment")
    of_locks = f"{len(book.held)} locks, {book.released} exchanged, {len(book.unsure)} unsure"
    of_snapshots = f"{increments} increments saved, {installed} snapshots installed"
    return [Check(NAME, of_locks, problems), Check(f"{NAME} was tried", of_snapshots, unseen)]


def snapshots_in(logs: Iterable[Path]) -> tuple[int, int]:
    """Return how many increments the nodes have saved by their logs, and how many of a leader's snapshots they installed."""
    lines = [line for log in logs for line in log.read_text(errors="replace").split("\n")[:-1]]
    saved = [json.loads(line) for line in lines if '"snapshot_saved"' in line]
    installed = sum('"snapshot_installed"' in line for line in lines)
    return sum(one["written"] < one["size"] for one in saved), installed


def main() -> None:
    """Read the command line and exchange."""
    parser = argparse.ArgumentParser(prog="python -m chaos.large_table", description=__doc__)
    parser.add_argument("--endpoints", required=True)
    parser.add_argument("--folder", required=True, type=Path)
    parser.add_argument("--seconds", required=True, type=float)
    options = parser.parse_args()
    asyncio.run(exchange(options.endpoints, options.folder, options.seconds))


if __name__ == "__main__":
    main()
