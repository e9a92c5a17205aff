"""An acquire that waits, against a scripted node: offers, callers who leave, and the end of the wait."""

import asyncio

import pytest

from raftlock.gateways.core import errors
from raftlock_wire.messages import Event
from raftlock_wire.status import Status
from tests.unit.gateways.rig import (
    CANCELLED,
    EXPIRED,
    FORBIDDEN,
    GRANTED,
    NO_QUORUM,
    OFFER,
    OFFERED,
    OK,
    QUEUED,
    ROUTES_LOST,
    SESSION,
    TIMED_OUT,
    TOKEN,
    UNKNOWN,
    Gateway,
    ScriptedNode,
    counts_from_s,
    failure,
    info,
    now_s,
    renewed,
    simulated,
)

FORCING = (TOKEN, "me", "ops", "10.0.0.1:1", "stuck", 5)


async def waiting(node, *, for_s=1, wait_s=30):
    task = Gateway(node).acquire(wait_s=wait_s)
    await asyncio.sleep(for_s)
    return task


def miss_an_event(node):
    node.scripts["keep_alive"] = [(*OK, 1)]
    node.push(ROUTES_LOST)


@simulated
async def test_an_offer_is_accepted_before_it_is_reported():
    """The lease counts from the attempt that was answered (L10)."""
    node = ScriptedNode(acquire=[QUEUED], renew=[UNKNOWN, renewed()])
    task = await waiting(node, for_s=20)

    node.push(OFFERED)

    assert (counts_from_s(await task), node.names) == (now_s(), ["acquire", "renew", "renew"])


@pytest.mark.parametrize("is_missed", [False, True])
@pytest.mark.parametrize(("waited_s", "renews"), [(1, False), (6, True)])
@simulated
async def test_a_grant_after_a_wait_counts_from_the_first_attempt(is_missed, waited_s, renews):
    """With under half of its TTL left, it is renewed first (L10)."""
    node, began_s = ScriptedNode(acquire=[QUEUED, GRANTED]), now_s()
    task = await waiting(node, for_s=waited_s)

    miss_an_event(node) if is_missed else node.push((*OFFERED, True))

    assert counts_from_s(await task) == (now_s() if renews else began_s)
    assert ("renew" in node.names) == renews


@pytest.mark.parametrize(
    ("answer", "shown", "cancels"),
    [
        ((*OK, [(Status.NOT_HELD, 77)]), {"current_token": 77}, False),
        ((*OK, [(Status.ENDING, None, 5, 10_000, 9, FORCING)]), {"code": "ending"}, True),
        ((*OK, [(Status.FORBIDDEN, "not you")]), {"code": "forbidden"}, True),
        (FORBIDDEN, {"code": "forbidden", "why": "not you"}, True),
        (NO_QUORUM, {"unknown": True, "why": "no leader is known"}, True),
        ((Status.OVERLOADED, False, 700, "queue"), {"unknown": True, "retry_after_ms": 700}, True),
    ],
)
@simulated
async def test_an_offer_that_cannot_be_accepted_is_no_grant(answer, shown, cancels):
    """It is never reported as not taken either: the acquire was."""
    node = ScriptedNode(acquire=[OFFER], renew=[answer])

    error = await failure(Gateway(node).acquire(wait_s=30))

    assert {name: getattr(error, name, None) for name in shown} == shown
    assert ("cancel" in node.names) == cancels


@simulated
async def test_a_waiter_whose_repeat_is_forbidden_is_withdrawn():
    node = ScriptedNode(acquire=[QUEUED, FORBIDDEN])
    task = await waiting(node)

    miss_an_event(node)

    assert (await failure(task)).code == "forbidden"
    assert node.names == ["acquire", "acquire", "cancel"]


@simulated
async def test_a_waiter_whose_repeat_finds_no_quorum_is_never_reported_as_not_taken():
    node = ScriptedNode(acquire=[QUEUED, NO_QUORUM], cancel=[NO_QUORUM])
    task = await waiting(node)

    miss_an_event(node)

    assert (await failure(task)).unknown
    node.scripts["cancel"] = [CANCELLED]


@simulated
async def test_a_caller_who_hangs_up_is_withdrawn_until_that_is_confirmed():
    node = ScriptedNode(acquire=[QUEUED], cancel=[NO_QUORUM, None, CANCELLED])

    (await waiting(node)).cancel()
    await asyncio.sleep(30)

    assert node.names == ["acquire", "cancel", "cancel", "cancel"]


@pytest.mark.parametrize(
    ("answer", "holder"),
    [
        ((*OK, 0, info(session=8, token=77)), errors.Holder("me", 77, 1_700_000_000_000_000)),
        ((*OK, 0, info(session=8, state=1)), None),
        ((*OK, 0, None), None),
        (FORBIDDEN, None),
        (None, None),
    ],
)
@simulated
async def test_a_timeout_follows_a_confirmed_cancel_and_names_the_holder(answer, holder):
    node = ScriptedNode(acquire=[QUEUED], cancel=[UNKNOWN, CANCELLED], get=[answer])
    began_s = now_s()

    error = await failure(Gateway(node).acquire(wait_s=2))

    assert (error.code, error.holder) == ("timeout", holder)
    assert node.names == ["acquire", "cancel", "cancel", "get"]
    assert 2 < now_s() - began_s < 3.1


@simulated
async def test_a_cancel_without_an_answer_is_unknown_and_goes_on():
    node, began_s = ScriptedNode(acquire=[QUEUED], cancel=[None] * 3 + [CANCELLED]), now_s()

    error = await failure(Gateway(node).acquire(wait_s=1))

    assert (error.unknown, now_s() - began_s) == (True, pytest.approx(6))


@simulated
async def test_a_keep_alive_reveals_a_missed_offer():
    node = ScriptedNode(acquire=[QUEUED, OFFER], keep_alive=[(*OK, 0)] * 9 + [(*OK, 1)])

    lease = await Gateway(node).acquire(wait_s=300)

    assert (lease.token, node.names) == (TOKEN, ["acquire", "acquire", "renew"])


@simulated
async def test_a_waiter_whose_session_expires_does_not_join_the_queue_again():
    node = ScriptedNode(acquire=[QUEUED, GRANTED], keep_alive=[EXPIRED])

    error = await failure(Gateway(node).acquire(wait_s=60))

    assert (error.code, node.names) == ("cancelled", ["acquire", "get"])


@pytest.mark.parametrize("late", [OFFERED, TIMED_OUT])
@simulated
async def test_a_late_event_of_the_slots_previous_acquire_does_not_end_a_wait(late):
    """Its token would renew another caller's lock, and report it as this one's."""
    node = ScriptedNode(acquire=[GRANTED, QUEUED])
    gateway = Gateway(node)
    await gateway.acquire()
    task = gateway.acquire(wait_s=30)

    for event in (late, (0, int(Event.OFFERED), SESSION, 2, 0, 2, "r", TOKEN + 1, 6)):
        await asyncio.sleep(1)
        node.push(event)

    assert (await task).token == TOKEN + 1
