"""A fake node for tests of the load generators: it grants every request and keeps no locks."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

from raftlock_wire.codec import pack, unpack
from raftlock_wire.limits import PROTOCOL_VERSION
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Message = tuple[Any, ...]
OK = int(Status.OK)


def framed(*messages: Message) -> bytes:
    payload = pack([1, *messages])
    return len(payload).to_bytes(4, "big") + payload


class GrantingNode:
    """Records each request, and answers OK. Subclasses override `answer`."""

    def __init__(self) -> None:
        self.requests: list[Message] = []

    def answer(self, request: Message) -> Message | None:
        op, request_id, *_ = request
        if op == Op.HELLO:
            return (request_id, OK, True, PROTOCOL_VERSION, "fake", 1, {}, {})
        if op == Op.OPEN_SESSION:
            return (request_id, OK, True, 1, request[3], 0)
        return (request_id, OK, True, 0, len(self.requests), 1)

    def sent(self, op: Op) -> list[Message]:
        return [request for request in self.requests if request[0] == op]

    @contextlib.asynccontextmanager
    async def serving(self) -> AsyncIterator[str]:
        async with await asyncio.start_server(self._serve, "127.0.0.1", 0) as server:
            yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(EOFError, ConnectionError):
            while True:
                size, answers = int.from_bytes(await reader.readexactly(4), "big"), []
                for request in unpack(await reader.readexactly(size)):
                    self.requests.append(request)
                    answers.append(self.answer(request))
                writer.write(framed(*filter(None, answers)))


class Hesitant(GrantingNode):
    """Answers NO_QUORUM to the first attempt of every request but the hello."""

    def answer(self, request: Message) -> Message | None:
        if request[0] != Op.HELLO and self.requests.count(request) == 1:
            return (request[1], int(Status.NO_QUORUM), False, "no leader")
        return super().answer(request)
