"""The stub, replicated: three processes that sync what clients send, and answer OK when two of them have it.

`python -m bench.skeleton PORT [FOLLOWER_PORT …]` is one of them, with its log in the current folder: the leader if it is
given followers. There are no locks, terms, checksums, timers, audit or metrics, and followers decode nothing. It syncs on
its loop, which is faster than in a thread and which a real node must not. So a goal that it misses is hardly to be met
by any server of this shape on that machine.
"""

import asyncio
import os
import socket
import sys
import tempfile
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import BinaryIO

import uvloop

from bench.stub import Stub

HOST = "127.0.0.1"
LOG_SIZE = 64 << 20
READ_SIZE = 64 << 10
"""Python makes a buffer of this size for each read: from 128 KiB on that takes system calls."""
COUNT_SIZE = 8
"""A follower's answer is the number of bytes that it has synced."""
CONNECT_EVERY_S = 0.05


class Log:
    """A file that is written round and round. It is filled beforehand, like a node's segment: a sync has no metadata."""

    def __init__(self, file: BinaryIO, size: int) -> None:
        self._descriptor = file.fileno()
        self._size = size
        self.synced = 0
        """Bytes, since the start."""
        os.pwrite(self._descriptor, bytes(size), 0)
        os.fsync(self._descriptor)

    def append(self, data: bytes) -> None:
        """Return when the bytes are durable."""
        os.pwrite(self._descriptor, data, self.synced % self._size)
        os.fdatasync(self._descriptor)
        self.synced += len(data)


class Leader:
    """Sends and syncs what came in one turn of the loop, and holds its answers until a follower has synced it too."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self.followers: list[asyncio.WriteTransport] = []
        self._came: list[bytes] = []
        self._answers: list[Callable[[], None]] = []
        self._held: deque[tuple[int, list[Callable[[], None]]]] = deque()
        """Answers by where their batch ends in the log. The load's requests in flight bound them."""

    def take(self, data: bytes, answer: Callable[[], None]) -> None:
        """Add a client's bytes to the next batch."""
        if not self._came:
            asyncio.get_running_loop().call_soon(self._write)
        self._came.append(data)
        self._answers.append(answer)

    def _write(self) -> None:
        batch = b"".join(self._came)
        for follower in self.followers:
            follower.write(batch)
        self._log.append(batch)
        self._held.append((self._log.synced, self._answers))
        self._came, self._answers = [], []

    def synced(self, size: int) -> None:
        """Learn how many bytes a follower has synced: with this node it is a majority."""
        while self._held and self._held[0][0] <= size:
            for answer in self._held.popleft()[1]:
                answer()


class FromClient(Stub):
    """A client's connection."""

    def __init__(self, leader: Leader) -> None:
        super().__init__()
        self._leader = leader

    def data_received(self, data: bytes) -> None:
        """Answer as the stub does, when the bytes are durable."""
        self._leader.take(data, partial(super().data_received, data))


class ToFollower(asyncio.Protocol):
    """The leader's link with a follower."""

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._rest = b""

    def data_received(self, data: bytes) -> None:
        """Take the last whole count."""
        data = self._rest + data
        end = len(data) - len(data) % COUNT_SIZE
        self._rest = data[end:]
        if end:
            self._leader.synced(int.from_bytes(data[end - COUNT_SIZE : end]))


async def lead(log: Log, port: int, followers: Sequence[int]) -> None:
    """Wait for the followers, then serve until the process is ended."""
    loop, leader = asyncio.get_running_loop(), Leader(log)
    while len(leader.followers) < len(followers):
        try:
            to = followers[len(leader.followers)]
            link, _ = await loop.create_connection(partial(ToFollower, leader), HOST, to)
            leader.followers.append(link)
        except ConnectionRefusedError:
            await asyncio.sleep(CONNECT_EVERY_S)
    server = await loop.create_server(partial(FromClient, leader), HOST, port)
    await server.serve_forever()


def follow(log: Log, link: socket.socket) -> None:
    """Sync what the leader sends, and say so, until it is gone."""
    while data := link.recv(READ_SIZE):
        log.append(data)
        link.sendall(log.synced.to_bytes(COUNT_SIZE))


def main(port: int, *followers: int) -> None:
    """Run one node."""
    with tempfile.TemporaryFile(dir=".") as file:
        log = Log(file, LOG_SIZE)
        if followers:
            uvloop.run(lead(log, port, followers))
            return
        with socket.create_server((HOST, port)) as listener, listener.accept()[0] as link:
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            follow(log, link)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
