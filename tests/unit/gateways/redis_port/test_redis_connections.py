"""The Redis port on real sockets: its wire format and its limits."""

import asyncio
import contextlib
import functools

import pytest
import uvloop

from raftlock.gateways.redis import server as port
from raftlock.gateways.redis.resp import Parser
from raftlock.telemetry.samples import series_of
from tests.unit.gateways import rig
from tests.unit.gateways.rig import Gateway, ScriptedNode, until

LOCK = b"SET r v NX PX 10000\r\n"


class Served:
    def __init__(self):
        self.node = ScriptedNode(acquire=[None])
        self.gateway = Gateway(self.node)
        self.server = port.RedisServer(self.gateway.backend(), 64)
        self.writers = []

    async def send(self, data):
        reader, writer = await asyncio.open_connection(*self.address)
        self.writers.append(writer)
        writer.write(data)
        return reader, writer

    @property
    def refusals(self):
        return [warning["reason"] for warning in self.gateway.warnings]


def on_socket(test):
    @functools.wraps(test)
    def wrapper(self, **arguments):
        async def main():
            self.port = served = Served()
            listener = await asyncio.get_running_loop().create_server(
                served.server.incoming, "127.0.0.1", 0
            )
            served.address = listener.sockets[0].getsockname()
            async with asyncio.timeout(60):
                await test(self, **arguments)
                for writer in served.writers:
                    writer.transport.abort()
                listener.close()
                await served.server.stop()
                await until(lambda: served.server.memory.size == 0)

        uvloop.run(main())

    return wrapper


def test_a_command_may_arrive_in_any_pieces():
    parser, found = Parser(), []

    for byte in b"*2\r\n$4\r\nECHO\r\n$4\r\n\r\n*\xff\r\n*0\r\n  PING \n":
        parser.unparsed.append(byte)
        if (command := parser.next()) is not None:
            found.append(command)

    assert (found, parser.size) == ([[b"ECHO", b"\r\n*\xff"], [], [b"PING"]], 0)


class TestConnections:
    @on_socket
    async def test_a_pipeline_is_answered_in_order_in_both_versions(self):
        pings = 2_000
        commands = b"PING\r\n" * pings + b"GET r\r\nHELLO 3\r\nGET r\r\nNOPE\r\nQUIT\r\n" + LOCK
        reader, _ = await self.port.send(commands)

        replies = await reader.read()

        assert replies.startswith(b"+PONG\r\n" * pings + b"$-1\r\n%7\r\n")
        assert replies.endswith(b"*0\r\n_\r\n-ERR unknown command 'NOPE'\r\n+OK\r\n")
        samples = self.port.server.samples()
        assert samples["raftlock_redis_commands_total"]["other", "err"] == 1
        assert series_of(samples)

    @on_socket
    async def test_a_scripts_error_stays_on_one_line(self):
        script = rb"return {err='X\r\n+OK'}"
        reader, _ = await self.port.send(
            b"*3\r\n$4\r\nEVAL\r\n$%d\r\n%b\r\n$1\r\n0\r\nQUIT\r\n" % (len(script), script)
        )

        assert (await reader.read()).count(b"\n") == 2

    @pytest.mark.parametrize(
        "data",
        [
            b"POST / HTTP/1.1\r\nHost: localhost\r\n\r\n",
            b"POST /" + b"a" * 20_000 + b" HTTP/1.1\r\n\r\n",
            b"*2000000000\r\n",
            b"*1\r\n*1\r\n",
            b"*1\r\n$-1\r\n",
            b"*1\r\n$999999999\r\n",
            b"*1\r\n$1\r\nPING\r\n",
            b"*" + b"1" * 99,
        ],
        ids=lambda data: repr(data[:20]),
    )
    @on_socket
    async def test_bad_input_gets_an_error_and_nothing_after_it_runs(self, data):
        reader, _ = await self.port.send(data + LOCK)

        replies = await reader.read()

        assert (replies[:10], replies.count(b"\n")) == (b"-PROTOCOL ", 1)
        assert (self.port.refusals, self.port.node.names) == (["bad_resp"], [])

    @on_socket
    async def test_too_deep_a_pipeline_gets_an_error(self):
        reader, _ = await self.port.send(LOCK * (2 * port.PIPELINE_SIZE_MAX // len(LOCK)))

        assert b"send fewer at a time" in await reader.readline()
        assert self.port.refusals == ["pipeline"]

    @on_socket
    async def test_the_largest_buffer_is_dropped_when_memory_is_short(self):
        self.port.server.memory = port.Memory(50_000)
        await self.port.send(b"*1\r\n$99999\r\n" + b"a" * 60_000)
        await until(lambda: self.port.refusals)
        reader, _ = await self.port.send(b"PING\r\n")

        assert (await reader.readline(), self.port.refusals) == (b"+PONG\r\n", ["memory"])

    @on_socket
    async def test_a_client_that_stalls_is_dropped(self, monkeypatch):
        monkeypatch.setattr(port, "STALL_TIMEOUT_S", 0.01)
        await self.port.send(b"*1\r\n$4\r\nPI")
        await until(lambda: self.port.refusals)
        script = b"return{" + b"ARGV[1]," * 9 + b"}"
        _, writer = await self.port.send(b"")

        with contextlib.suppress(ConnectionError):
            while len(self.port.refusals) < 2:
                writer.write(b"EVAL %b 0 %b\r\n" % (script, b"a" * 4_000))
                await asyncio.sleep(0.001)
                await until(lambda: not self.port.server.running)

        assert self.port.refusals == ["slow", "unread"]

    @on_socket
    async def test_a_hang_up_cancels_the_acquire_and_discards_what_follows(self):
        _, writer = await self.port.send(LOCK + b"DEL r\r\n")
        await until(lambda: self.port.node.names)

        writer.close()

        await until(lambda: "cancel" in self.port.node.names and not self.port.server.running)
        assert set(self.port.node.names) == {"acquire", "cancel"}

    @on_socket
    async def test_stopping_finishes_the_command_in_progress(self):
        reader, _ = await self.port.send(LOCK + b"PING\r\n")
        await until(lambda: self.port.node.names)

        stopping = asyncio.create_task(self.port.server.stop())
        self.port.node.push((self.port.node.asked[-1][1][1], *rig.GRANTED))

        assert await reader.read() == b"+OK\r\n"
        await stopping
