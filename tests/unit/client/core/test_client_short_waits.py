"""What a client makes of the event that ends its wait (L10)."""

import pytest

from raftlock.client.core.handles import margin_us
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.client.scripted import SECOND, SESSION, Scripted

TTL_US = 6 * SECOND


def serve(client, *held, count=1):
    client.event(Event.OFFERED, SESSION, count, 0, 1, "r", 100, 5, *held)


def test_a_grant_counts_from_the_first_sending_of_its_acquire_and_needs_no_renewal():
    client = Scripted()
    wanted = client.queue(ttl_ms=6_000)
    client.wait(SECOND)

    serve(client, True)
    client.wait(SECOND // 2)

    assert client.deadline(wanted.handle) == TTL_US - margin_us(TTL_US)
    assert client.ops() == []


@pytest.mark.parametrize(
    ("held", "waited_us"),
    [((True,), TTL_US // 2), ((False,), 0), ((), 0)],
    ids=["a grant with under half its TTL left", "an offer", "an older server's offer"],
)
def test_the_lock_is_renewed_before_it_is_used(held, waited_us):
    client = Scripted()
    wanted = client.queue(ttl_ms=6_000)
    client.wait(waited_us)

    serve(client, *held)
    assert wanted.result is None
    client.answer(client.take(Op.RENEW), Status.OK, [(Status.OK, None, 6, 6_000, 6_000)])

    assert client.deadline(wanted.handle) == waited_us + TTL_US - margin_us(TTL_US)


def test_a_session_bound_grant_needs_no_renewal():
    client = Scripted()
    wanted = client.queue()

    serve(client, True)

    assert (wanted.handle.in_session, client.ops()) == (True, [])


def test_a_session_bound_grant_that_a_later_event_may_have_ended_is_not_relied_on():
    client = Scripted()
    wanted = client.queue()
    client.event(Event.LOST, SESSION, 2, "r", 100)

    serve(client, True, count=1)
    client.answer(client.take(Op.RENEW), Status.OK, [(Status.NOT_HELD, 0)])

    assert wanted.status is Status.NOT_HELD
