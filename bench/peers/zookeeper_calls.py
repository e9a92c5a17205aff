"""kazoo's calls as coroutines, and ZooKeeper's side of `many_leases`: a lease is a node with a ttl."""

import asyncio
import importlib
import struct
from dataclasses import dataclass
from typing import Any, ClassVar

from bench.peers.calls import Refused

_LEASES = "/leases"
_CREATE_TTL, _SET_DATA, _MULTI, _ERROR = 21, 5, 14, -1
"""Of ZooKeeper's ZooDefs.OpCode."""
_PERSISTENT_WITH_TTL = 5
_ANY_VERSION = -1
_HEADER = struct.Struct("!i?i")
"""Before each part of a multi and of its answer: the type, whether it is the end, and an error."""


async def answer(result: Any) -> Any:
    """Return the value of one of kazoo's results, which comes in a thread of its own. Raise Refused for its exception."""
    loop = asyncio.get_running_loop()
    answered = asyncio.Event()

    def tell(_: Any) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(answered.set)

    result.rawlink(tell)
    await answered.wait()
    if result.exception is not None:
        raise Refused(type(result.exception).__name__)
    return result.value


async def started(client: Any) -> Any:
    """Return a client once it has a session. Raise Refused if it gets none."""
    try:
        await asyncio.to_thread(client.start)
    except client.handler.timeout_exception as error:
        raise Refused("no session") from error
    return client


async def disconnect(client: Any) -> None:
    """End a client's session and its threads."""
    await asyncio.to_thread(client.stop)
    client.close()


@dataclass(frozen=True, slots=True)
class _Multi:
    """A request for kazoo to send: operations of one kind, all or none. Its own transactions know no ttl."""

    type: ClassVar[int] = _MULTI
    kind: int
    bodies: list[bytes]

    def serialize(self) -> bytes:
        header = _HEADER.pack(self.kind, False, -1)
        return header + header.join(self.bodies) + _HEADER.pack(-1, True, -1)

    def deserialize(self, said: bytes, offset: int) -> list[int]:
        """Return the type of the first result alone: if one operation failed, all results are errors."""
        return [_HEADER.unpack_from(said, offset)[0]]


class ZooKeeperLeases:
    """A client whose locks are nodes with a ttl, which counts from a node's last change. A batch is one multi."""

    def __init__(self, client: Any) -> None:
        self._client = client
        self._requests = importlib.import_module("kazoo.protocol.serialization")
        self._open_to_all = importlib.import_module("kazoo.security").OPEN_ACL_UNSAFE

    @classmethod
    async def connect(cls, client: Any) -> ZooKeeperLeases:
        """Start a client, and see that the leases' parent is there."""
        await started(client)
        await answer(client.ensure_path_async(_LEASES))
        return cls(client)

    async def _succeeds(self, multi: _Multi) -> bool:
        result = self._client.handler.async_result()
        self._client._call(multi, result)
        return _ERROR not in await answer(result)

    async def take(self, numbers: range, ttl_s: float) -> None:
        """See Leases. The request is that of a create, and the ttl after it."""
        terms = b"bench", self._open_to_all, _PERSISTENT_WITH_TTL
        ttl = struct.pack("!q", round(ttl_s * 1_000))
        creates = (self._requests.Create(f"{_LEASES}/{n}", *terms) for n in numbers)
        if not await self._succeeds(_Multi(_CREATE_TTL, [c.serialize() + ttl for c in creates])):
            raise Refused("not created")

    async def renew(self, numbers: range) -> int:
        """See Leases. One that is gone fails its batch, whose halves are then tried."""
        sets = (self._requests.SetData(f"{_LEASES}/{n}", b"bench", _ANY_VERSION) for n in numbers)
        if await self._succeeds(_Multi(_SET_DATA, [one.serialize() for one in sets])):
            return len(numbers)
        half = len(numbers) // 2
        return await self.renew(numbers[:half]) + await self.renew(numbers[half:]) if half else 0

    async def count(self) -> int:
        """See Leases."""
        return int((await answer(self._client.exists_async(_LEASES))).numChildren)

    async def close(self) -> None:
        """See Leases."""
        await disconnect(self._client)
