"""Entering on an offer (P8): when a client does, until when it relies on it, and the take-up."""

import pytest

from raftlock.client.core.handles import HandleState
from raftlock.client.core.leases import READ_US, TAKE_UP_RETRY_US
from raftlock_wire.messages import Event, GrantState, Op
from raftlock_wire.status import Status
from tests.unit.client.scripted import (
    SECOND,
    SESSION,
    SESSION_MARGIN_US,
    SESSION_TTL_US,
    Scripted,
    info,
)

OFFER_END_US = 2 * SECOND - 25_000
SESSION_END_US = SESSION_TTL_US - SESSION_MARGIN_US
either_lease = pytest.mark.parametrize("ttl_ms", [0, 30_000])


def offer(client, after_us=0, count=1, **fields):
    wanted = client.queue(**{"enters_on_offer": True, **fields})
    client.wait(after_us)
    client.event(Event.OFFERED, SESSION, count, 0, 1, "r", 100, 5)
    return wanted


def entered(client, **fields):
    handle = offer(client, **fields).handle
    client.watch(handle)
    return handle


def renewal(client):
    return client.take(Op.RENEW)


def answer(client, request, status, ttl_ms=0):
    client.answer(request, Status.OK, ((int(status), None if ttl_ms else 1, 6, ttl_ms, ttl_ms),))


@pytest.mark.parametrize(
    ("ttl_ms", "end_us"), [(0, OFFER_END_US), (30_000, OFFER_END_US), (1_000, 985_000)]
)
def test_an_offer_counts_from_the_first_sending_of_its_acquire(ttl_ms, end_us):
    client = Scripted()
    handle = entered(client, after_us=400_000, ttl_ms=ttl_ms)
    assert client.ops() == [Op.RENEW]
    client.wait(3 * SECOND)

    assert client.lost == [(100, client.now_us - 3_400_000 + end_us)]
    assert handle.release_owed, "the take-up may have been applied"


def test_an_offer_in_answer_to_a_retry_counts_from_the_first_attempt():
    client = Scripted()
    wanted = client.want(ttl_ms=30_000, wait_ms=5_000, enters_on_offer=True)
    client.open()
    client.answer(client.take(Op.ACQUIRE), Status.UNKNOWN)
    client.wait(SECOND // 2)
    client.answer(client.take(Op.ACQUIRE), Status.OFFERED, 1, 100, 5)

    assert client.deadline(wanted.handle) == OFFER_END_US


@either_lease
@pytest.mark.parametrize(("late_us", "enters"), [(0, True), (1, False)])
def test_it_takes_half_of_the_offers_time_to_enter(ttl_ms, late_us, enters):
    client = Scripted()
    wanted = offer(client, after_us=OFFER_END_US - SECOND + late_us, ttl_ms=ttl_ms)

    assert (wanted.status, client.ops()) == (Status.OK if enters else None, [Op.RENEW])


@pytest.mark.parametrize(
    "fields", [{"enters_on_offer": False}, {"renews": False}, {"min_hold_ms": 60_000}]
)
def test_other_acquires_renew_first(fields):
    client = Scripted()
    wanted = offer(client, ttl_ms=30_000, **fields)

    assert (wanted.status, client.ops()) == (None, [Op.RENEW])


def test_an_offer_that_is_older_than_an_event_of_its_session_is_renewed_first():
    client = Scripted()
    wanted = client.queue(enters_on_offer=True)
    client.event(Event.LOST, SESSION, 2, "r", 100)
    client.event(Event.OFFERED, SESSION, 1, 0, 1, "r", 100, 5)

    assert (wanted.status, Op.RENEW in client.ops()) == (None, True)


@pytest.mark.parametrize(("left_us", "enters"), [(SECOND, True), (SECOND - 1, False)])
def test_an_offer_in_a_session_lasts_no_longer_than_the_session(left_us, enters):
    client = Scripted()
    client.hold(99, resource="other", ttl_ms=60_000)
    client.wait(SESSION_END_US - left_us)
    wanted = client.queue(enters_on_offer=True)
    client.event(Event.OFFERED, SESSION, 1, wanted.acquire.slot, wanted.acquire.n, "r", 100, 5)

    assert (wanted.status is Status.OK) == enters
    assert not enters or client.deadline(wanted.handle) == SESSION_END_US


@either_lease
@pytest.mark.parametrize("timer_first", [False, True])
def test_the_take_up_counts_if_it_is_read_right_after_a_stall(ttl_ms, timer_first):
    client = Scripted()
    handle = entered(client, ttl_ms=ttl_ms)
    request = renewal(client)
    client.freeze(3 * SECOND)
    if timer_first:
        client.core.tick(client.now_us)
        client.freeze(SECOND)
    assert client.deadline(handle) == OFFER_END_US
    answer(client, request, Status.OK, ttl_ms)
    client.wait(0)

    assert client.lost == []
    assert client.deadline(handle) == (30 * SECOND - 305_000 if ttl_ms else SESSION_END_US)


@pytest.mark.parametrize("why", ["no response", "seen over", "refused", "session over"])
def test_otherwise_a_stall_loses_the_offer(why):
    client = Scripted()
    handle = entered(client)
    request = renewal(client)
    client.freeze(SESSION_TTL_US if why == "session over" else 3 * SECOND)
    client.core.tick(client.now_us)
    handle.seen_over = why == "seen over"
    if why != "no response":
        answer(client, request, Status.ENDING if why == "refused" else Status.OK)
    client.wait(READ_US)

    assert handle.state is HandleState.LOST


@pytest.mark.parametrize(
    ("ttl_ms", "end_us"), [(0, SESSION_END_US), (30_000, TAKE_UP_RETRY_US + 30 * SECOND - 305_000)]
)
def test_the_take_up_is_retried_and_gives_the_whole_lease(ttl_ms, end_us):
    client = Scripted()
    handle = entered(client, ttl_ms=ttl_ms)
    client.answer(renewal(client), Status.OK, ((int(Status.UNKNOWN),),), final=False)
    assert client.deadline(handle) == OFFER_END_US
    client.wait(TAKE_UP_RETRY_US)
    answer(client, renewal(client), Status.OK, ttl_ms)
    client.wait(3 * SECOND)

    assert client.deadline(handle) == end_us
    assert (handle.rev, client.lost, client.ops()) == (6, [], [])


@either_lease
def test_a_force_released_offer_keeps_its_deadline(ttl_ms):
    client = Scripted()
    handle = entered(client, ttl_ms=ttl_ms)
    answer(client, renewal(client), Status.ENDING, ttl_ms)
    client.wait(SECOND)

    assert (client.deadline(handle), client.lost, client.ops()) == (OFFER_END_US, [], [])


def test_a_force_released_offer_still_ends_with_its_session():
    client = Scripted()
    handle = entered(client)
    answer(client, renewal(client), Status.ENDING)
    client.event(Event.SESSION_ENDED, SESSION)

    assert handle.state is HandleState.LOST


@pytest.mark.parametrize("told_by", ["event", "list"])
def test_a_take_up_that_is_answered_after_a_cut_extends_nothing(told_by):
    client = Scripted()
    handle = entered(client)
    take_up = renewal(client)
    if told_by == "event":
        client.event(Event.CUT, SESSION, 2, "r", 100)
    else:
        client.event(Event.ROUTES_LOST)
        client.wait(0)
        client.keep_alive(count=2)
        client.answer(client.take(Op.LIST), Status.OK, 0, (info(state=GrantState.ENDING),), "")
    answer(client, take_up, Status.OK)

    assert client.deadline(handle) == OFFER_END_US


@pytest.mark.parametrize("end", [Status.OK, Status.ENDING, Status.NOT_HELD, "release", "silence"])
def test_a_wait_for_the_take_up_always_ends(end):
    client = Scripted()
    handle, results = entered(client, ttl_ms=30_000), []
    client.core.after_take_up(handle, results.append)
    request = client.take(Op.RENEW)
    assert results == []
    if end == "release":
        client.core.release(handle, client.now_us)
    elif end == "silence":
        client.wait(OFFER_END_US)
    else:
        answer(client, request, end, 30_000)
    client.core.after_take_up(handle, results.append)

    assert results == [None, None]
