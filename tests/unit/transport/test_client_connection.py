"""Frames that clients begin: how long they may take, in simulated time."""

import asyncio
import gc
import struct
import weakref
from unittest.mock import MagicMock, Mock

import pytest

from raftlock.server.net.client_listener import ClientListener
from raftlock.transport.client_connection import ClientConnection
from raftlock.transport.connections import Closer, Connection
from raftlock.transport.frames import frame
from raftlock_wire import limits
from raftlock_wire.codec import unpack
from raftlock_wire.messages import Event
from tests.unit.replica.simulated import run

MEGABYTE = struct.pack(">I", limits.FRAME_SIZE_MAX) + bytes(limits.FRAME_SIZE_MAX)
SMALL = struct.pack(">I", 5) + b"count"


def connected() -> tuple[ClientConnection, Mock]:
    """Return a client's connection behind its hello, and its handler."""
    handler = Mock()
    connection = ClientConnection(handler, closer=Closer())
    connection.frame_size_max = limits.FRAME_SIZE_MAX
    transport = MagicMock()
    transport.is_closing.return_value = False
    transport.get_extra_info.side_effect = lambda name: None if name == "peercert" else MagicMock()
    connection.connection_made(transport)
    return connection, handler


def feed(connection: Connection, data: bytes) -> None:
    """Let bytes arrive, in reads as the loop makes them."""
    while data:
        view = connection.get_buffer(-1)
        part, data = data[: len(view)], data[len(view) :]
        view[: len(part)] = part
        connection.buffer_updated(len(part))


def test_a_frame_that_is_never_finished_ends_its_connection() -> None:
    """All but a byte of a megabyte, and then nothing: it is kept for a minute and not for good."""

    async def main() -> list[bool]:
        connection, handler = connected()
        feed(connection, MEGABYTE[:-1])
        told = []
        for pause_s in (59, 12):
            await asyncio.sleep(pause_s)
            told.append(handler.unfinished.called)
        return told

    assert run(main) == [False, True]


def test_a_megabyte_over_a_slow_line_is_taken() -> None:
    """140 kbit/s are enough, and each frame has its own time."""

    async def main() -> tuple[int, bool]:
        connection, handler = connected()
        for data in (MEGABYTE, MEGABYTE):
            for start in range(0, len(data), 17_500):
                feed(connection, data[start : start + 17_500])
                await asyncio.sleep(1)
        return handler.received.call_count, handler.unfinished.called

    assert run(main) == (2, False)


def test_continuous_partial_frames_do_not_time_out() -> None:
    """Each read ends in the middle of another frame, for an hour: none of them is late."""

    async def main() -> tuple[int, bool]:
        connection, handler = connected()
        feed(connection, SMALL[:6])
        for _ in range(720):
            await asyncio.sleep(5)
            feed(connection, SMALL[6:] + SMALL[:6])
        return handler.received.call_count, handler.unfinished.called

    assert run(main) == (720, False)


def test_frame_does_not_time_out_while_reading_is_paused() -> None:
    """A client with too many requests without an answer is not read from: its frame waits for the node."""

    async def main() -> tuple[bool, bool]:
        connection, handler = connected()
        feed(connection, SMALL[:6])
        connection.want_input(False)
        await asyncio.sleep(600)
        connection.want_input(True)
        await asyncio.sleep(45)
        in_time = not handler.unfinished.called
        await asyncio.sleep(30)
        return in_time, handler.unfinished.called

    assert run(main) == (True, True)


def test_node_stall_times_out_no_frame() -> None:
    """The node stood still for an hour. What came meanwhile lies unread, and there is time to read it."""

    async def main() -> bool:
        connection, handler = connected()
        feed(connection, SMALL[:6])
        loop = asyncio.get_running_loop()
        loop.now_s += 3_600  # type: ignore[attr-defined]
        await asyncio.sleep(1)
        feed(connection, SMALL[6:])
        await asyncio.sleep(600)
        return bool(handler.unfinished.called)

    assert run(main) is False


def test_a_client_that_goes_takes_its_unfinished_frame_with_it() -> None:
    """Nothing keeps the connection, or who connects again and again would have the memory all the same."""

    async def main() -> bool:
        connection, _ = connected()
        feed(connection, MEGABYTE[:-1])
        await asyncio.sleep(0)
        connection.connection_lost(None)
        gone = weakref.ref(connection)
        del connection, _
        gc.collect()
        return gone() is None

    assert run(main)


def test_a_thousand_small_frames_are_handed_on_a_few_at_a_time() -> None:
    """One read may hold them all. The others have their turns in between, and a client that does not read waits."""

    async def main() -> list[int]:
        connection, handler = connected()
        numbers = [struct.pack(">II", 4, number) for number in range(1_000)]
        feed(connection, b"".join(numbers))
        seen = [handler.received.call_count]
        for holds, goes_on in (
            (lambda: connection.want_input(False), lambda: connection.want_input(True)),
            (connection.pause_writing, connection.resume_writing),
        ):
            holds()
            await asyncio.sleep(1)
            seen.append(handler.received.call_count)
            goes_on()
            await asyncio.sleep(0)
            seen.append(handler.received.call_count)
        await asyncio.sleep(1)
        taken = [call.args[1] for call in handler.received.call_args_list]
        assert taken == [number[4:] for number in numbers]
        return seen

    once = limits.CLIENT_FRAMES_AT_ONCE
    assert run(main) == [once, once, 2 * once, 2 * once, 3 * once]


def test_slow_sender_gets_a_timeout_reason() -> None:
    """It is counted by its reason, and the client hears why before the connection is closed."""
    node, connection = Mock(), Mock()

    ClientListener(node).unfinished(connection)

    _, (_, event, code, why) = unpack(connection.send.call_args.args[0])
    reason = node.complain.call_args.args[1]
    assert (event, code, reason) == (Event.GOODBYE, "frame_too_slow", "frame_too_slow")
    assert why == "a frame that began is not whole after 60000 ms"
    assert connection.close.called


@pytest.mark.parametrize(
    ("reads", "payloads"),
    [
        ([frame(b"abc"), frame(b"")], [b"abc", b""]),
        ([frame(frame(b"abc"))[:4], frame(b"abc")], [frame(b"abc")]),
        ([frame(b"too long"), frame(b"abc")], []),
    ],
    ids=["whole", "the rest of another", "over the limit, and after that"],
)
def test_single_frame_fast_path_matches_the_parser(
    reads: list[bytes], payloads: list[bytes]
) -> None:
    """Such reads have a short way past the parser."""

    async def main() -> list[bytes]:
        connection, handler = connected()
        connection.frame_size_max = 7
        for data in reads:
            feed(connection, data)
        return [call.args[1] for call in handler.received.call_args_list]

    assert run(main) == payloads
