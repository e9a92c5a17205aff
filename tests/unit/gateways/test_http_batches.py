"""renew-many and release-many, against scripted shards."""

import asyncio
import json
from itertools import count
from types import SimpleNamespace

import jsonschema
import pytest

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster import batches
from raftlock.gateways.core import calls
from raftlock.gateways.core.errors import NotServed, Overloaded
from raftlock.gateways.http.endpoints import locks
from raftlock.gateways.http.parsing import bodies
from raftlock.gateways.http.problems import Problem
from raftlock.gateways.http.schemas import SCHEMAS
from raftlock_wire.messages import Op
from raftlock_wire.shards import shard_of
from raftlock_wire.status import Status
from tests.unit.gateways.rig import (
    CALLER,
    FORBIDDEN,
    NO_QUORUM,
    OK,
    UNKNOWN,
    Gateway,
    ScriptedNode,
    failure,
    now_s,
    simulated,
)

A, B, C = [name for name in map(str, range(50)) if shard_of(name, 2) == 0][:3]
OTHER = next(name for name in map(str, count()) if shard_of(name, 2) == 1)
"""A name of the second shard."""
LOST, UNDECIDED = (Status.NOT_HELD, 0), (Status.UNKNOWN,)
GRANT = {"resourceId": "r", "lockToken": 7}


def held(ttl_s=30):
    return Status.OK, None, 5, ttl_s * 1_000, ttl_s * 1_000


def items(*leases):
    return Status.OK, UNDECIDED not in leases, leases


@pytest.fixture(autouse=True)
def _no_socket(monkeypatch):
    async def read(request):
        return request.body

    async def caller_of(_request):
        return CALLER

    monkeypatch.setattr(locks, "read", read)
    monkeypatch.setattr(locks, "caller_of", caller_of)


async def post(gateway, operation, *names):
    body = {"locks": [{"resourceId": name, "lockToken": 7} for name in names]}
    handler = getattr(locks.LockHandlers(gateway.backend()), f"{operation}_many")
    response = json.loads((await handler(SimpleNamespace(body=body))).body)
    jsonschema.validate(
        response, SCHEMAS["RenewedMany" if operation == "renew" else "ReleasedMany"]
    )
    return response["locks"]


def kinds(elements):
    return [one.get("type", "ok").rpartition(":")[2] for one in elements]


def renewals(node):
    return [[name for name, _ in leases] for (leases,) in node.fields(Op.RENEW)]


@simulated
async def test_shards_are_asked_at_once_and_a_duplicate_is_sent_once():
    first = ScriptedNode(renew=[items(held(20), held(30))], delay_s=1)
    second = ScriptedNode(renew=[items(held(40))], delay_s=1)
    began_s = now_s()

    elements = await post(Gateway(first, second), "renew", A, OTHER, B, A)

    assert [one["ttl"] for one in elements] == [20, 40, 30, 20]
    assert (renewals(first), renewals(second)) == ([[A, B]], [[OTHER]])
    assert now_s() - began_s == pytest.approx(1, abs=0.01)


@simulated
async def test_each_lease_counts_from_the_attempt_that_renewed_it():
    node = ScriptedNode(renew=[items(held(), UNDECIDED), items(held())], delay_s=1)

    elements = await post(Gateway(node), "renew", A, B)

    assert renewals(node) == [[A, B], [B]]
    assert [one["expiresInMs"] for one in elements] == pytest.approx([27_695, 28_695], abs=2)


@simulated
async def test_a_failed_repeat_leaves_the_first_outcomes_and_takes_no_longer():
    node = ScriptedNode(renew=[items(held(), UNDECIDED, LOST), NO_QUORUM], delay_s=0.7)
    began_s = now_s()

    elements = await post(Gateway(node), "renew", A, B, C)

    assert kinds(elements) == ["ok", "unknown", "not-held"]
    assert now_s() - began_s == pytest.approx(5, abs=0.01)


@simulated
async def test_a_forbidden_name_does_not_refuse_the_others():
    node = ScriptedNode(renew=[FORBIDDEN, FORBIDDEN, items(held())], release=[FORBIDDEN, OK])
    gateway = Gateway(node)

    assert kinds(await post(gateway, "renew", A, B)) == ["forbidden", "ok"]
    assert kinds(await post(gateway, "release", A, B)) == ["forbidden", "ok"]


@pytest.mark.parametrize(
    ("ttl_s", "waited_s", "kind"), [(30, 5, "unavailable"), (3, 1, "unknown"), (1, 0.5, "unknown")]
)
@simulated
async def test_a_shard_that_is_down_leaves_the_other_leases_usable(ttl_s, waited_s, kind):
    gateway = Gateway(ScriptedNode(renew=[items(held(ttl_s))]), ScriptedNode(renew=[NO_QUORUM]))

    down, up = await post(gateway, "renew", OTHER, A)

    assert (kinds([down]), down["detail"][:9]) == ([kind], "shard 1: ")
    assert up["expiresInMs"] == pytest.approx(ttl_s * 990 - 5 - waited_s * 1_000, abs=2)


@simulated
async def test_a_lease_that_is_over_by_the_response_is_no_success():
    node = ScriptedNode(renew=[items(held(1), held())], delay_s=1.5)

    assert kinds(await post(Gateway(node), "renew", A, B)) == ["unknown", "ok"]


@simulated
async def test_each_release_has_its_own_outcome():
    first = ScriptedNode(release=[OK, (Status.NOT_HELD, True, 0)])
    gateway = Gateway(first, ScriptedNode(release=[None]))

    elements = await post(gateway, "release", A, OTHER, B, A)

    assert [one.get("released", one.get("outcome")) for one in elements] == [True, "unknown", False, True]  # fmt: skip


@pytest.mark.parametrize("operation", ["renew", "release"])
@simulated
async def test_a_stopping_gateway_refuses_the_whole_request(operation):
    """Only then can the server answer 425."""
    gateway = Gateway(ScriptedNode(), ScriptedNode())
    await gateway.router.withdraw(within_s=0)

    error = await failure(post(gateway, operation, A, OTHER))

    assert (type(error), error.unknown) == (NotServed, False)


@simulated
async def test_a_batch_counts_towards_shedding_by_its_size_even_after_its_caller_left():
    gateway = Gateway(ScriptedNode(release=[None]), ScriptedNode(), connections_max=16)
    many = [(A, token) for token in range(1, 100)]
    task = asyncio.create_task(batches.release(gateway.router.of, many, CALLER))
    await asyncio.sleep(0.1)
    task.cancel()

    assert kinds(await post(gateway, "release", A, OTHER)) == ["overloaded", "ok"]
    assert type(await failure(post(gateway, "release", A, B))) is Overloaded


@simulated
async def test_a_renewal_takes_a_place_in_the_window_for_each_lease(monkeypatch):
    monkeypatch.setattr(calls, "WINDOW", 6)
    node = ScriptedNode(renew=[items(held(), held(), held())], delay_s=0.1)
    router, grants = Gateway(node).router, [(A, 7), (B, 7), (C, 7)]
    callers = [CALLER] * 20 + [Caller("other", "10.0.0.1:2")]
    tasks = [asyncio.create_task(batches.renew(router.of, grants, one)) for one in callers]

    await asyncio.sleep(0.05)
    in_flight = len(node.names)
    await asyncio.gather(*tasks)

    assert in_flight == 2
    assert "other" in [sender.principal for sender, _ in node.asked[:4]]


@pytest.mark.parametrize("schema", ["Granted", "Lock"])
def test_records_may_be_sent_back(schema):
    record = dict.fromkeys(SCHEMAS[schema]["properties"], 7) | GRANT
    body = {"locks": [record, GRANT | {"lockToken": "8"}]}

    assert bodies.grants(body) == [("r", 7), ("r", 8)]
    jsonschema.validate(body, SCHEMAS["Grants"])


@pytest.mark.parametrize(
    ("given", "field"),
    [
        ([], "locks"),
        ([GRANT] * 1_001, "locks"),
        (GRANT, "locks"),
        ([GRANT, 7], "locks[1]"),
        ([GRANT, {"resourceId": "r"}], "locks[1].lockToken"),
        ([GRANT | {"lockToken": "x"}], "locks[0].lockToken"),
        ([GRANT | {"resourceId": "é" * 300}], "locks[0].resourceId"),
        ([GRANT | {"token": 7}], "locks[0].token"),
    ],
)
def test_an_invalid_element_is_named(given, field):
    with pytest.raises(Problem) as refused:
        bodies.grants({"locks": given})

    assert (refused.value.status, refused.value.extra["field"]) == (400, field)


@pytest.mark.parametrize(
    ("earlier", "forcing", "released"),
    [
        (NO_QUORUM, (), False),
        (UNKNOWN, (), None),
        (None, (), None),
        (UNKNOWN, [(7, "me", "ops", "10.0.0.1:1", "stuck", 1)], False),
    ],
)
@simulated
async def test_a_repeated_release_does_not_claim_that_the_lock_was_lost(earlier, forcing, released):
    gateway = Gateway(ScriptedNode(release=[earlier, (Status.NOT_HELD, True, 0, *forcing)]))

    [result] = await post(gateway, "release", A)

    assert result["released"] is released
