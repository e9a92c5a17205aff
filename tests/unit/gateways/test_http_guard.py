"""Connections whose requests do not become whole in time are ended, and there are only so many."""

import asyncio
import errno
from typing import Any
from unittest.mock import Mock

from raftlock.gateways.http.guard import Guards
from raftlock.server.config.connection_limits import SMALLEST_DEFAULTS
from raftlock.server.runtime.rlimit import Descriptors
from raftlock.telemetry.metrics import HTTP_REASONS
from raftlock_wire.limits import HTTP_HEADER_TIMEOUT_S, HTTP_IDLE_TIMEOUT_S
from tests.unit.replica.simulated import run


class FakeTransport:
    """A socket that remembers when it was ended."""

    def __init__(self, protocol: asyncio.Protocol) -> None:
        self.protocol = protocol
        self.ended_s: float | None = None

    def is_closing(self) -> bool:
        return self.ended_s is not None

    def abort(self) -> None:
        loop = asyncio.get_running_loop()
        self.ended_s = loop.time()
        loop.call_soon(self.protocol.connection_lost, None)

    def get_protocol(self) -> None:
        """Return nothing: no proxy has stated an address."""

    def get_extra_info(self, name: str) -> Any:
        return ("127.0.0.1", 1) if name == "peername" else self

    def setsockopt(self, *option: int) -> None:
        """Take any option."""


def refusals() -> dict[str, int]:
    return dict.fromkeys(HTTP_REASONS, 0)


def guards_of(make_protocol: Any, counted: dict[str, int]) -> Guards:
    def refused(_address: str, reason: str, _why: str) -> None:
        counted[reason] += 1

    return Guards(make_protocol, refused, Descriptors(files=1 << 20, tls=False))


def connect(guards: Guards) -> Any:
    protocol = guards.incoming()
    transport = FakeTransport(protocol)
    protocol.connection_made(transport)  # type: ignore[arg-type]
    return transport


def test_slowly_sent_headers_time_out() -> None:
    """Bytes that keep coming do not prolong the time that a request's headers have."""

    async def main() -> None:
        loop = asyncio.get_running_loop()
        counted = refusals()
        guards = guards_of(Mock, counted)
        transport = connect(guards)
        began_s = loop.time()
        while transport.ended_s is None:
            transport.protocol.data_received(b"x")
            await asyncio.sleep(1)

        assert transport.ended_s == began_s + HTTP_HEADER_TIMEOUT_S
        assert (len(guards), counted) == (0, {**refusals(), "slow": 1})

    run(main)


def test_request_being_handled_does_not_time_out() -> None:
    """Once its headers are there a request may wait for hours; afterwards the connection may idle for a while."""

    async def main() -> None:
        loop = asyncio.get_running_loop()
        guards = guards_of(Mock, refusals())
        transport = connect(guards)
        transport.protocol.data_received(b"x")
        guards.request_begins(transport)
        await asyncio.sleep(3_600)
        alive = transport.ended_s is None
        guards.request_ends(transport)
        ended_s = loop.time()
        await asyncio.sleep(2 * HTTP_IDLE_TIMEOUT_S)

        assert (alive, transport.ended_s) == (True, ended_s + HTTP_IDLE_TIMEOUT_S)

    run(main)


def test_the_second_request_of_a_connection_is_timed_too() -> None:
    """A kept-alive connection that begins a request and does not finish its headers is ended."""

    async def main() -> None:
        loop = asyncio.get_running_loop()
        guards = guards_of(Mock, refusals())
        transport = connect(guards)
        transport.protocol.data_received(b"x")
        guards.request_begins(transport)
        guards.request_ends(transport)
        await asyncio.sleep(30)
        transport.protocol.data_received(b"x")
        began_s = loop.time()
        await asyncio.sleep(2 * HTTP_IDLE_TIMEOUT_S)

        assert transport.ended_s == began_s + HTTP_HEADER_TIMEOUT_S

    run(main)


def test_connection_count_is_bounded() -> None:
    """When all are busy a new connection is ended at once, and no protocol is made for it."""

    async def main() -> None:
        make, counted = Mock(), refusals()
        guards = guards_of(make, counted)
        for _ in range(SMALLEST_DEFAULTS.http):
            guards.request_is_complete(connect(guards))
        refused = connect(guards)
        await asyncio.sleep(0)

        assert refused.ended_s is not None
        assert make.call_count == SMALLEST_DEFAULTS.http
        assert len(guards) == SMALLEST_DEFAULTS.http
        assert counted == {**refusals(), "limit": 1}

    run(main)


def test_a_new_connection_takes_the_place_of_the_one_idle_for_longest() -> None:
    """Silent, with half a request, or kept alive; never one whose request is being answered."""

    async def main() -> None:
        guards = guards_of(Mock, refusals())
        waiting, kept_alive, silent, slow_body = (connect(guards) for _ in range(4))
        for transport in (waiting, kept_alive, slow_body):
            guards.request_begins(transport)
        for transport in (waiting, kept_alive):
            guards.request_is_complete(transport)
        guards.request_ends(kept_alive)
        while len(guards) < SMALLEST_DEFAULTS.http:
            connect(guards)

        for evicted in (silent, slow_body, kept_alive):
            assert not evicted.is_closing()
            assert (connect(guards).is_closing(), evicted.is_closing()) == (False, True)
        assert (waiting.is_closing(), len(guards)) == (False, SMALLEST_DEFAULTS.http)

    run(main)


def test_no_protocol_is_made_before_the_handshake_is_over() -> None:
    """aiohttp's is in a cycle until its connection is lost. Where TLS fails none is, and it would stay for ever."""
    make = Mock()
    guards_of(make, refusals()).incoming()

    make.assert_not_called()


def test_a_silent_host_is_counted() -> None:
    """A connection that the system gave up, for its host answers no probe, is told from one that was closed."""

    async def main() -> None:
        counted = refusals()
        guards = guards_of(Mock, counted)
        for lost in (None, TimeoutError(errno.ETIMEDOUT, "timed out"), ConnectionResetError()):
            connect(guards).protocol.connection_lost(lost)

        assert (len(guards), counted) == (0, {**refusals(), "silent": 1})

    run(main)
