"""A minimum hold, against a lease that is kept as a leader keeps it: it ends neither early nor late."""

import pytest

from raftlock.client.core.handles import HandleState
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.scripted import SECOND, START_US, Scripted

MINUTE = 60 * SECOND


class Held:
    """One client that holds a lease, and a node that answers at once."""

    def __init__(self, *, ttl_us, hold_us):
        self.client = Scripted()
        self.handle = self.client.hold(ttl_ms=ttl_us // 1_000, min_hold_ms=hold_us // 1_000)
        self.hold_us = hold_us
        self.ttl_us = self.end_us = max(ttl_us, hold_us)
        """When the node would free the name, counted from the grant."""
        self.rev = 1
        self.requests = []

    def serve(self):
        client, now_us = self.client, self.client.now_us - START_US
        for request in client.sent():
            op = Op(request[0])
            if op in (Op.KEEP_ALIVE, Op.CLOSE_SESSION):
                client.answer(request, Status.OK, 0)
                continue
            self.requests.append(op)
            if op is Op.CHANGE_TTL and request[5] != self.rev:
                client.answer(request, Status.HELD, self.rev, self.ttl_us // 1_000)
                continue
            if op is Op.CHANGE_TTL:
                self.rev, self.ttl_us = self.rev + 1, request[4] * 1_000
            terms = (self.rev, self.ttl_us // 1_000)
            fields = (((Status.OK, None, *terms, 0),),) if op is Op.RENEW else terms
            self.end_us = now_us + (0 if op is Op.RELEASE else self.ttl_us)
            client.answer(request, Status.OK, *fields)
            assert self.end_us >= self.hold_us, "a crash now would free the name early"

    def run(self, duration_us):
        client = self.client
        end_us = client.now_us + duration_us
        self.serve()
        while client.now_us < end_us:
            client.wait(max(0, min(client.next_us() or end_us, end_us) - client.now_us))
            self.serve()


@pytest.mark.parametrize(
    ("ttl_us", "hold_us"),
    [(10 * SECOND, 55 * MINUTE), (SECOND // 10, 10 * MINUTE), (10 * SECOND, 2 * SECOND)],
)
def test_a_job_that_outlasts_the_hold_ends_up_with_an_ordinary_lease(ttl_us, hold_us):
    """A long lease's margin is above the TTL in the first two cases."""
    held = Held(ttl_us=ttl_us, hold_us=hold_us)
    held.run(hold_us + 2 * ttl_us)

    assert (held.handle.state, held.ttl_us) == (HandleState.HELD, ttl_us)
    assert held.requests[-1] is Op.RENEW
    assert held.requests.count(Op.CHANGE_TTL) <= 3
    held.client.core.release(held.handle, held.client.now_us)
    held.serve()
    assert held.requests[-1] is Op.RELEASE


@pytest.mark.parametrize("how", ["release", "close"])
@pytest.mark.parametrize("hold_us", [5 * SECOND, MINUTE])
def test_a_job_that_ends_early_leaves_a_lease_that_ends_with_the_hold(how, hold_us):
    held = Held(ttl_us=10 * SECOND, hold_us=hold_us)
    held.run(4 * SECOND)
    if how == "close":
        held.client.core.close(held.client.now_us)
    else:
        held.client.core.release(held.handle, held.client.now_us)
    held.rev += 1  # A logged renewal that was still in flight.
    held.run(2 * MINUTE)

    assert held.end_us == hold_us


def test_a_missed_event_does_not_start_the_hold_again():
    held = Held(ttl_us=10 * SECOND, hold_us=MINUTE)
    held.client.wait(4 * SECOND)
    held.client.keep_alive(count=1)
    held.client.answer(held.client.take(Op.LIST), Status.OK, 0, (), "")
    held.run(SECOND)

    assert (held.requests, held.end_us) == ([Op.CHANGE_TTL], MINUTE)


def test_a_shorter_ttl_takes_effect_only_after_the_hold():
    held = Held(ttl_us=10 * SECOND, hold_us=MINUTE)
    held.client.change(held.handle, 1_000)
    held.serve()
    held.run(MINUTE + 5 * SECOND)

    assert (held.handle.state, held.ttl_us) == (HandleState.HELD, SECOND)


def test_a_hold_that_was_force_released_is_not_extended():
    client = Scripted()
    handle = client.hold(ttl_ms=1_500, min_hold_ms=3_000)
    client.wait(2 * SECOND)
    client.answer(client.take(Op.CHANGE_TTL), Status.ENDING, 0)
    forcing = (100, "me", "", "10.0.0.9:5", "stuck", 0)
    client.answer(client.take(Op.RENEW), Status.OK, ((Status.ENDING, None, 2, 3_000, 9, forcing),))
    client.wait(SECOND)

    assert (handle.state, handle.forcing.reason, client.ops()) == (HandleState.LOST, "stuck", [])
