"""A client pauses its requests in order to move to a distant leader."""

import random

from raftlock.client.core.retry import Call, Calls


def test_a_call_that_is_held_back_is_sent_afterwards():
    calls = Calls(random.Random(1))
    calls.got_connection()
    calls.hold_back(holds=True)
    calls.start(Call(lambda request_id: (0, request_id), lambda *_: True), 5)
    calls.tick(6)
    assert (calls.outbox, calls.next_deadline_us()) == ([], None)

    calls.hold_back(holds=False)
    calls.tick(7)
    assert calls.outbox == [(0, 1)]
