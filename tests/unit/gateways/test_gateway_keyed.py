"""Acquires with an idempotency key, in one command and in the two that an upgrade falls back to."""

import asyncio

import pytest

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster import grants
from raftlock.gateways.core import calls, errors
from raftlock.gateways.core.keyed import nonce_of
from raftlock.locks import VERSIONS
from raftlock_wire import requests as r
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.gateways.rig import (
    CALLER,
    EXPIRED,
    FORBIDDEN,
    GRANTED,
    NO_QUORUM,
    OK,
    QUEUED,
    SESSION,
    TIMED_OUT,
    TOKEN,
    UNKNOWN,
    Cluster,
    Gateway,
    ScriptedNode,
    counts_from_s,
    failure,
    now_s,
    renewed,
    simulated,
    terms,
    until,
)
from tests.unit.replica.kit import commands_of

OLD = {number: VERSIONS[number] for number in VERSIONS if number < 12}
LACKS = (Status.OVERLOADED, False, 100, "version")
REPEATED, KEYED_QUEUED = (*GRANTED, True), (*QUEUED, SESSION)
both_ways = pytest.mark.parametrize("versions", [VERSIONS, OLD], ids=["one command", "two"])


async def release(gateway, lease):
    await grants.release(gateway.client, r.Release(0, lease.resource, lease.token), CALLER)


def logged(cluster):
    return [command[0] for data in cluster.logged() for command in commands_of(data)]


# Against real replicas


@simulated
async def test_a_key_takes_one_command():
    cluster = Cluster()
    before, began_s = len(logged(cluster)), now_s()

    lease = await Gateway(cluster.node()).acquire(key="k")

    assert (logged(cluster)[before:], counts_from_s(lease)) == ([Op.ACQUIRE_KEYED], began_s)


@both_ways
@simulated
async def test_a_repeat_through_any_gateway_renews_the_same_grant(versions):
    cluster = Cluster(versions=versions)
    one, other = Gateway(cluster.node()), Gateway(cluster.node())
    first = await one.acquire(key="k")
    await asyncio.sleep(3)

    again = await other.acquire(key="k")
    await asyncio.sleep(again.deadline_us / 1e6 - now_s())

    assert again.deadline_us - first.deadline_us > 3e6
    assert first.token == again.token == cluster.holder().token


@both_ways
@simulated
async def test_a_key_is_its_callers_and_remembers_its_outcome(versions):
    gateway = Gateway(Cluster(versions=versions).node())
    lease = await gateway.acquire(key="k")
    stranger = await failure(gateway.acquire(key="k", caller=Caller("ann", "10.0.0.1:1")))
    reused = await failure(gateway.acquire(key="k", ttl_s=11))
    await release(gateway, lease)

    ended = await failure(gateway.acquire(key="k"))

    assert [type(one) for one in (stranger, reused, ended)] == [
        errors.Held,
        errors.KeyReused,
        errors.GrantLost,
    ]


@both_ways
@pytest.mark.parametrize("links", [1, 2])
@pytest.mark.parametrize("waited_s", [0.05, 7])
@simulated
async def test_two_requests_of_a_waiting_key_get_the_same_grant(versions, links, waited_s):
    """On two links, only one gets the event."""
    cluster = Cluster(versions=versions)
    gateways = [Gateway(cluster.node()) for _ in range(links)]
    lease = await gateways[0].acquire()
    tasks = [gateways[n].acquire(key="k", wait_s=30) for n in (0, -1)]
    await asyncio.sleep(waited_s)

    await release(gateways[0], lease)

    assert [(await task).token for task in tasks] == [cluster.holder().token] * 2


@both_ways
@simulated
async def test_a_waiter_keeps_its_place_when_its_caller_leaves(versions):
    cluster = Cluster(versions=versions)
    one, other = Gateway(cluster.node()), Gateway(cluster.node())
    lease = await one.acquire()
    left = one.acquire(key="k", wait_s=30)
    await asyncio.sleep(1)
    behind = one.acquire(wait_s=3)
    left.cancel()
    await asyncio.sleep(1)
    back = other.acquire(key="k", wait_s=30)
    await asyncio.sleep(1)

    await release(one, lease)

    assert (await back).token == (await failure(behind)).holder.token


@both_ways
@simulated
async def test_a_waiter_finds_the_grant_that_it_missed_without_a_link(versions):
    cluster = Cluster(versions=versions)
    gateway, other = Gateway(cluster.node()), Gateway(cluster.node())
    lease = await other.acquire()
    task = gateway.acquire(key="k", wait_s=30)
    await asyncio.sleep(1)
    gateway.link.disconnect()
    await release(other, lease)

    gateway.link.connect()

    assert (await task).token == cluster.holder().token


@both_ways
@simulated
async def test_the_leader_ends_the_wait(versions):
    cluster = Cluster(versions=versions)
    gateway = Gateway(cluster.node())
    lease = await gateway.acquire()

    error = await failure(gateway.acquire(key="k", wait_s=1))

    assert (error.code, error.holder.token) == ("timeout", lease.token)
    assert Op.CANCEL not in logged(cluster)


# Against a scripted node


@simulated
async def test_a_repeat_has_the_leases_present_ttl():
    """The holder may have shortened it."""
    node = ScriptedNode(acquire_keyed=[REPEATED], renew=[renewed(ttl_s=10)])

    lease = await Gateway(node).acquire(key="k", ttl_s=3_600)

    assert (lease.ttl_ms, counts_from_s(lease)) == (10_000, now_s())


@pytest.mark.parametrize(
    ("scripts", "unknown"),
    [
        ({"acquire_keyed": [NO_QUORUM]}, False),
        ({"acquire_keyed": [None]}, True),
        ({"acquire_keyed": [UNKNOWN, NO_QUORUM]}, True),
        ({"acquire_keyed": [UNKNOWN, (Status.QUOTA_EXCEEDED, False, "principal_locks", 1)]}, True),
        ({"acquire_keyed": [REPEATED], "renew": [NO_QUORUM]}, True),
        ({"acquire_keyed": [REPEATED], "renew": [FORBIDDEN]}, True),
        ({"acquire_keyed": [KEYED_QUEUED, NO_QUORUM], "keep_alive": [(*OK, 1)]}, True),
        ({"acquire_keyed": [LACKS], "open_session": [NO_QUORUM]}, False),
        ({"acquire_keyed": [LACKS], "acquire": [NO_QUORUM]}, False),
        ({"acquire_keyed": [LACKS], "acquire": [UNKNOWN, NO_QUORUM]}, True),
        ({"acquire_keyed": [UNKNOWN, LACKS], "open_session": [NO_QUORUM]}, True),
    ],
)
@simulated
async def test_an_outcome_is_unknown_if_any_attempt_may_count_and_is_never_cancelled(
    scripts, unknown
):
    node = ScriptedNode(**scripts)

    error = await failure(Gateway(node).acquire(key="k", wait_s=30))

    assert (error.unknown, "cancel" in node.names) == (unknown, False)


@simulated
async def test_the_fallback_counts_its_attempts_while_the_window_is_full(monkeypatch):
    monkeypatch.setattr(calls, "WINDOW", 1)
    node = ScriptedNode(acquire_keyed=[LACKS], acquire=[UNKNOWN, NO_QUORUM])
    gateway = Gateway(node)
    task = gateway.acquire(key="k")
    other = asyncio.create_task(grants.release(gateway.client, r.Release(0, "r", 1), CALLER))

    assert (await failure(task)).unknown
    await other


@pytest.mark.parametrize("events", [[TIMED_OUT], []], ids=["confirmed", "unconfirmed"])
@simulated
async def test_a_wait_does_not_time_out_before_the_leader_says_so(events):
    node, began_s = ScriptedNode(acquire_keyed=[KEYED_QUEUED]), now_s()
    task = Gateway(node).acquire(key="k", wait_s=1)
    await asyncio.sleep(2)
    for event in events:
        node.push(event)

    error = await failure(task)

    expected = (errors.WaitTimedOut, 2) if events else (errors.WaitUnconfirmed, 6)
    assert (type(error), round(now_s() - began_s, 3)) == expected


@simulated
async def test_a_waiter_fails_when_its_cluster_is_replaced():
    gateway = Gateway(node := ScriptedNode(acquire_keyed=[KEYED_QUEUED]))
    task = gateway.acquire(key="k", wait_s=30)
    await until(lambda: "keep_alive" in node.names)

    gateway.link.disconnect()
    gateway.link.connect("another")

    assert (await failure(task)).why == "its cluster was replaced"


@pytest.mark.parametrize(
    ("scripts", "names"),
    [
        pytest.param({"acquire": [GRANTED]}, "acquire renew", id="old throughout"),
        pytest.param({"open_session": [LACKS]}, "acquire_keyed", id="upgraded meanwhile"),
        pytest.param({"acquire": [EXPIRED]}, "acquire acquire_keyed", id="expired meanwhile"),
        pytest.param(
            {"acquire": [QUEUED, GRANTED], "keep_alive": [(*OK, 1)]},
            "acquire keep_alive acquire renew",
            id="waiting",
        ),
    ],
)
@simulated
async def test_the_fallback_keeps_its_nonce_and_never_releases(scripts, names):
    node = ScriptedNode(acquire_keyed=[LACKS, GRANTED], **scripts)

    lease = await Gateway(node).acquire(key="k", wait_s=30)

    assert (lease.token, node.names) == (TOKEN, ["acquire_keyed", "open_session", *names.split()])
    assert (
        len({one[0] for one in node.fields(Op.ACQUIRE_KEYED) + node.fields(Op.OPEN_SESSION)}) == 1
    )
    assert {one[:3] for one in node.fields(Op.ACQUIRE)} <= {(SESSION, 0, 1)}


@pytest.mark.parametrize(
    ("principal", "certificate", "credential", "nonce"),
    [
        pytest.param("", "", None, "79cabcac6bc029a2e659e98f52563d8d", id="anonymous"),
        pytest.param("web", "web", None, "cdfc9bb26094c25573cb007cbc6b8159", id="certificate"),
        pytest.param("ops", "", "s3cret", "734438b449ad14e935ceabd24b00bbad", id="API key"),
        pytest.param("ops", "web", "s3cret", "9a8ce4321ea3dc681fd572afe7ca1015", id="both"),
        pytest.param("jwt:ci/ann", "web", "a.b.c", "dc2b5337aa7564732769856cab9095e2", id="JWT"),
        pytest.param("jwt:ci/ann", "", "d.e.f", "dc2b5337aa7564732769856cab9095e2", id="refreshed"),
    ],
)
@simulated
async def test_the_nonce_is_that_of_release_0_2_0(principal, certificate, credential, nonce):
    """The expected values were computed by that release."""
    node = ScriptedNode(acquire_keyed=[GRANTED])
    caller = Caller(principal, "10.0.0.1:1", certificate, credential)

    await Gateway(node).acquire(key="k", caller=caller)

    assert node.fields(Op.ACQUIRE_KEYED)[0][0].hex() == nonce


def test_the_parts_of_a_nonce_do_not_run_together():
    parts = [("a", "k"), ("b", "k"), ("a", "l"), ("ak", ""), ("", "ak")]

    assert len({nonce_of(*one) for one in parts}) == len(parts)


# Cancels


@simulated
async def test_a_cancel_ends_a_wait_at_another_gateway():
    cluster = Cluster()
    one, other = Gateway(cluster.node()), Gateway(cluster.node())
    held = await one.acquire()
    waiting = one.acquire(key="k", wait_s=60)
    await asyncio.sleep(1)

    await Gateway(cluster.node()).client.cancel(terms(wait_s=60), CALLER, "k")

    with pytest.raises(errors.Cancelled):
        await asyncio.wait_for(waiting, 1)
    await release(one, held)
    with pytest.raises(errors.Cancelled):
        await other.acquire(key="k", wait_s=60)
    await other.acquire()


@simulated
async def test_a_caller_cannot_cancel_the_same_key_of_another():
    gateway = Gateway(Cluster().node())
    lease = await gateway.acquire(key="k")

    await gateway.client.cancel(terms(), Caller("eve", "192.0.2.9:1"), "k")

    assert (await gateway.acquire(key="k")).token == lease.token


@pytest.mark.parametrize(
    "answer",
    [
        LACKS,
        (Status.BAD_REQUEST, False, "code", "unknown"),
        (Status.QUOTA_EXCEEDED, False, "principal_sessions", 2),
    ],
    ids=["before the switch", "an old node", "no room"],
)
@simulated
async def test_a_cancel_that_cannot_be_recorded_yet_is_to_be_repeated(answer):
    node = ScriptedNode(cancel_keyed=[answer])

    with pytest.raises(errors.NotServed):
        await Gateway(node).client.cancel(terms(), CALLER, "k")
