"""Clients whose `:authority` is no host name."""

import asyncio

import grpc
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.gateways.etcd.net.authority import PREFACE, AuthorityFilter
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from tests.unit.gateways.etcd_net.test_etcd_grpc import DIRECT, unary
from tests.unit.gateways.etcd_net.toys import prefixed

ODD = ["#initially=[10.0.0.1:2379;10.0.0.2:2379]", "/run/etcd.sock", "a b" * 90]


@pytest.mark.parametrize("authority", ODD)
async def test_grpcio_is_served_and_its_messages_are_left_alone(toys, authority):
    options = [*DIRECT, ("grpc.default_authority", authority)]
    value = authority.encode() * 2_000
    async with grpc.aio.insecure_channel(f"127.0.0.1:{toys.port}", options) as channel:
        for _ in range(3):
            await unary(channel, "Put", pb.PutRequest(value=value))

    assert [request.value for request in toys.requests] == [value] * 3


@pytest.mark.parametrize("authority", ODD)
async def test_a_compressed_authority_is_served_while_the_header_table_turns_over(toys, authority):
    client = await toys.http2()
    tokens = [str(number) * 150 for number in range(60)]
    for token in tokens:
        headers = {":authority": authority, "token": token}
        assert await client.call("/toy/Put", prefixed(b""), headers=headers) == (0, "")

    assert [call.token for call in toys.calls] == tokens


async def test_the_request_may_arrive_byte_by_byte(toys):
    client = await toys.http2()
    stream = client.begin("/toy/Put", prefixed(b""), headers={":authority": ODD[0]}, flush=False)
    for byte in client.session.data_to_send():
        client.writer.write(bytes([byte]))
        await asyncio.sleep(0.001)

    assert await client.status(stream) == (0, "")


@pytest.mark.parametrize(("authority", "status"), [("etcd.example.com", b"200"), (ODD[0], b"403")])
async def test_the_json_api_still_checks_the_host(toys, authority, status):
    client = await toys.http2()
    headers = {":authority": authority, "content-type": "application/json"}
    stream = client.begin("/v3/kv/put", b"{}", headers=headers)
    await client.read_until(lambda: stream in client.closed)

    assert client.headers[stream][b":status"] == status


@settings(derandomize=True)
@given(st.binary(max_size=40), st.integers(0, 255))
def test_a_malformed_header_block_is_passed_on_with_its_size(block, flags):
    data = PREFACE + len(block).to_bytes(3) + bytes([1, flags, 0, 0, 0, 1]) + block

    assert len(AuthorityFilter(lambda _: False).filtered(data)) == len(data)
