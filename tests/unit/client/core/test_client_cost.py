"""What the client costs its program and its node: frames, and work for the garbage collector."""

import asyncio
import gc
import weakref
from unittest.mock import patch

import pytest

from raftlock.client.core.acquire import Acquire
from raftlock.client.net.connection import Connection
from tests.unit.client.fake_node import FarNode, client_of
from tests.unit.replica.simulated import run

pytestmark = pytest.mark.usefixtures("loop_time")


def test_concurrent_requests_share_a_frame() -> None:
    """One write for the acquires of a turn of the loop, and one for their releases."""
    counts: list[int] = []
    send = Connection.send

    def counted(connection: Connection, messages: list[tuple[object, ...]]) -> None:
        counts.append(len(messages))
        send(connection, messages)

    async def main() -> None:
        async with client_of(FarNode(round_trip_s=0.01)) as client:
            await client.acquire("opens the session")
            with patch.object(Connection, "send", counted):
                locks = await asyncio.gather(*(client.acquire(f"r{n}") for n in range(50)))
                await asyncio.gather(*(lock.release() for lock in locks if lock))

    run(main)

    assert counts == [50, 50]


def test_a_lock_that_is_released_is_freed_without_the_collector() -> None:
    """Cycles would bring on full collections, in which a large program renews nothing."""

    async def main() -> tuple[int, int]:
        async with client_of(FarNode(round_trip_s=0.01)) as client:
            async with client.lock("without a cycle", ttl=10) as lock:
                freed = weakref.ref(lock)
            del lock
            await asyncio.sleep(60)
            acquires = [one.resource for one in gc.get_objects() if type(one) is Acquire]
            return freed() is None, acquires.count("without a cycle")

    gc.disable()
    try:
        found = run(main)
    finally:
        gc.enable()

    assert found == (True, 0)
