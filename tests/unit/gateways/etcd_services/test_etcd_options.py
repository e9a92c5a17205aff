"""No field of any request is ignored: another value changes what the node is asked, or the answer."""

import asyncio
import copy
import re

import pytest
from msgspec.msgpack import decode
from msgspec.structs import replace

from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import RpcError, Unary
from raftlock.gateways.etcd.services import watches
from raftlock.replica.clients.frames import DISK_FULL
from raftlock_wire.messages import Op
from tests.unit.gateways.etcd_services.rig import CALL, Client, simulated

LEADER = {"name": b"e", "key": b"e/1", "rev": 1, "lease": 1}
WATCH = {"key": b"a", "range_end": b"c"}
EXAMPLES = {
    pb.RangeRequest: [{"key": b"a"}],
    pb.PutRequest: [{"key": b"a"}],
    pb.DeleteRangeRequest: [{"key": b"a"}],
    pb.TxnRequest: [
        {"compare": [{"key": b"a", "target": target, field: value}]}
        for target, field, value in [
            ("VERSION", "version", 1),
            ("CREATE", "create_revision", 1),
            ("MOD", "mod_revision", 1),
            ("VALUE", "value", b"v"),
            ("LEASE", "lease", 1),
        ]
    ]
    + [{"success": [{"request_put": {"key": b"a"}}], "failure": [{"request_range": {"key": b"a"}}]}]
    + [{"success": [{"request_delete_range": {"key": b"a"}}, {"request_txn": {}}]}],
    pb.WatchRequest: [
        {"create_request": WATCH},
        {"cancel_request": {"watch_id": 7}},
        {"progress_request": {}},
    ],
    pb.AlarmRequest: [{"alarm": "NOSPACE"}],
    pb.LeaseGrantRequest: [{"TTL": 60}],
    pb.LockRequest: [{"lease": 1}],
    pb.CampaignRequest: [{"lease": 1}],
    pb.UnlockRequest: [{"key": b"a"}],
    pb.ProclaimRequest: [{"leader": LEADER}],
    pb.ResignRequest: [{"leader": LEADER}],
}
"""Requests in which every field matters, where the empty one will not do."""
WITHOUT_EFFECT = {
    "CompactionRequest.physical": "there is nothing to wait for: events are forgotten at once",
    "AlarmRequest.memberID": "as in etcd, it is for the actions that are refused here",
    "AuthenticateRequest.name": "the password is a key, which names its owner",
    "LeaderKey.name": "as in etcd, the key identifies the leader",
}


def variants(request):
    """Yield the name of a field, and the request with another value in it. Messages within count too."""
    for field in request.DESCRIPTOR.fields:
        name, value = f"{request.DESCRIPTOR.name}.{field.name}", getattr(request, field.name)
        if field.containing_oneof and not request.HasField(field.name):
            continue
        changed = copy.deepcopy(request)
        if field.message_type:
            changed.ClearField(field.name)
        elif field.is_repeated:
            getattr(changed, field.name).append(0)
        else:
            step = {bytes: b"x", str: "x"}.get(type(value), 1)
            setattr(changed, field.name, not value if type(value) is bool else value + step)
        yield name, changed
        if field.message_type:
            for at, inner in enumerate(value if field.is_repeated else [value]):
                for name, other in variants(inner):
                    changed = copy.deepcopy(request)
                    place = getattr(changed, field.name)
                    (place[at] if field.is_repeated else place).CopyFrom(other)
                    yield name, changed


def fields_within(message, found):
    for field in message.fields:
        if (name := f"{message.name}.{field.name}") not in found:
            found.add(name)
            if field.message_type:
                fields_within(field.message_type, found)
    return found


def without_numbers(response):
    """Return what an answer says apart from revisions and indexes, which differ from call to call."""
    return [line for line in str(response).splitlines() if not re.search("revision|Index", line)]


async def outcome(rig, method, request, gateway):
    """Return what the node was asked first, or else the answers."""
    await rig.leader.kv.delete_range(CALL, pb.DeleteRangeRequest(key=b"\0", range_end=b"\0"))
    sent, is_watch = len(gateway.link.frames), type(request) is pb.WatchRequest
    if isinstance(method, Unary):
        try:
            answers = [await method.handler(CALL, request)]
        except RpcError as error:
            answers = [error]
    else:
        idle = pb.WatchRequest(create_request={"key": b"idle", "watch_id": 7})
        client = Client(method.handler, *[idle] * is_watch, request)
        answers = await client.rest(0.05)
        if is_watch:
            puts = [{"request_put": {"key": key}} for key in (b"a", b"b", b"c")]
            for _ in range(2):
                await rig.leader.kv.txn(CALL, pb.TxnRequest(success=puts))
                answers += await client.rest(0.05)
            answers += await client.rest(1.5 * watches.PROGRESS_NOTIFY_S)
        client.call.cancel()
        await asyncio.gather(client.call, return_exceptions=True)
    # The node's own tests cover what it does with a request. A watch's options are the gateway's.
    first = [] if is_watch else asked(gateway, sent)[:1]
    return [[code, *fields] for code, _, *fields in first] or list(map(without_numbers, answers))


def asked(gateway, since):
    requests = [one for frame in gateway.link.frames[since:] for one in decode(frame)[1]]
    return [one for one in requests if one[0] != Op.NODE_STATUS]


@pytest.mark.slow
@simulated
async def test_every_field_of_every_request_is_honoured_or_refused(rig, monkeypatch):
    monkeypatch.setattr(watches, "FRAGMENT_SIZE", 1)
    monkeypatch.setattr(watches, "PROGRESS_NOTIFY_S", 0.2)
    gateway = rig.gateway(rig.leader.node)
    monkeypatch.setattr(gateway.cluster, "_order", replace(gateway.cluster._order, access="file"))
    local = rig.nodes.replicas[gateway.node].admission._local
    status = local._status
    monkeypatch.setattr(local, "_status", lambda: {**status(), "full": DISK_FULL})
    await gateway.get(b"connect")
    known, effective = set(), set()
    for method in gateway.declare().methods:
        kind = method.request_type
        fields_within(kind.DESCRIPTOR, known)
        for fields in EXAMPLES.get(kind, [{}]):
            request = kind(**fields)
            usual = await outcome(rig, method, request, gateway)
            assert usual == await outcome(rig, method, request, gateway), request
            for name, changed in variants(request):
                if name not in effective and usual != await outcome(rig, method, changed, gateway):
                    effective.add(name)

    assert known - effective == WITHOUT_EFFECT.keys()
