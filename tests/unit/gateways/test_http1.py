"""The HTTP/1.1 server: its framing and bounds in simulated time, and on a socket what depends on the kernel."""

import asyncio
import contextlib
import errno
import gc
import re
import weakref
from collections import Counter
from types import SimpleNamespace

import pytest
import uvloop

from raftlock.gateways.http.callers import ApiConnection
from raftlock.gateways.net import http1
from raftlock.gateways.net.guard import Guards
from raftlock.gateways.net.http1 import (
    BadBody,
    BodyTooLarge,
    Connection,
    Request,
    Response,
    header_lines,
)
from raftlock.transport.hosts import Networks
from raftlock_wire.limits import HTTP_HEADER_SIZE_MAX, HTTP_HEADER_TIMEOUT_S, HTTP_IDLE_TIMEOUT_S
from tests.unit.replica.simulated import run

BODY_SIZE_MAX = 100_000
CHUNKED = "Transfer-Encoding: chunked"


def head(target="/", *headers, method="POST", version="1.1"):
    return "\r\n".join([f"{method} {target} HTTP/{version}", "Host: x", *headers, "", ""]).encode()


def post(body, *headers, target="/", **options):
    return head(target, f"Content-Length: {len(body)}", *headers, **options) + body


class Echo(Connection):
    """Answers with the body. /wait takes an hour first, /refuse reads no body, and /stream answers in parts."""

    def __init__(self, guard, port):
        super().__init__(guard)
        self.port = port

    def serve(self, request):
        if request.error:
            request.respond(Response(400, b"", request.error.encode()))
        else:
            self.port.seen.append((request.path, request.query, request.headers))
            task = asyncio.create_task(self.answer(request), eager_start=True)
            request.on_hang_up = None if task.done() else task.cancel

    async def answer(self, request):
        try:
            if request.path == "/wait":
                await asyncio.sleep(3_600)
            if request.path == "/stream":
                request.begin(200, b"")
                for part in (b"a", b"", b"bc"):
                    await request.send(part)
                request.end()
            elif request.path == "/refuse":
                request.respond(Response(403, b""))
            else:
                request.respond(Response(200, b"", await request.read_all(BODY_SIZE_MAX)))
        except BadBody, BodyTooLarge:
            request.respond(Response(400 if request.error else 413, b""))
        except asyncio.CancelledError:
            self.port.cancelled.set()


class Port:
    def __init__(self, connections_max=100):
        self.seen, self.refused, self.cancelled = [], Counter(), asyncio.Event()
        self.guards = Guards(
            lambda guard: Echo(guard, self),
            lambda _address, reason, _why: self.refused.update([reason]),
            connections_max,
        )

    def connect(self, data=b""):
        client = Client(self.guards.incoming())
        client.protocol.connection_made(client)
        if data:
            client.send(data)
        return client


class Client:
    """A transport that records what the server does with it."""

    def __init__(self, protocol):
        self.protocol, self.send = protocol, protocol.data_received
        self.received = bytearray()
        self.write = self.received.extend
        self.began_s = asyncio.get_running_loop().time()
        self.closed_after_s = None
        self.is_paused = self.got_eof = False

    def responses(self):
        found = re.findall(rb"HTTP/1.. (\d+).*?\r\n\r\n(.*?)(?=HTTP/1|\Z)", self.received, re.S)
        return [(int(status), body) for status, body in found]

    def abort(self):
        if not self.is_closing():
            loop = asyncio.get_running_loop()
            self.got_eof, self.closed_after_s = True, loop.time() - self.began_s
            loop.call_soon(self.protocol.connection_lost, None)

    close = abort

    def is_closing(self):
        return self.closed_after_s is not None

    def can_write_eof(self):
        return True

    def write_eof(self):
        self.got_eof = True

    def pause_reading(self):
        self.is_paused = True

    def resume_reading(self):
        self.is_paused = False

    def get_protocol(self):
        return self.protocol

    def get_extra_info(self, name):
        sock = SimpleNamespace(setsockopt=lambda *_: None)
        return {"peername": ("127.0.0.1", 1), "socket": sock}.get(name)


def converse(*steps):
    """Send each bytes, and sleep for each number. Return the port, and the client as it is a moment later."""

    async def main():
        port = Port()
        client = port.connect()
        for step in (*steps, 0.5):
            if not isinstance(step, bytes):
                await asyncio.sleep(step)
            elif not client.is_closing():
                client.send(step)
        return port, client

    return run(main)


@pytest.mark.parametrize("step", [1, 7, 10_000])
def test_pipelined_requests_are_answered_in_order_however_they_are_split(step):
    upgrade = ("Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c")
    data = b"".join(
        [
            post(b"slow", target="/wait"),
            head("/", CHUNKED) + b"1\r\na\r\n2;x=y\r\nbc\r\n0\r\nAuthorization: late\r\n\r\n",
            post(head("/smuggled").lower(), *upgrade),
            head("/", CHUNKED, *upgrade) + b"1\r\nd\r\n0\r\n\r\n",
            post(head("/smuggled"), target="/refuse"),
            post(b"unsent", method="HEAD"),
            head("/stream"),
            post(b"last", "Connection: close", *upgrade[1:]),
            post(b"too late"),
        ]
    )

    port, client = converse(*(data[at : at + step] for at in range(0, len(data), step)), 3_600)

    assert client.responses() == [
        (200, b"slow"), (200, b"abc"), (200, head("/smuggled").lower()), (200, b"d"), (403, b""),
        (200, b""), (200, b"1\r\na\r\n2\r\nbc\r\n0\r\n\r\n"), (200, b"last"),
    ]  # fmt: skip
    assert [headers for _, _, headers in port.seen if b"authorization" in headers] == []
    assert client.got_eof


def test_http_1_0_is_kept_alive_only_on_request_and_is_not_chunked():
    keep = "Connection: keep-alive"
    _, plain = converse(post(b"a", version="1.0"))
    _, client = converse(post(b"a", keep, version="1.0"), head("/stream", keep, version="1.0"))

    assert (plain.responses(), plain.is_closing()) == ([(200, b"a")], True)
    assert (client.responses(), client.is_closing()) == ([(200, b"a"), (200, b"abc")], True)
    assert re.findall(rb"Connection: (\S+)", client.received) == [b"keep-alive", b"close"]


@pytest.mark.parametrize(
    ("target", "path", "query"),
    [
        ("/a%2Fb?c=d?e#f", "/a%2Fb", "c=d?e"),
        ("http://h:1/a?b", "/a", "b"),
        ("http://h", "/", ""),
    ],
)
def test_the_target_and_repeated_headers_are_normalised(target, path, query):
    twice = ("X-Forwarded-For: a", "x-forwarded-for: b", "Accept: c ", "Accept: d", "Origin:")
    port, _ = converse(head(target, *twice))

    headers = {b"host": b"x", b"x-forwarded-for": b"a,b", b"accept": b"c", b"origin": b""}
    assert port.seen == [(path, query, headers)]


MALFORMED = {
    "no host": b"GET /secret HTTP/1.1\r\n\r\n",
    "two hosts": head("/", "Host: secret"),
    "two credentials": head("/", "Authorization: secret", "Authorization: b"),
    "two lengths": post(b"a", "Content-Length: 1"),
    "a length and chunks": post(b"0\r\n\r\n", CHUNKED),
    "an unknown coding": head("/", "Transfer-Encoding: secret"),
    "a bare line feed": head("/", "A: secret\nB: c"),
    "a folded line": head("/", "A: b", " secret"),
    "a long header": head("/", "A: secret" + "x" * HTTP_HEADER_SIZE_MAX),
    "many headers": head("/", *["A: secret"] * 128),
    "a long target": head("/secret" + "x" * 9_000),
    "an endless header": head()[:-2] + b"A: secret" + b"x" * 200_000,
    "a target that is not ASCII": head("/secret?é"),
    "a tunnel": head("secret:1", method="CONNECT"),
}


@pytest.mark.parametrize("what", MALFORMED)
def test_a_malformed_request_is_refused_in_its_turn_and_not_quoted(what):
    port, client = converse(post(b"fine") + MALFORMED[what], 0.1, post(b"ignored"))

    assert [status for status, _ in client.responses()] == [200, 400]
    assert (len(port.seen), client.got_eof, b"secret" in client.received) == (1, True, False)


@pytest.mark.parametrize(
    ("steps", "status", "goes_on"),
    [
        ([head("/", CHUNKED), b"junk\r\n"], 400, False),
        ([head("/", CHUNKED), b"0\r\nA: " + b"x" * 200_000], 400, False),
        ([post(b"ab")[:-1], HTTP_HEADER_TIMEOUT_S + 1], 400, False),
        ([post(b"x" * 200_000)], 413, True),
        ([head("/", CHUNKED), b"%x\r\n%b\r\n0\r\n\r\n" % (200_000, b"x" * 200_000)], 413, True),
        ([head("/", "Expect: 100-continue", "Content-Length: 200000")], 413, False),
        ([head("/", "Expect: 100-continue", "Content-Length: 1"), b"x"], 100, True),
    ],
    ids=["no chunk", "endless trailer", "late", "large", "large chunks", "not sent", "continued"],
)
def test_a_connection_goes_on_only_if_the_end_of_the_body_is_known(steps, status, goes_on):
    _, client = converse(*steps, 0.1, post(b"next"))

    assert (client.responses()[0][0], client.got_eof) == (status, not goes_on)
    assert client.received.endswith(b"next") == goes_on


@pytest.mark.parametrize(
    ("steps", "closed_after_s", "slow"),
    [
        ([], HTTP_HEADER_TIMEOUT_S, 1),
        ([b"GET /", *[1, b"x"] * 20], HTTP_HEADER_TIMEOUT_S, 1),
        ([head(), 30, b"GET /"], 30 + HTTP_HEADER_TIMEOUT_S, 1),
        ([head(), 30, head()], 30 + HTTP_IDLE_TIMEOUT_S, 0),
        ([head("/wait"), b"GET /"], 3_600 + HTTP_IDLE_TIMEOUT_S, 0),
        ([post(b"x" * 30, target="/refuse")[:-30], *[1, b"x"] * 20], HTTP_HEADER_TIMEOUT_S, 0),
        ([post(b"x", target="/refuse")[:-1], 1, b"x"], 1 + HTTP_IDLE_TIMEOUT_S, 0),
        ([b"junk", *[1, b"x"] * 20], HTTP_HEADER_TIMEOUT_S, 0),
    ],
    ids=["silent", "slow", "slow again", "idle", "served", "slow rest", "whole rest", "junk"],
)
def test_timeouts(steps, closed_after_s, slow):
    port, client = converse(*steps, 7_200)

    assert (client.closed_after_s, port.refused["slow"]) == (closed_after_s, slow)
    assert len(port.guards) == 0


@pytest.mark.parametrize(
    ("proxies", "closed_after_s"),
    [("", HTTP_IDLE_TIMEOUT_S), ("0.0.0.0/0", 7_200 + HTTP_HEADER_TIMEOUT_S)],
)
def test_a_trusted_proxy_may_be_idle_but_not_slow(proxies, closed_after_s):
    async def main():
        port = Port()
        port.guards.make_protocol = lambda guard: ApiConnection(
            guard,
            serve=lambda request: request.respond(Response(200, b"")),
            proxies=Networks.parse(proxies),
            backend=None,
        )
        client = port.connect(head())
        await asyncio.sleep(7_200)
        client.send(b"GET /")
        await asyncio.sleep(7_200)

        assert client.closed_after_s == closed_after_s

    run(main)


def test_a_client_that_does_not_read_is_held_back_until_it_does():
    async def main():
        port, sent = Port(), 0
        client = port.connect()
        client.protocol.pause_writing()
        while not client.is_paused:
            client.send(post(b"a") * 100)
            sent += 100
            await asyncio.sleep(0.1)
            assert sent * len(post(b"a")) < 2 * http1.READ_AHEAD_SIZE_MAX
        assert port.seen == []

        client.protocol.resume_writing()
        await asyncio.sleep(1)

        assert (len(client.responses()), client.is_paused) == (sent, False)

    run(main)


def test_a_new_connection_evicts_the_longest_idle_one_and_never_a_busy_one():
    async def main():
        port = Port(connections_max=4)
        waiting, kept_alive, silent = port.connect(head("/wait")), port.connect(), port.connect()
        slow_body = port.connect(post(b"x")[:-1])
        kept_alive.send(head())

        for evicted in (silent, slow_body, kept_alive):
            assert not evicted.is_closing()
            assert (port.connect(head("/wait")).is_closing(), evicted.is_closing()) == (False, True)
        assert (port.connect().is_closing(), waiting.is_closing()) == (True, False)
        assert (len(port.guards), port.refused) == (4, {"limit": 4})

    run(main)


def test_a_silent_host_is_counted():
    async def main():
        port = Port()
        for lost in (None, TimeoutError(errno.ETIMEDOUT, "timed out"), ConnectionResetError()):
            port.connect().protocol.connection_lost(lost)

        assert (len(port.guards), port.refused) == (0, {"silent": 1})

    run(main)


def test_a_closed_connection_is_freed_without_the_collector():
    """With TLS it holds about 50 KiB, and an idle worker seldom collects."""

    async def main():
        guard = Port().connect(post(b"a")).protocol
        await asyncio.sleep(1)
        connection = weakref.ref(guard.inner)
        with contextlib.ExitStack() as stack:
            gc.disable()
            stack.callback(gc.enable)
            guard.connection_lost(None)
            await asyncio.sleep(1)
            assert connection() is None

    run(main)


def test_a_request_is_freed_without_the_collector():
    async def main():
        client = Port().connect()
        with contextlib.ExitStack() as stack:
            gc.disable()
            stack.callback(gc.enable)
            for part in (post(b"a"), post(b"ab")[:-1], b"b"):
                client.send(part)
                await asyncio.sleep(1)
            # Not the collector's count, which includes what other tests and their threads leave.
            kept = [one for one in gc.get_referrers(client.protocol.inner) if type(one) is Request]
            assert (len(client.responses()), kept) == (2, [])

    run(main)


@pytest.mark.parametrize("value", ["a\r\nSet-Cookie: b", "a\n", "é"])
def test_a_response_header_cannot_begin_another(value):
    with pytest.raises(ValueError):
        header_lines({"Link": value})


def on_a_socket(talk):
    async def main():
        port = Port()
        loop = asyncio.get_running_loop()
        async with await loop.create_server(port.guards.incoming, "127.0.0.1", 0) as listener:
            reader, writer = await asyncio.open_connection(*listener.sockets[0].getsockname())
            try:
                async with asyncio.timeout(30):
                    return await talk(port, reader, writer)
            finally:
                writer.transport.abort()
                await port.guards.close()

    return uvloop.run(main())


@pytest.mark.parametrize("pipelined", [0, 1, 300_000])
def test_a_half_close_cancels_the_handler_even_behind_more_input(monkeypatch, pipelined):
    monkeypatch.setattr(http1, "PAUSE_S_MAX", 0.01)

    async def talk(port, reader, writer):
        writer.write(head("/wait") + head() * pipelined)
        writer.write_eof()
        await port.cancelled.wait()
        return await reader.read(), len(port.seen)

    assert on_a_socket(talk) == (b"", 1)


@pytest.mark.parametrize(("header", "status"), [("Connection: close", b"413"), ("junk", b"400")])
def test_a_client_that_sends_everything_first_still_reads_its_error(header, status):
    async def talk(_port, reader, writer):
        writer.write(post(bytes(16 << 20), header))
        await writer.drain()
        return (await reader.read()).split()[1]

    assert on_a_socket(talk) == status
