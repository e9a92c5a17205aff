"""An acquire without a key against a scripted node: retries, refusals and cleanup."""

import asyncio

import pytest

from raftlock.gateways.core import errors
from raftlock_wire.messages import GrantState, Op
from raftlock_wire.status import Status
from tests.unit.gateways.rig import (
    CALLER,
    CANCELLED,
    EXPIRED,
    FORBIDDEN,
    GRANTED,
    NO_QUORUM,
    OK,
    SESSION,
    TOKEN,
    UNKNOWN,
    Gateway,
    ScriptedNode,
    counts_from_s,
    described,
    failure,
    info,
    now_s,
    simulated,
    until,
)

SHARED = ("r", 1, 0)


@simulated
async def test_an_acquire_is_one_command_and_its_lease_counts_from_the_sending():
    node = ScriptedNode(acquire=[GRANTED], delay_s=0.5)
    gateway = Gateway(node)
    await gateway.acquire("first")
    began_s = now_s()

    lease = await gateway.acquire()

    assert (lease.token, lease.ttl_ms, counts_from_s(lease)) == (TOKEN, 10_000, began_s)
    assert node.fields(Op.ACQUIRE)[1] == (SESSION, 0, 2, "r", "me", 10_000, 0, None)
    assert [sender for sender, _ in node.asked] == [None, *[("", CALLER.address)] * 2]


@simulated
async def test_a_retry_has_the_same_key_and_does_not_postpone_the_deadline():
    node, began_s = ScriptedNode(acquire=[NO_QUORUM, UNKNOWN, None, GRANTED]), now_s()

    lease = await Gateway(node).acquire()

    assert (node.names, len(set(node.fields(Op.ACQUIRE)))) == (["acquire"] * 4, 1)
    assert counts_from_s(lease) == began_s


@simulated
async def test_a_late_grant_is_renewed_before_it_counts():
    node = ScriptedNode(acquire=[None, GRANTED])

    await Gateway(node).acquire(ttl_s=1)

    assert node.names == ["acquire", "acquire", "renew"]


@pytest.mark.parametrize(
    "scripts", [{"open_session": [UNKNOWN, NO_QUORUM]}, {"acquire": [NO_QUORUM]}], ids=str
)
@simulated
async def test_an_acquire_that_no_node_accepted_is_not_taken_and_not_cancelled(scripts):
    node, began_s = ScriptedNode(**scripts), now_s()

    error = await failure(Gateway(node).acquire(wait_s=60))

    assert (error.unknown, "no leader is known" in error.why) == (False, True)
    assert ("cancel" in node.names, now_s() - began_s) == (False, pytest.approx(5))


@pytest.mark.parametrize("answer", [None, UNKNOWN])
@simulated
async def test_a_lost_answer_is_unknown_after_5_s_and_is_withdrawn(answer):
    node = ScriptedNode(acquire=[answer], cancel=[None, UNKNOWN, NO_QUORUM, CANCELLED])
    gateway, began_s = Gateway(node), now_s()

    error = await failure(gateway.acquire(wait_s=60))

    assert (error.unknown, now_s() - began_s) == (True, pytest.approx(5))
    assert gateway.router.withdrawals == 1
    await gateway.at_rest()
    assert (
        node.fields(Op.CANCEL) == [(SESSION, 0, 1)] * node.names.count("cancel") == [(7, 0, 1)] * 4
    )


@pytest.mark.parametrize(
    ("answer", "kind", "then"),
    [
        ((Status.HELD, True, 0, "other", 9, 5_000_000), errors.Held, []),
        ((Status.TIMEOUT, True, 0), errors.WaitTimedOut, ["get"]),
        ((Status.CANCELLED, True, 0), errors.Cancelled, []),
        ((Status.NOT_HELD, True, 0, 12), errors.GrantLost, []),
        ((Status.ENDING, True, 0, TOKEN), errors.ForceReleased, ["cancel"]),
        (FORBIDDEN, errors.Forbidden, []),
        ((Status.UNAUTHENTICATED, False, "who?"), errors.Unauthenticated, []),
        ((Status.QUOTA_EXCEEDED, True, "waiters", 100), errors.QuotaExceeded, []),
        ((Status.OVERLOADED, False, 20, "principal_requests_per_s", 5), errors.QuotaExceeded, []),
        ((Status.OVERLOADED, False, 60_000, "restore"), errors.NotServed, []),
        ((Status.BAD_REQUEST, True, "ttl_ms", "too long"), errors.InvalidRequest, []),
        ((Status.REFUSED, True, "other", "why"), errors.NotServed, []),
    ],
)
@simulated
async def test_each_refusal_has_its_own_error(answer, kind, then):
    node = ScriptedNode(acquire=[answer])

    error = await failure(Gateway(node).acquire())

    assert (type(error), node.names) == (kind, ["acquire", *then])


@simulated
async def test_a_refused_session_fails_the_acquires_that_wait_for_it():
    node = ScriptedNode(open_session=[(Status.QUOTA_EXCEEDED, True, "sessions", 3)])

    error = await failure(Gateway(node).acquire())

    assert (error.quota, error.limit) == ("sessions", 3)


@simulated
async def test_a_lock_in_handover_has_no_holder():
    node = ScriptedNode(acquire=[(Status.HELD, True, 0, "", 0, 0)])

    error = await failure(Gateway(node).acquire())

    assert (error.holder, error.why) == (None, "the lock is being handed over to the next waiter")


@simulated
async def test_claims_during_an_upgrade_are_not_taken():
    node = ScriptedNode(acquire_claims=[(Status.OVERLOADED, False, 100, "version")])

    error = await failure(Gateway(node).acquire(SHARED))

    assert (error.unknown, "all of its nodes are upgraded" in error.why) == (False, True)


@pytest.mark.parametrize(("last", "code"), [(CANCELLED, "forbidden"), (None, None)])
@simulated
async def test_the_refusal_of_a_second_attempt_is_reported_only_after_a_cancel(last, code):
    node = ScriptedNode(acquire=[UNKNOWN, FORBIDDEN], cancel=[UNKNOWN, last])

    error = await failure(Gateway(node).acquire())
    node.scripts["cancel"] = [CANCELLED]

    assert node.names[:4] == ["acquire", "acquire", "cancel", "cancel"]
    assert error.code == code if code else error.unknown


@pytest.mark.parametrize(
    ("shown", "released"),
    [
        (info(session=SESSION), True),
        (info(session=SESSION, state=int(GrantState.WAITING)), False),
        (info(session=1), False),
        (None, False),
    ],
)
@simulated
async def test_only_the_own_grant_of_an_expired_session_is_released(shown, released):
    """The acquire is then repeated in a new session (R9)."""
    scripts = {"acquire": [EXPIRED], "keep_alive": [EXPIRED, (*OK, 0)], "get": [(*OK, 0, shown)]}
    node = ScriptedNode(delay_s=0.1, **scripts)
    task = Gateway(node).acquire()
    await until(lambda: len(node.fields(Op.OPEN_SESSION)) == 2)
    node.scripts["acquire"] = [GRANTED]

    assert (await task).token == TOKEN
    assert (node.names[:2], "release" in node.names) == (["acquire", "get"], released)


@simulated
async def test_a_forbidden_search_for_an_orphan_is_an_unknown_outcome():
    error = await failure(Gateway(ScriptedNode(acquire=[EXPIRED], get=[FORBIDDEN])).acquire())

    assert (error.unknown, "may hold 'r'" in error.why) == (True, True)


@pytest.mark.parametrize(
    ("last", "then"),
    [(info(session=SESSION), ["release"]), (info(session=SESSION, token=0, state=3), [])],
    ids=["holder", "waiter"],
)
@simulated
async def test_an_orphan_is_sought_among_all_holders_of_a_shared_name(last, then):
    pages = [described(info(session=1, token=5), cursor="next"), described(last, cursor="more")]
    node = ScriptedNode(acquire_claims=[EXPIRED, GRANTED], describe=pages)

    await Gateway(node).acquire(SHARED)

    assert node.names[1:-1] == ["describe", "describe", *then]


@simulated
async def test_an_orphan_with_an_exclusive_claim_is_found_by_that_name():
    node = ScriptedNode(acquire_claims=[EXPIRED, GRANTED], get=[(*OK, 0, info(session=SESSION))])

    await Gateway(node).acquire(("big", 1, 0), "r")

    assert (node.names[1:-1], node.fields(Op.GET)) == (["get", "release"], [("r", False)])


@simulated
async def test_a_slot_is_not_reused_until_its_cancel_is_confirmed():
    """A CANCEL that arrived after the next acquire would have no effect, and nobody would release the lock (R3)."""
    node = ScriptedNode(acquire=[None, GRANTED], cancel=[None, CANCELLED])
    gateway = Gateway(node)
    abandoned = gateway.acquire()
    await until(lambda: node.names)
    abandoned.cancel()

    await gateway.acquire()
    await gateway.at_rest()
    await gateway.acquire()

    assert [key[1:3] for key in node.fields(Op.ACQUIRE)] == [(0, 1), (1, 1), (0, 2)]


@simulated
async def test_after_a_lost_link_an_acquire_is_repeated_with_its_key():
    node = ScriptedNode(acquire=[None, GRANTED], attach=[NO_QUORUM, (*OK, SESSION, 10_000, 0)])
    gateway = Gateway(node)
    task = gateway.acquire()
    await until(lambda: node.names)

    gateway.link.disconnect()
    gateway.link.connect()

    assert (await task).token == TOKEN
    assert (node.names, len(set(node.fields(Op.ACQUIRE)))) == (["acquire"] * 2, 1)


@pytest.mark.parametrize("was_sent", [False, True])
@simulated
async def test_without_a_link_only_an_acquire_that_was_sent_is_unknown_and_withdrawn(was_sent):
    node = ScriptedNode(acquire=[GRANTED, None])
    gateway = Gateway(node, ScriptedNode())
    await gateway.acquire("first")
    task = gateway.acquire()
    if was_sent:
        await asyncio.sleep(0.1)
    gateway.link.disconnect()

    error = await failure(task)
    gateway.link.connect()
    await gateway.at_rest()

    assert error.why == "shard 0: no node could be reached"
    assert (error.unknown, "cancel" in node.names) == (was_sent, was_sent)


@pytest.mark.parametrize("was_sent", [False, True])
@simulated
async def test_an_acquire_fails_when_its_link_is_abandoned(was_sent):
    """That happens when the number of shards changes. No timer of that link runs again."""
    node = ScriptedNode(acquire=[None], **{} if was_sent else {"open_session": [None]})
    gateway = Gateway(node)
    task = gateway.acquire()
    await asyncio.sleep(1)

    gateway.core.abandon("replaced", gateway.router.now_us())
    await asyncio.sleep(0)

    assert task.exception().unknown == was_sent
