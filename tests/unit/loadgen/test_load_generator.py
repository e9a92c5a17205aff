"""The load generator of `raftlock bench`: what it sends, what it counts, and that it ends."""

from typing import Any

import msgpack
import pytest

from raftlock.loadgen.connection import OWN_IDS, LeanConnection, open_all
from raftlock.loadgen.load import LoadConnection, Tally, Terms, run_load
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.granting_node import GrantingNode, Hesitant


async def test_a_session_opens_through_an_election_with_the_same_nonce() -> None:
    async with (node := Hesitant()).serving() as endpoint:
        (connection,) = await open_all(endpoint, lambda _: LeanConnection(), 1)
        connection.close()

    first, second = node.sent(Op.OPEN_SESSION)
    assert (first, connection.session) == (second, 1)


async def test_a_load_counts_each_operation_and_its_latency() -> None:
    async with GrantingNode().serving() as endpoint:
        tally, took = await run_load(endpoint, connections=3, depth=4, seconds=1.0, warmup=0)

    assert tally.operations == len(tally.latencies) > 0
    assert (took >= 1.0, tally.statuses, tally.token_errors) == (True, {}, 0)


async def test_a_load_counts_and_repeats_what_was_not_final() -> None:
    async with Hesitant().serving() as endpoint:
        tally, _ = await run_load(endpoint, connections=1, depth=2, seconds=1.5, warmup=0)

    assert (tally.operations > 0, [*tally.statuses], tally.token_errors) == (True, ["NO_QUORUM"], 0)


@pytest.mark.parametrize(("new_names", "names"), [(False, 12), (True, 120)])
async def test_a_load_releases_what_it_acquired_also_with_new_names(
    new_names: bool, names: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    frames: list[list[Any]] = []
    connection = LoadConnection(0, 12, Tally(), new_names=new_names)
    monkeypatch.setattr(connection, "send", frames.append)

    connection.start()
    for token in range(1, 20):
        connection.answered([(request[1], Status.OK, True, 0, token) for request in frames[-1]])

    acquired = [request[5] for frame in frames[::2] for request in frame]
    released = [request[2] for frame in frames[1::2] for request in frame]
    assert (released, len(set(acquired))) == (acquired, names)


async def test_keep_alive_beside_the_load_takes_no_answers_from_it() -> None:
    got: list[int] = []

    class Listening(LeanConnection):
        def answered(self, messages: list[tuple[Any, ...]]) -> None:
            got.extend(message[0] for message in messages)

    connection = Listening()
    connection._own_in_flight = 1
    payload = msgpack.packb([1, (OWN_IDS + 2, 0, True, 0), (5, 0, True), (6, 0, True)])
    connection.data_received(len(payload).to_bytes(4, "big") + payload)

    assert got == [5, 6]


def test_tally_without_answers_has_zeros() -> None:
    assert Tally().percentiles_ms(0.5, 1.0) == [0.0, 0.0]


async def test_load_sends_the_configured_ttl_wait_and_metadata(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    frames: list[list[Any]] = []
    connection = LoadConnection(0, 1, Tally(), terms=Terms(0, 7, {"k": "v"}))
    monkeypatch.setattr(connection, "send", frames.append)

    connection.start()
    for token in (1, 2):
        connection.answered([(1, Status.OK, True, 0, token)])

    assert [request[7:] for (request,) in frames[::2]] == [(0, 7, {"k": "v"})] * 2
