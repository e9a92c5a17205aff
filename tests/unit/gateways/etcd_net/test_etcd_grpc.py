"""gRPC as grpcio sees it, and as a client sees it that sends what grpcio would not."""

import asyncio
import ssl

import grpc
import httpx
import ngh2
import pytest
import trustme

from raftlock.gateways.etcd.net import limits
from raftlock.gateways.etcd.net.server import ALPN_PROTOCOLS
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from tests.unit.gateways.etcd_net.toys import Toys, keys, prefixed, until

DIRECT = [("grpc.enable_http_proxy", 0)]


@pytest.fixture
async def channel(toys):
    async with grpc.aio.insecure_channel(f"127.0.0.1:{toys.port}", DIRECT) as channel:
        yield channel


def unary(channel, name, request, **options):
    return channel.unary_unary(f"/toy/{name}")(request.SerializeToString(), **options)


def keep(channel):
    return channel.stream_stream(
        "/toy/Keep",
        lambda id_: pb.LeaseKeepAliveRequest(ID=id_).SerializeToString(),
        pb.LeaseKeepAliveResponse.FromString,
    )()


async def outcome(call):
    return (await call.code()).name, await call.details()


async def test_a_call_carries_its_messages_and_metadata(toys, channel):
    value = bytes(range(256)) * 4_000
    metadata = [("token", "key"), ("hasleader", "true")]

    answer = await unary(channel, "Put", pb.PutRequest(value=value), metadata=metadata, timeout=600)
    await unary(channel, "Put", pb.PutRequest())

    assert pb.PutResponse.FromString(answer).prev_kv.value == value
    first, second = toys.calls
    assert (first.peer.host, first.peer.certificate_name) == ("127.0.0.1", None)
    assert (first.token, first.requires_leader) == ("key", True)
    assert 500 < first.deadline_s - asyncio.get_running_loop().time() < 700
    assert (second.token, second.requires_leader, second.deadline_s) == (None, False, None)
    assert "key" not in repr(first)


async def test_an_error_keeps_its_code_and_text(channel):
    text = "etcdserver: 100%41 of\nné ✓"

    call = unary(channel, "Put", pb.PutRequest(lease=5, value=text.encode()))

    assert await outcome(call) == ("NOT_FOUND", text)


async def test_an_error_before_any_message_is_one_block_of_headers(toys):
    client = await toys.http2()

    assert await client.call("/toy/Put", prefixed(pb.PutRequest(lease=9, value=b"x"))) == (9, "x")
    assert ngh2.TrailersReceived not in client.events


async def test_a_bug_is_logged_and_not_shown(channel, caplog):
    code, text = await outcome(unary(channel, "Put", pb.PutRequest(lease=-1)))

    assert (code, "secret" in text) == ("INTERNAL", False)
    assert [record.event for record in caplog.records if record.exc_info] == ["gateway_failed"]
    assert await outcome(unary(channel, "Put", pb.PutRequest())) == ("OK", "")


async def test_unknown_methods_and_compression_are_refused_with_a_reason(channel):
    unknown = await outcome(unary(channel, "Snapshot", pb.PutRequest()))
    request = pb.PutRequest(value=bytes(9_999))
    zipped = await outcome(unary(channel, "Put", request, compression=grpc.Compression.Gzip))

    assert (unknown[0], zipped[0]) == ("UNIMPLEMENTED", "UNIMPLEMENTED")
    assert "does not implement '/toy/Snapshot'" in unknown[1]
    assert "turn compression off" in zipped[1]


async def test_a_stream_runs_both_ways_and_ends_after_a_half_close(channel):
    call = keep(channel)

    for id_ in (1, 2):
        await call.write(id_)
        assert id_ == (await call.read()).ID
    await call.write(3)
    await call.done_writing()

    assert (await call.read()).ID == 3
    assert await outcome(call) == ("OK", "")


async def test_a_stream_can_fail_after_its_messages(channel):
    call = keep(channel)
    await call.write(1)
    await call.read()

    await call.write(-1)

    assert await outcome(call) == ("UNAVAILABLE", "etcdserver: no leader")


async def test_an_early_end_stops_the_request_but_loses_no_data(toys):
    client = await toys.http2({ngh2.Setting.INITIAL_WINDOW_SIZE: 8})
    requests = [prefixed(pb.LeaseKeepAliveRequest(ID=id_)) for id_ in (*range(1, 20), -1)]

    stream = client.begin("/toy/Keep", b"".join(requests), end=False)

    assert await client.status(stream) == (14, "etcdserver: no leader")
    assert (len(client.bodies[stream]), client.closed[stream]) == (19 * 7, 0)


async def test_messages_may_be_split_anywhere(toys):
    client = await toys.http2()
    stream = client.begin("/toy/Keep", end=False)

    for byte in prefixed(pb.LeaseKeepAliveRequest(ID=7)) * 2:
        client.session.send_data(stream, bytes([byte]))
        for part in client.session.data_to_send():
            client.writer.write(bytes([part]))
            await asyncio.sleep(0)
    client.session.send_trailers(stream, [(b"x", b"y")])
    client.flush()

    assert await client.status(stream) == (0, "")
    assert client.bodies[stream] == prefixed(pb.LeaseKeepAliveResponse(ID=7)) * 2


async def test_a_large_response_waits_for_the_window(toys):
    client = await toys.http2()

    stream = client.begin("/toy/Range", prefixed(pb.RangeRequest(limit=20, revision=50_000)))

    assert await client.status(stream) == (0, "")
    assert client.bodies[stream] == prefixed(keys(20, 50_000))


async def test_cancelling_a_call_cancels_its_handler(toys, channel):
    call = unary(channel, "Lock", pb.LockRequest())
    await until(lambda: toys.waiting)

    call.cancel()

    await until(lambda: toys.cleaned_up == 1)


async def test_the_server_enforces_the_deadline(toys):
    client = await toys.http2()

    status = await client.call("/toy/Lock", prefixed(b""), headers={"grpc-timeout": "5m"})

    assert (status, toys.cleaned_up) == ((4, "context deadline exceeded"), 1)


async def test_a_hang_up_after_the_deadline_does_not_cancel_the_cleanup(toys):
    toys.may_clean_up.clear()
    client = await toys.http2()
    client.begin("/toy/Lock", prefixed(b""), headers={"grpc-timeout": "1m"})
    await until(lambda: toys.calls and not toys.waiting)

    client.writer.close()
    await until(lambda: not len(toys.server.port.guards))
    toys.may_clean_up.set()

    await until(lambda: toys.cleaned_up == 1)


async def test_stopping_answers_unavailable_after_the_cleanup(toys, channel):
    call = unary(channel, "Lock", pb.LockRequest())
    await until(lambda: toys.waiting)

    await toys.server.stop()

    assert toys.cleaned_up == 1
    assert await outcome(call) == ("UNAVAILABLE", "etcdserver: server stopped")


async def test_go_clients_goaway_is_not_a_warning(toys):
    client = await toys.http2()
    assert await client.works()

    client.writer.write(bytes.fromhex("000008 07 00 00000000 00000001 00000000"))

    await until(lambda: not len(toys.server.port.guards))
    assert toys.warnings == []


async def test_pings_and_resets_are_not_punished(toys):
    client = await toys.http2()
    assert await client.works()

    for _ in range(3_000):
        client.session.ping()
        stream = client.begin("/toy/Lock", prefixed(b""))
        client.session.reset_stream(stream)
        client.flush()

    assert await client.works()
    assert (client.events.count(ngh2.PingAcknowledged), toys.waiting) == (3_000, 0)


@pytest.mark.parametrize(
    ("path", "body", "headers", "code"),
    [
        ("/toy/Put", b"", {}, 13),
        ("/toy/Put", prefixed(b"\x0a\x05a"), {}, 13),
        ("/toy/Put", prefixed(b"\x0a\x01a")[:-1], {}, 13),
        ("/toy/Put", prefixed(b"") * 2, {}, 13),
        ("/toy/Put", b"\0\xff\xff\xff\xff", {}, 3),
        ("/toy/Put", prefixed(bytes(limits.REQUEST_SIZE_MAX + 1)), {}, 3),
        ("/toy/Put", prefixed(b""), {"grpc-timeout": "soon"}, 3),
        ("/toy/Put", prefixed(b""), {"token": "k" * 9_000}, 16),
        ("/toy/Keep", b"\0\0\0", {}, 13),
        ("/toy/Keep", prefixed(b"\xff"), {}, 13),
        ("/toy/Keep", b"\0\xff\xff\xff\xff", {}, 3),
    ],
    ids=lambda value: str(value)[:20],
)
async def test_a_bad_request_fails_alone(toys, path, body, headers, code):
    client = await toys.http2()

    assert (await client.call(path, body, headers=headers))[0] == code

    assert toys.calls == []
    assert await client.works()


async def test_both_apis_share_a_tls_port_and_see_the_certificate():
    authority = trustme.CA()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.configure_trust(context)
    context.verify_mode = ssl.CERT_REQUIRED
    context.set_alpn_protocols(ALPN_PROTOCOLS)
    own = authority.issue_cert("client.test", common_name="patroni")
    credentials = grpc.ssl_channel_credentials(
        authority.cert_pem.bytes(), own.private_key_pem.bytes(), own.cert_chain_pems[0].bytes()
    )
    calling = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.configure_trust(calling)
    own.configure_cert(calling)

    async with Toys(tls=True).serving(context) as toys:
        address = f"127.0.0.1:{toys.port}"
        async with grpc.aio.secure_channel(address, credentials, DIRECT) as channel:
            await unary(channel, "Put", pb.PutRequest())
        async with httpx.AsyncClient(verify=calling, trust_env=False) as client:
            await client.post(f"https://{address}/v3/kv/put")

    assert [call.peer.certificate_name for call in toys.calls] == ["patroni", "patroni"]
