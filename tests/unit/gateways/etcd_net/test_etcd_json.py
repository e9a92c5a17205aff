"""The JSON API, byte by byte."""

import asyncio
import json

import pytest
from google.protobuf import json_format
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.gateways.etcd.net import json_codec, limits
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import RpcError
from tests.unit.gateways.etcd_net.toys import keys, until

CHUNKED = {"Transfer-Encoding": "chunked"}
TOO_LARGE = (400, {"code": 3, "message": "etcdserver: request is too large"})


@pytest.fixture
async def client(toys):
    return await toys.http1()


@pytest.mark.parametrize("prefix", ["/v3", "/v3beta"])
async def test_a_response_has_snake_case_and_no_zero_values(client, prefix):
    form = {"Content-Type": "application/x-www-form-urlencoded"}

    answer = await client.post(f"{prefix}/kv/range", {"limit": 2}, form)

    kvs = [{"key": "MA=="}, {"key": "MQ==", "version": "1"}]
    assert answer == (200, {"kvs": kvs, "count": "2"})
    assert client.headers["Content-Type"] == "application/json"


async def test_a_request_may_use_either_spelling_and_unknown_fields(toys, client):
    compares = [
        {"key": "-_8", "target": "CREATE", "createRevision": 0, "retry": {"a": ['}"']}},
        {"key": "+/8=\n", "target": 4, "lease": "-9223372036854775808", "range_end": None},
    ]

    answer = await client.post("/v3/kv/txn", json.dumps({"compare": compares}).encode() + b" x")
    await client.post("/v3/kv/txn", b"")

    assert answer == (200, {"responses": [{"response_put": {"header": {}}}]})
    expected = [
        pb.Compare(key=b"\xfb\xff", target="CREATE", create_revision=0),
        pb.Compare(key=b"\xfb\xff", target="LEASE", lease=-(2**63)),
    ]
    assert toys.requests == [pb.TxnRequest(compare=expected), pb.TxnRequest()]


async def test_metadata_comes_from_the_headers(toys, client):
    await client.post("/v3/kv/put", {}, {"Authorization": "key", "Grpc-Metadata-Hasleader": "true"})

    assert (toys.calls[0].token, toys.calls[0].requires_leader) == ("key", True)


async def test_errors_have_etcds_statuses(client):
    for code, status in {
        2: 500,
        3: 400,
        5: 404,
        7: 403,
        8: 429,
        9: 400,
        11: 400,
        14: 503,
        16: 401,
    }.items():
        answer = await client.post("/v3/kv/put", {"lease": code, "value": "w6k="})
        assert answer == (status, {"code": code, "message": "é"})


async def test_pages_and_unknown_paths(client):
    health = await client.post("/health?serializable=true", verb="GET")
    unknown = await client.post("/v3/auth/user/add")

    assert health == (503, {"health": "false", "serializable": ["true"]})
    assert (unknown[0], unknown[1]["code"]) == (501, 12)
    assert "does not implement '/v3/auth/user/add'" in unknown[1]["message"]
    assert (await client.post("/v3/kv/put", verb="GET"))[0] == 501
    assert (await client.post("/v2/keys"))[0] == 404


@pytest.mark.parametrize(
    "body",
    [
        b"{",
        b"[]",
        b"null",
        b"{]",
        b'{"key": "\xff"}',
        b'{"key": "a!b!c!d"}',
        b'{"key": "YQ==YQ=="}',
        b'{"key": "Y"}',
        b'{"key": 1}',
        b'{"lease": "x"}',
        b'{"lease": 1.5}',
        b'{"lease": "NaN"}',
        b'{"lease": 1e999999999}',
        b'{"lease": 1e99999999999999999999}',
        b'{"prev_kv": 1.0}',
        b'{"lease": 9223372036854775808}',
        b'{"prev_kv": "true"}',
    ],
)
async def test_a_malformed_request_is_not_guessed_at(toys, client, body):
    status, error = await client.post("/v3/kv/put", body)

    assert (status, error["code"], toys.calls) == (400, 3, [])
    assert (await client.post("/v3/kv/put"))[0] == 200


@pytest.mark.parametrize(
    "number",
    ["1.799524289665e+15", '"1.799524289665e+15"', "1.79952E15", "-1.8e15", "9007199254740994.0"],
)
def test_no_field_uses_a_number_that_may_have_been_rounded(number):
    messages = pb.DESCRIPTOR.message_types_by_name
    fields = [
        (getattr(pb, name), field.name)
        for name, message in messages.items()
        for field in message.fields
        if field.type in (field.TYPE_INT64, field.TYPE_UINT64) and field.name != "start_revision"
    ]
    assert (pb.Compare, "mod_revision") in fields
    for message, name in fields:
        with pytest.raises(RpcError, match=f"{name} is .* may have been rounded"):
            json_codec.decode(message, f'{{"{name}": {number}}}'.encode())


@pytest.mark.parametrize(
    ("number", "lease"),
    [
        ("10.0", 10),
        ("1e3", 1_000),
        ("1799524289664951.0", 1799524289664951),
        ("1.799524289664951e15", 1799524289664951),
        ("9223372036854775807", 2**63 - 1),
    ],
)
def test_a_number_with_all_its_digits_may_have_any_form(number, lease):
    assert json_codec.decode(pb.PutRequest, f'{{"lease": {number}}}'.encode()).lease == lease


@pytest.mark.parametrize("digits", [6, 14, 15])
def test_a_watch_from_a_rounded_revision_starts_no_later_than_that_revision(digits):
    for revision in range(1799524289664940, 1799524289665160):
        text = f'{{"create_request": {{"start_revision": {revision:.{digits - 1}e}}}}}'
        request = json_codec.decode(pb.WatchRequest, text.encode())
        assert 0 <= revision - request.create_request.start_revision <= 10 ** (16 - digits)


async def test_an_unknown_name_of_an_option_is_refused(toys, client):
    status, error = await client.post("/v3/kv/txn", {"compare": [{"target": "create"}]})

    assert (status, toys.requests) == (400, [])
    assert error["message"] == "the field target must be one of VERSION, CREATE, MOD, VALUE, LEASE"


async def test_a_message_too_large_to_convert_ends_its_stream_with_the_remedy(client, monkeypatch):
    monkeypatch.setattr(limits, "JSON_RESPONSE_SIZE_MAX", 1_000)

    status, error = await client.post("/v3/flood", {"limit": 2, "revision": 600})

    assert (status, error["message"].endswith("watch with fragment")) == (429, True)


async def test_requests_that_are_costly_to_parse_are_refused(client):
    operation = {"request_put": {"key": "YQ==", "value": "YQ==", "lease": "1", "prev_kv": True}}
    compare = {"key": "YQ==", "target": "MOD", "result": "LESS", "mod_revision": "1"}
    full = {"compare": [compare] * 128, "success": [operation] * 128, "failure": [operation] * 128}

    assert (await client.post("/v3/kv/txn", full))[0] == 200
    assert await client.post("/v3/kv/txn", {"compare": [{}] * 9_000}) == TOO_LARGE
    assert await client.post("/v3/kv/txn", b'{"a":' + b"[" * 99 + b"]" * 99 + b"}") == TOO_LARGE
    assert await client.post("/v3/kv/put", {"key": "A" * limits.JSON_REQUEST_SIZE_MAX}) == TOO_LARGE


async def test_a_client_that_expects_100_continue_gets_it(client):
    client.begin("/v3/kv/range", {"Expect": "100-continue", "Content-Length": 2})
    assert await client.status() == 100

    client.writer.write(b"{}")

    assert await client.response() == (200, {})


async def test_a_stream_has_one_message_in_each_chunk_and_runs_both_ways(client):
    client.begin("/v3/old/keep", CHUNKED)
    client.send_chunk(b'{"ID": 1}{"ID": "2"}\n{"I')
    assert await client.status() == 200
    assert await client.chunk() == b'{"result":{"ID":"1"}}\n'
    assert await client.chunk() == b'{"result":{"ID":"2"}}\n'

    client.send_chunk(b'D": 3}\n')
    assert await client.chunk() == b'{"result":{"ID":"3"}}\n'
    client.send_chunk(b"")

    assert await client.chunk() == b""
    assert (await client.post("/v3/kv/put"))[0] == 200


async def test_a_streams_error_is_its_status_or_its_last_message(client):
    error = {"code": 14, "message": "etcdserver: no leader"}
    assert await client.post("/v3/keep", {"ID": -1}) == (503, error)

    client.send("/v3/keep", b'{"ID": 1}{"ID": -1}')

    assert await client.status() == 200
    assert json.loads(await client.chunk()) == {"result": {"ID": "1"}}
    assert json.loads(await client.chunk()) == {"error": error}
    assert await client.chunk() == b""


@pytest.mark.parametrize(("path", "body"), [("/v3/lock/lock", {}), ("/v3/keep", {"ID": 99})])
async def test_a_hang_up_cancels_the_handler(toys, client, path, body):
    client.send(path, body)
    await until(lambda: toys.waiting)

    client.writer.close()

    await until(lambda: toys.cleaned_up == 1)


async def test_the_deadline_and_a_stop_are_reported(toys, client):
    assert (await client.post("/v3/lock/lock", {}, {"Grpc-Timeout": "1m"}))[0] == 504

    client.send("/v3/lock/lock")
    await until(lambda: toys.waiting)
    await toys.server.stop()

    assert await client.response() == (503, {"code": 14, "message": "etcdserver: server stopped"})


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Origin": "https://page.example.org", "Content-Type": "text/plain"}, 403),
        ({"Origin": "null"}, 403),
        ({"Host": "rebound.example.org:2379"}, 403),
        ({"Host": "etcd.example.com:2379"}, 200),
        ({"Host": "127.0.0.1:2379"}, 200),
    ],
)
async def test_web_pages_are_refused(toys, client, headers, status):
    assert (await client.post("/v3/kv/put", {}, headers))[0] == status
    assert len(toys.calls) == (status == 200)


async def test_json_is_served_over_http2_too(toys):
    client = await toys.http2()
    plain = {"content-type": "text/plain"}

    streams = [
        client.begin("/v3/kv/range", b'{"limit": 1}', headers=plain),
        client.begin("/v3/keep", b'{"ID": 1}', headers=plain),
        client.begin("/v3/kv/put", b"{}", headers={**plain, "origin": "null"}),
    ]
    await client.read_until(lambda: len(client.closed) == 3)

    assert [client.headers[one][b":status"] for one in streams] == [b"200", b"200", b"403"]
    assert client.bodies[streams[0]] == b'{"kvs":[{"key":"MA=="}],"count":"1"}'
    assert client.bodies[streams[1]] == b'{"result":{"ID":"1"}}\n'


async def test_an_early_json_error_over_http2_is_not_followed_by_a_reset(toys):
    client = await toys.http2()

    stream = client.begin("/v3/nothing", b"{", end=False, headers={"content-type": "text/plain"})

    assert [await client.works(), await client.works()] == [True, True]
    assert (client.headers[stream][b":status"], stream in client.closed) == (b"501", False)


async def test_a_large_response_is_converted_in_parts_with_the_same_result():
    inner = pb.ResponseOp(response_range=keys(500, 20))
    message = pb.TxnResponse(header={"revision": 3}, succeeded=True, responses=[inner, {}])

    task = asyncio.create_task(json_codec.to_fields(message))
    turns = 0
    while not task.done():
        turns += 1
        await asyncio.sleep(0)

    assert task.result() == json_format.MessageToDict(message, preserving_proto_field_name=True)
    assert turns > 500 // limits.MESSAGES_PER_TURN


def objects(values):
    names = [
        "compare",
        "success",
        "request_put",
        "requestTxn",
        "key",
        "target",
        "lease",
        "[x]",
        '"',
    ]
    return st.dictionaries(st.sampled_from(names), values, max_size=3)


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text('{}[]",\\Aé= \ud800'),
    lambda inner: st.lists(inner, max_size=3) | objects(inner),
    max_leaves=8,
)


@settings(derandomize=True, max_examples=60, deadline=None, database=None)
@given(st.lists(objects(VALUES), max_size=3), st.integers(1, 9))
def test_any_objects_are_split_and_then_parsed_or_refused(values, step):
    texts = [json.dumps(value).encode() for value in values]
    body, splitter, found = b"".join(texts), json_codec.Splitter(), []

    for start in range(0, len(body), step):
        splitter.feed(body[start : start + step])
        found += iter(splitter.next, None)

    assert found == texts
    for text in found:
        try:
            json_codec.decode(pb.TxnRequest, text)
        except RpcError as error:
            assert error.code == 3
