"""A client that sends too much, too slowly or reads nothing harms only itself."""

import asyncio
import contextlib
import random

import ngh2
import pytest

from raftlock.gateways.etcd.net import limits
from raftlock.gateways.etcd.net.authority import PREFACE
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from tests.unit.gateways.etcd_net.toys import Toys, prefixed, until

TOO_MANY = (8, "etcdserver: too many requests")
TOO_SLOW = (14, "etcdserver: request timed out")


async def is_closed(client):
    with contextlib.suppress(ConnectionError):
        async with asyncio.timeout(30):
            await client.reader.read()
    return True


async def settled(count):
    """Return a count once it has stood still for many turns."""
    before = None
    async with asyncio.timeout(30):
        while before != (before := count()):
            for _ in range(20):
                await asyncio.sleep(0.001)
    return before


async def test_calls_over_a_connections_limit_are_refused(toys, monkeypatch):
    monkeypatch.setattr(limits, "CALLS_PER_CONNECTION_MAX", 3)
    client = await toys.http2()

    streams = [client.begin("/toy/Lock", prefixed(b"")) for _ in range(4)]

    assert (await client.status(streams[3]), toys.waiting) == (TOO_MANY, 3)
    assert await (await toys.http2()).works()
    client.session.reset_stream(streams[0])
    assert await client.works()


async def test_handlers_that_still_clean_up_count_towards_the_ports_limit(toys, monkeypatch):
    monkeypatch.setattr(limits, "CALLS_MAX", 1)
    toys.may_clean_up.clear()
    gone = await toys.http2()
    gone.begin("/toy/Lock", prefixed(b""))
    await until(lambda: toys.waiting)
    gone.writer.close()
    await until(lambda: not toys.waiting)
    client = await toys.http2()

    assert await client.call("/toy/Put", prefixed(b"")) == TOO_MANY
    toys.may_clean_up.set()
    await until(lambda: toys.cleaned_up)
    assert await client.works()


async def test_large_requests_over_a_connections_share_are_refused(toys, monkeypatch):
    client = await toys.http2()
    assert await client.works()
    monkeypatch.setattr(limits, "RECEIVED_SIZE_MAX", 150_000)
    large = prefixed(pb.LockRequest(name=bytes(100_000)))
    client.begin("/toy/Lock", large)
    await until(lambda: toys.waiting)

    assert await client.call("/toy/Lock", large) == TOO_MANY
    assert await client.works()


async def test_refused_and_reset_requests_give_the_window_back(toys, monkeypatch):
    monkeypatch.setattr(limits, "CONNECTION_WINDOW_SIZE", 70_000)
    client = await toys.http2()

    for _ in range(30):
        assert (await client.call("/toy/Unknown", bytes(5_000)))[0] == 12
        stream = client.begin("/toy/Put", bytes(5_000), end=False)
        client.session.reset_stream(stream)
        assert await client.works()


async def test_a_connection_whose_window_ngh2_has_lost_is_closed(toys, monkeypatch):
    monkeypatch.setattr(limits, "CONNECTION_WINDOW_SIZE", 70_000)
    client = await toys.http2()
    assert await client.works()

    async def refused_within_a_frame():
        stream = client.begin("/toy/Unknown", bytes(8_000), flush=False)
        data = client.session.data_to_send()
        client.writer.write(data[:-1])
        await client.status(stream)
        client.writer.write(data[-1:])

    for _ in range(8):
        await refused_within_a_frame()

    assert await is_closed(client)


async def test_endless_stream_uses_bounded_memory(toys):
    client = await toys.http2()
    padded = prefixed(pb.PutRequest(value=bytes(1_000)))
    stream = client.begin("/toy/Keep", padded * 1_000, end=False)
    json = await toys.http1()
    json.begin("/v3/keep", {"Transfer-Encoding": "chunked"})
    json.send_chunk((b"{}" + b" " * 1_000) * 500)

    await client.read_until(lambda: len(client.bodies[stream]) == 5 * 1_000)
    await json.status()
    for _ in range(500):
        await json.chunk()

    assert toys.server.port.memory.size < 3 * limits.CALL_SIZE


async def test_a_client_is_held_back_while_the_handler_does_not_read(toys):
    client = await toys.http2()
    assert await client.works()
    stream = client.begin("/toy/Keep", prefixed(pb.LeaseKeepAliveRequest(ID=99)), end=False)
    await until(lambda: toys.waiting)

    client.session.send_data(stream, bytes(4 * limits.STREAM_WINDOW_SIZE))
    for _ in range(5):
        assert await client.works()

    assert client.session.queued_body_size(stream) >= 3 * limits.STREAM_WINDOW_SIZE


@pytest.mark.parametrize("window", [0, 2**31 - 1], ids=["no window", "socket not read"])
async def test_a_handler_waits_for_a_grpc_client_that_does_not_read(toys, window):
    client = await toys.http2({ngh2.Setting.INITIAL_WINDOW_SIZE: window})
    client.session.set_local_window_size(2**31 - 1)
    client.begin("/toy/Flood", prefixed(pb.RangeRequest(limit=1, revision=30_000)))
    await until(lambda: toys.sent)

    sent = await settled(lambda: toys.sent)

    assert toys.server.port.memory.size < 1 << 20
    assert await (await toys.http2()).works()
    client.session.update_settings({ngh2.Setting.INITIAL_WINDOW_SIZE: 2**31 - 1})
    client.flush()
    await client.read_until(lambda: toys.sent > sent + 10)


async def test_a_handler_waits_for_a_json_client_that_does_not_read(toys):
    client = await toys.http1()
    client.send("/v3/flood", {"limit": 1, "revision": 100_000})
    await until(lambda: toys.sent)

    sent = await settled(lambda: toys.sent)

    assert toys.server.port.memory.size < 1 << 20
    await client.status()
    for _ in range(sent + 10):
        await client.chunk()
    client.writer.transport.abort()
    await until(lambda: toys.cleaned_up)


@pytest.mark.parametrize("hoard", ["responses", "calls", "json request", "json response"])
async def test_when_memory_is_short_the_largest_holder_is_dropped(toys, hoard):
    toys.server.port.memory.size_max = 500_000
    honest = await toys.http2()
    honest.begin("/toy/Lock", prefixed(b""))
    await until(lambda: toys.waiting)
    hog = await (
        toys.http1() if "json" in hoard else toys.http2({ngh2.Setting.INITIAL_WINDOW_SIZE: 0})
    )

    if hoard == "json request":
        hog.begin("/v3/kv/put", {"Content-Length": 10**6})
        hog.writer.write(bytes(600_000))
    elif hoard == "json response":
        hog.send("/v3/kv/range", {"limit": 1, "revision": 600_000})
    else:
        request = pb.RangeRequest(limit=1, revision=50_000)
        path, count = ("/toy/Range", 12) if hoard == "responses" else ("/toy/Keep", 95)
        for _ in range(count):
            hog.begin(path, prefixed(request), end=hoard == "responses")

    assert await is_closed(hog)
    assert await honest.works()
    assert (toys.warnings, toys.waiting) == (["memory"], 1)


async def test_a_slow_request_times_out(toys, monkeypatch):
    monkeypatch.setattr(limits, "REQUEST_TIMEOUT_S", 0.01)
    json = await toys.http1()
    json.begin("/v3/kv/put", {"Content-Length": 9})

    assert await (await toys.http2()).call("/toy/Put", b"\0", end=False) == TOO_SLOW
    assert await json.response() == (503, {"code": 14, "message": TOO_SLOW[1]})


async def test_a_connection_that_never_greets_is_closed_and_an_idle_one_is_not(toys, monkeypatch):
    idle = await toys.http2()
    assert await idle.works()
    slow = []
    for greeting in (b"", PREFACE[:9], PREFACE, b"POST /v3/kv/put HTTP/1.1\r\n"):
        slow.append(await toys.http1())
        slow[-1].writer.write(greeting)
    assert await (await toys.http2()).works()

    loop = asyncio.get_running_loop()
    monkeypatch.setattr(loop, "time", lambda now=loop.time: now() + 3_600)

    assert [await is_closed(client) for client in slow] == [True] * 4
    assert await idle.works()


async def test_a_new_connection_evicts_an_idle_one_and_never_a_busy_one():
    async with Toys(connections_max=2).serving() as toys:
        busy, idle = await toys.http2(), await toys.http2()
        busy.begin("/toy/Lock", prefixed(b""))
        await until(lambda: toys.waiting)
        assert await idle.works()

        (await toys.http1()).send("/v3/lock/lock")
        await until(lambda: toys.waiting == 2)

        assert await is_closed(idle)
        assert await is_closed(await toys.http1())
        assert (toys.waiting, await busy.works()) == (2, True)


async def test_bytes_that_are_not_http_get_an_error_that_does_not_quote_them(toys):
    client = await toys.http1()

    client.writer.write(b"POST / HTTP/1.1\r\nAuthorization: secret\0\r\n\r\n")

    assert await client.response() == (400, {"code": 3, "message": "malformed HTTP request"})


@pytest.mark.parametrize("version", [1, 2])
async def test_corrupted_connections_leak_nothing(toys, caplog, version):
    """The fixture checks that no memory and no call is left."""
    recorder = await (toys.http1() if version == 1 else toys.http2())
    written = bytearray()
    recorder.writer.write = written.extend
    if version == 1:
        recorder.send("/v3/kv/put", {"key": "YQ=="}, {"Grpc-Timeout": "1S"})
        recorder.begin("/v3/keep", {"Transfer-Encoding": "chunked"})
        for chunk in (b'{"ID": 1}', b'{"ID": 2}', b""):
            recorder.send_chunk(chunk)
    else:
        written += PREFACE + b"\0\0\0\4\0\0\0\0\0"
        for path in ("/toy/Put", "/toy/Lock", "/toy/Keep", "/toy/Unknown"):
            stream = recorder.begin(path, prefixed(b"\x08\x01"), end=path != "/toy/Keep")
        recorder.session.reset_stream(stream)
        recorder.session.ping()
        recorder.flush()
    rng = random.Random(85)

    for _ in range(100):
        damaged = bytearray(written)
        for _ in range(rng.randint(1, 3)):
            damaged[rng.randrange(len(damaged))] = rng.choice([0, 1, 3, 255, rng.randrange(256)])
        client = await toys.http1()
        step = rng.choice([16, 64, 999])
        for start in range(0, len(damaged), step):
            if not client.writer.is_closing():
                client.writer.write(damaged[start : start + step])
            for _ in range(3):
                await asyncio.sleep(0)
        client.writer.close()

    assert await (await toys.http2()).works()
    assert "bad_http" in toys.warnings
    assert [record for record in caplog.records if record.levelname == "ERROR"] == []
