"""The pipelining client of ZooKeeper, on bytes. `tests/e2e/test_bench_peers.py` has it on real servers."""

import asyncio
import socket
import struct
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from bench.peers.base import PeerTally
from bench.peers.calls import Refused
from bench.peers.zookeeper_session import NO_NODE, OK, SESSION_S, NodeSlot, Request, Session
from tests.unit.server.simulated import run

CREATE, DELETE = 1, 2


def reply(error: int, body: bytes = b"") -> bytes:
    """Return a server's frame."""
    return struct.pack("!iiqi", 16 + len(body), 1, 1, error) + body


def opened() -> tuple[Session, list[bytes]]:
    """Return a session that a server has accepted, and its writes from then on."""
    session, writes = Session(), list[bytes]()
    transport = Mock(write=writes.append, is_closing=lambda: False)
    transport.abort = lambda: session.connection_lost(None)
    session.connection_made(transport)
    session.data_received(reply(16, bytes(21)))
    writes.clear()
    return session, writes


@given(st.lists(st.tuples(st.integers(-120, 0), st.binary()), min_size=1), st.integers(1, 100))
def test_each_request_gets_its_own_answer_however_the_bytes_come(
    answers: list[tuple[int, bytes]], step: int
) -> None:
    """And the requests of one turn are one write."""
    errors: list[list[int]] = [[] for _ in answers]

    async def main() -> list[bytes]:
        session, writes = opened()
        for own in errors:
            session.send(Request(CREATE, b""), own.append)
        await asyncio.sleep(0)
        said = b"".join(reply(*answer) for answer in answers)
        for at in range(0, len(said), step):
            session.data_received(said[at : at + step])
        return writes

    assert len(asyncio.run(main())) == 1
    assert errors == [[error] for error, _ in answers]


async def test_a_slot_counts_what_succeeded_and_ends_with_its_connection() -> None:
    """A refusal is an error by its name. After the loss nothing waits, and nothing spins."""
    (session, writes), tally = opened(), PeerTally()
    NodeSlot(session, "one", tally).next()
    for error in (OK, OK, NO_NODE):
        await asyncio.sleep(0)
        session.data_received(reply(error))
    kinds = [struct.unpack_from("!8xi", write)[0] for write in writes]

    session.connection_lost(None)
    with pytest.raises(Refused, match="ConnectionLoss"):
        await session.acquire("two")

    assert (kinds, tally.operations) == ([CREATE, DELETE, CREATE], 2)
    assert tally.errors == {"NoNodeError": 1, "ConnectionLoss": 1}


async def test_a_server_that_listens_and_says_nothing_gives_no_session(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Else a comparison would wait for its start for ever."""
    monkeypatch.setattr("bench.peers.zookeeper_session.SESSION_S", 0)
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(Refused):
        await Session.connect(f"127.0.0.1:{silent.getsockname()[1]}")


@given(st.lists(st.floats(0, SESSION_S * 0.99), max_size=5))
def test_a_session_is_lost_when_its_server_falls_silent(pauses_s: list[float]) -> None:
    """Not while answers come, however long a request waits behind others."""

    async def main() -> float:
        (session, _), loop = opened(), asyncio.get_running_loop()
        for _ in pauses_s:
            session.send(Request(CREATE, b""))
        last = asyncio.create_task(session.acquire("one"))
        for pause_s in pauses_s:
            await asyncio.sleep(pause_s)
            session.data_received(reply(OK))
        silent_since = loop.time()
        with pytest.raises(Refused, match="ConnectionLoss"):
            await asyncio.wait_for(last, 2 * SESSION_S)
        return loop.time() - silent_since

    assert run(main) >= SESSION_S
