"""A node that sends nonsense loses its connection, and the client carries on."""

import pytest

from raftlock.client import AsyncClient
from raftlock.client.net.connection import framed
from raftlock_wire import answers, requests
from raftlock_wire.errors import BadFrame
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FakeNode
from tests.unit.client.scripted import SECOND, Scripted


class Garbling(FakeNode):
    """Its first answer to an acquire lacks the token."""

    def answer(self, request):
        if request[0] == Op.ACQUIRE and len(self.seen(Op.ACQUIRE)) == 1:
            return (int(Status.OK), True, 0)
        return super().answer(request)


async def test_acquire_is_retried_on_a_new_connection_after_a_malformed_answer(caplog):
    node = Garbling()
    try:
        async with AsyncClient(node.endpoint) as client:
            lock = await client.acquire("r")
    finally:
        node.close()

    assert (lock.token, node.connections_with(Op.ACQUIRE), caplog.text) == (1_000, {0, 1}, "")


def test_a_renewal_with_the_wrong_number_of_items_extends_nothing():
    client = Scripted()
    handle = client.hold(ttl_ms=6_000)
    deadline_us = client.deadline(handle)
    client.wait(2 * SECOND)

    with pytest.raises(BadFrame):
        client.answer(client.take(Op.RENEW), Status.OK, [(0, None, 1, 6_000, 6_000)] * 2)
    assert client.deadline(handle) == deadline_us


def test_a_call_may_build_a_typed_request():
    client, results = Scripted(), []
    until_us = client.now_us + SECOND
    client.core.request(
        lambda i: requests.Check(i, "r", 7), client.now_us, until_us, results.append
    )
    (request,) = client.sent()

    client.answer(request.fields(), Status.OK, 3)

    assert framed([request]) == framed([(int(Op.CHECK), request.id, "r", 7)])
    assert results == [answers.Checked(id=request.id, rev=3)]
