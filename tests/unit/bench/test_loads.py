"""The loads against the stub and scripted answers: what they send, what they count, and that they end."""

import argparse
import asyncio
import contextlib
import itertools
from argparse import Namespace
from collections import Counter
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgpack
import pytest

from bench import expiry, latency, leases, pairs
from bench.contended import Contender, Contest
from bench.open_loop import OpenTally, open_loop
from bench.peers.etcd_api import acquire_request, outcome, release_request
from bench.peers.protobuf import chunk, fields, number, varint
from bench.stub import Stub
from raftlock.client.lean import OWN_IDS, LeanConnection, open_all
from raftlock.client.load import LoadConnection, Tally, Terms, run_load
from raftlock_wire.codec import pack, unpack
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status


@contextlib.asynccontextmanager
async def serving(protocol: type[asyncio.Protocol]) -> AsyncIterator[str]:
    """Serve a protocol on a free port of this loop."""
    server = await asyncio.get_running_loop().create_server(protocol, "127.0.0.1", 0)
    async with server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


class Electing(Stub):
    """A stub whose first three answers to OPEN_SESSION are that there is no leader."""

    asked: list[bytes] = []

    def _rare(self, request: tuple[Any, ...]) -> tuple[Any, ...]:
        if request[0] == Op.OPEN_SESSION:
            self.asked.append(request[2])
            if len(self.asked) <= 3:
                return (request[1], int(Status.NO_QUORUM), False, "no leader")
        return super()._rare(request)


class Hesitant(Stub):
    """A stub that takes every request at the second attempt only."""

    def __init__(self) -> None:
        super().__init__()
        self._seen: set[Any] = set()

    def data_received(self, data: bytes) -> None:
        """Refuse each load request once."""
        size = int.from_bytes(data[:4], "big")
        requests = msgpack.unpackb(data[4 : 4 + size], use_list=False)
        new = [r for r in requests if r not in self._seen and r[1] < OWN_IDS]
        if not new:
            super().data_received(data)
            return
        self._seen.update(new)
        payload = msgpack.packb([1, *((r[1], int(Status.NO_QUORUM), False, "") for r in new)])
        assert self._transport is not None
        self._transport.write(len(payload).to_bytes(4, "big") + payload)


async def test_sessions_open_through_an_election() -> None:
    """NO_QUORUM while a session opens is asked again, with the same nonce, until there is a leader."""
    Electing.asked.clear()
    async with serving(Electing) as endpoint:
        connection, *_ = await open_all(endpoint, lambda _: LeanConnection(), 1)
        connection.close()

    assert (len(Electing.asked), len(set(Electing.asked)), connection.session) == (4, 1, 1)


async def test_load_counts_operations_and_ends() -> None:
    """A load does as its tally says, and leaves nothing in flight."""
    async with serving(Stub) as endpoint:
        tally, took = await run_load(endpoint, connections=3, depth=4, seconds=1.5, warmup=0.05)

    assert (tally.operations > 0, tally.operations == len(tally.latencies)) == (True, True)
    assert (took >= 1.5, tally.statuses, tally.token_errors) == (True, {}, 0)


async def test_load_repeats_what_was_not_taken() -> None:
    """A refusal that is not final is counted and sent again as it was: nothing is acquired twice, nothing is lost."""
    async with serving(Hesitant) as endpoint:
        tally, _ = await run_load(endpoint, connections=1, depth=2, seconds=1.5, warmup=0.01)

    assert (tally.operations > 0, list(tally.statuses), tally.token_errors) == (
        True,
        ["NO_QUORUM"],
        0,
    )


@pytest.mark.parametrize(("new_names", "names"), [(False, 12), (True, 120)])
async def test_a_load_releases_what_it_acquired_also_with_new_names(
    new_names: bool, names: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Twelve slots acquire ten times each."""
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
    """The answer to a keep-alive in front of the load's own in one frame leaves those to the load."""
    got: list[int] = []

    class Listening(LeanConnection):
        def answered(self, messages: list[tuple[Any, ...]]) -> None:
            got.extend(message[0] for message in messages)

    connection = Listening()
    connection._own_in_flight = 1
    payload = msgpack.packb([1, (OWN_IDS + 2, 0, True, 0), (5, 0, True), (6, 0, True)])
    connection.data_received(len(payload).to_bytes(4, "big") + payload)

    assert got == [5, 6]


async def test_open_loop_sends_what_its_rate_says() -> None:
    """At 1,000/s for half a second it sends every operation of the schedule, and each has its answer."""
    tally = OpenTally()
    async with serving(Stub) as endpoint:
        await open_loop(endpoint, rate=1_000.0, connections=2, seconds=0.5, tally=tally)

    assert (len(tally.latencies), tally.statuses, tally.overflowed) == (tally.sent, {}, False)
    assert tally.sent == 501
    # The times are the schedule's, a millisecond apart, and not those of the sending.
    ordered = sorted(tally.intended)
    assert round(ordered[-1] - ordered[0], 6) == round((tally.sent - 1) / 1_000, 6)


@pytest.mark.parametrize(("ttl_ms", "leaves_locks"), [(10_000, True), (3_600_000, False)])
async def test_open_loop_leaves_only_short_leases_behind(
    ttl_ms: int, leaves_locks: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its schedule ends before any slot has its second turn. A soak would take the long ones for a leak."""
    sent: list[tuple[Any, ...]] = []
    send, tally = LeanConnection.send, OpenTally()

    def noted(connection: LeanConnection, frame: list[tuple[Any, ...]]) -> None:
        sent.extend(frame)
        send(connection, frame)

    monkeypatch.setattr(LeanConnection, "send", noted)
    async with serving(Stub) as endpoint:
        await open_loop(endpoint, rate=16.0, connections=2, seconds=0.3, tally=tally, ttl_ms=ttl_ms)

    ttls = {request[5]: request[7] for request in sent if request[0] == Op.ACQUIRE}
    released = {request[2] for request in sent if request[0] == Op.RELEASE}
    assert set(ttls.values()) == {ttl_ms}
    assert released == (set() if leaves_locks else set(ttls))
    assert (len(tally.latencies), tally.statuses) == (tally.sent, {})


@pytest.mark.parametrize("rate", [None, 100.0])
async def test_what_it_costs_to_connect_is_no_cost_of_an_operation(
    rate: float | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With 1,000 connections it made three cores of two. Here a connection takes an hour, and the load a millisecond."""
    connected, looks = [], itertools.count()

    class Counted(Stub):
        def __init__(self) -> None:
            super().__init__()
            connected.append(self)

    monkeypatch.setattr(
        "bench.process.cpu_s", lambda _: 3_600 * len(connected) + next(looks) / 1_000
    )
    monkeypatch.setattr(pairs, "statuses", AsyncMock(return_value={"": SimpleNamespace(pid=1)}))
    options = Namespace(workload="closed_1", rate=rate, seconds=0.05)
    async with serving(Counted) as endpoint:
        monkeypatch.setattr(pairs, "find_leader", AsyncMock(return_value=endpoint))
        seen = await pairs.one_slice([], options, Counter())

    assert 0 < seen["cores"] < 1


async def test_leases_have_ended_when_only_the_others_locks_are_left(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """At a low rate an open loop holds more locks than its rate: each of its slots may have one."""
    counted = iter([1_064, 64])

    async def status(leader: str, *, timeout: float) -> SimpleNamespace:
        return SimpleNamespace(locks=next(counted))

    monkeypatch.setattr(expiry, "fetch_status", status)
    ends_at = asyncio.get_running_loop().time()
    options = argparse.Namespace(rate=10.0, leases=1_000, quiet=0.0)
    early, late_s, seen = await expiry._watch("leader", lambda: 0, ends_at, options)

    assert (early, late_s is not None, [locks for _, locks in seen]) == (0, True, [1_064, 64])


async def test_open_loop_counts_a_pause_of_the_server() -> None:
    """An operation that was refused for a while has the latency of the whole while."""
    tally = OpenTally()
    async with serving(Hesitant) as endpoint:
        await open_loop(endpoint, rate=20.0, connections=1, seconds=0.3, tally=tally)

    assert (min(tally.latencies) >= 0.019, tally.statuses["NO_QUORUM"] == tally.sent) == (
        True,
        True,
    )


class Sent(Contender):
    """A contender whose requests are noted and go nowhere."""

    def __init__(self, contest: Contest) -> None:
        super().__init__("r", contest)
        self.session = 7
        self.frames: list[tuple[Any, ...]] = []

    def send(self, frame: Any) -> None:
        """Note the requests, less their fields."""
        self.frames += [tuple(request[:2]) for request in frame]


async def test_contender_takes_an_offer_up_once_and_releases() -> None:
    """The offer of its own acquire is renewed, then released, then the next acquire follows; another's is ignored."""
    contest = Contest()
    contender = Sent(contest)
    contender.acquire()
    offer = (0, int(Event.OFFERED), 7, 1, 0, 1, "r", 40, 3)
    contender.answered([(1, int(Status.QUEUED), False, 0, 2)])
    contender.answered([(*offer[:5], 99, "r", 39, 3), offer, offer])
    contender.answered([(2, int(Status.OK), True, [(int(Status.OK), 1, 3, 10_000, 9_000)])])
    contender.answered([(3, int(Status.OK), True)])

    assert contender.frames == [
        (int(Op.ACQUIRE), 1),
        (int(Op.RENEW), 2),
        (int(Op.RELEASE), 3),
        (int(Op.ACQUIRE), 1),
    ]
    assert ([s.token for s in contest.served], contender.grants, contest.token_errors) == (
        [40],
        1,
        0,
    )


async def test_contest_sees_a_token_that_does_not_grow() -> None:
    """Two grants with the same token are an error of the service, and counted."""
    contest = Contest()
    for _ in range(2):
        contender = Sent(contest)
        contender.acquire()
        contender.answered([(1, int(Status.OK), True, 0, 40, 3)])

    assert contest.token_errors == 1


# etcd's bytes


def test_etcd_requests_are_the_bytes_of_its_schema() -> None:
    """Encoded by hand from etcd's rpc.proto: compare (target CREATE, key, create_revision), then the operation."""
    compare, put = "0a0710011a016b2800", "120e120c0a016b120562656e63681805"
    assert acquire_request(b"k", 5).hex() == compare + put
    assert release_request(b"k", 300).hex() == "0a0810011a016b28ac0212051a030a016b"


def test_etcd_outcome_reads_header_and_success() -> None:
    """A response holds the revision in its header and whether the comparison was true; false is left out."""
    header = chunk(1, number(1, 1 << 63) + number(3, 77))

    assert [outcome(header + number(2, 1)), outcome(header)] == [(True, 77), (False, 77)]


def test_protobuf_round_trip() -> None:
    """Numbers of all sizes and chunks come back by their fields."""
    values = {1: 0, 2: 127, 3: 128, 4: (1 << 64) - 1, 5: b"", 6: b"x" * 300}
    encoded = b"".join(
        chunk(f, v) if isinstance(v, bytes) else number(f, v) for f, v in values.items()
    )

    assert (fields(encoded), varint(300).hex()) == (values, "ac02")


def test_tally_without_answers_has_zeros() -> None:
    """A load that had no answer shows no latency instead of failing."""
    assert Tally().percentiles_ms(0.5, 1.0) == [0.0, 0.0]


@pytest.mark.parametrize(("changing", "requests"), [(False, 2), (True, 4)])
async def test_leases_are_renewed_from_their_acquire_on_until_that_takes_too_long(
    changing: bool, requests: int
) -> None:
    """Each whole batch three times a ttl; an answer that is missing for a ttl says that so many cannot be kept."""
    filler = leases.Filler(0, 5, "run")
    filler.grants = [(f"r{i}", i + 1) for i in range(5)]
    sent: list[Any] = []
    filler.send_encoded = lambda payload: sent.extend(unpack(payload))  # type: ignore[method-assign]

    with pytest.raises(leases.NotKept, match="5"):
        await leases.Renewals(batch=2, ttl_s=0.03, changing=changing).go_on([filler], 10)

    # Two whole batches; the fifth lease waits for a sixth, or for the end of the acquires.
    assert ({frozenset(r[2]) for r in sent}, len({r[2] for r in sent}), filler.batched) == (
        {frozenset(filler.grants[:2]), frozenset(filler.grants[2:4])},
        requests,
        4,
    )


@pytest.mark.parametrize("at", [0, 7, 19])
@pytest.mark.parametrize(
    ("item", "errors"),
    [
        ((int(Status.OK), None, 0x9500C0, 100, 0), {}),
        ((int(Status.NOT_HELD), 0x9500C0), {"renew item NOT_HELD": 1}),
        ((int(Status.ENDING), None, 7, 10_000, 9_999), {"renew item ENDING": 1}),
    ],
)
async def test_each_lease_of_an_answer_is_counted_by_its_status(
    at: int, item: tuple[Any, ...], errors: dict[str, int]
) -> None:
    """Whether the answer is decoded or not."""
    filler = leases.Filler(0, 1, "run")
    filler.send_encoded = lambda _: None  # type: ignore[method-assign,assignment]
    filler.renew(1, 0, 20, 0.0)
    items: list[Any] = [(int(Status.OK), None, 7, 10_000, 9_999)] * 20
    items[at] = item
    payload = pack((1, (leases.FILL_SLOTS + 1, int(Status.OK), True, items)))

    filler.data_received(len(payload).to_bytes(4, "big") + payload)

    assert (filler.items_ok, filler.statuses, filler.renewing) == (20 - len(errors), errors, {})


async def test_what_goes_wrong_beside_the_renewals_is_an_error_of_the_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A rate beside them says nothing if its answers were refusals."""
    beside = {"errors": {"OVERLOADED": 3}, "token_errors": 0}
    monkeypatch.setattr(leases, "find_leader", AsyncMock())
    monkeypatch.setattr(leases, "filled", AsyncMock(return_value=([], 1.0)))
    monkeypatch.setattr(leases, "measure", AsyncMock(return_value=beside))
    options = Namespace(
        leases=1, batch=1, ttl=10.0, seconds=1e-9, beside="pipelined", changing=False
    )

    assert (await leases.renew([], options))["errors"] == {"beside: OVERLOADED": 3}


@pytest.mark.parametrize(("slower", "per_second"), [(0.0, 100), (1.0, 51)])
def test_an_open_loop_that_falls_behind_does_not_show_its_rate(
    slower: float, per_second: int
) -> None:
    """A hundred operations in one second, answered at once, or over two seconds."""
    tally = OpenTally()
    tally.intended.extend(n / 100 for n in range(100))
    tally.latencies.extend(slower * at for at in tally.intended)

    found = latency.figures(tally, rate=100, connections=1, seconds=1.0, warmup=0.0)

    assert found["operations_per_second"] == per_second


async def test_every_acquire_of_a_load_has_its_terms(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first one of a slot, and those after a release."""
    frames: list[list[Any]] = []
    connection = LoadConnection(0, 1, Tally(), terms=Terms(0, 7, {"k": "v"}))
    monkeypatch.setattr(connection, "send", frames.append)

    connection.start()
    for token in (1, 2):
        connection.answered([(1, Status.OK, True, 0, token)])

    assert [request[7:] for (request,) in frames[::2]] == [(0, 7, {"k": "v"})] * 2


async def test_an_open_loop_counts_what_a_node_swallows(monkeypatch: pytest.MonkeyPatch) -> None:
    """The connection stays open, and there is room for all."""
    monkeypatch.setattr("bench.open_loop.DRAIN_S", 0.05)
    monkeypatch.setattr("bench.open_loop.OpenConnection.answered", lambda *_: None)
    tally = OpenTally()
    async with serving(Stub) as endpoint:
        await open_loop(endpoint, rate=100.0, connections=2, seconds=0.05, tally=tally)

    assert tally.statuses["not answered"] == tally.sent > 0


@pytest.mark.parametrize(
    ("workload", "ttl_ms", "metadata"),
    [("pipelined", 10_000, False), ("in-session", 0, False), ("metadata", 10_000, True)],
)
async def test_a_workload_of_a_pair_sends_the_acquires_that_its_name_says(
    workload: str, ttl_ms: int, metadata: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else the plain load would be measured under another name."""
    terms: set[tuple[int, bool]] = set()
    send = LoadConnection.send

    def noting(connection: LoadConnection, frame: list[Any]) -> None:
        terms.update((one[7], bool(one[9])) for one in frame if one[0] == Op.ACQUIRE)
        send(connection, frame)

    monkeypatch.setattr(LoadConnection, "send", noting)
    monkeypatch.setattr(pairs, "statuses", AsyncMock(return_value={}))
    async with serving(Stub) as endpoint:
        monkeypatch.setattr(pairs, "find_leader", AsyncMock(return_value=endpoint))
        await pairs.one_slice([], Namespace(workload=workload, rate=None, seconds=0.01), Counter())

    assert terms == {(ttl_ms, metadata)}


@pytest.mark.parametrize("closing", [False, True])
def test_the_stub_writes_nothing_to_a_connection_that_is_closing(closing: bool) -> None:
    """There uvloop raises an error."""
    stub, transport = Stub(), Mock(is_closing=lambda: closing)
    stub.connection_made(transport)
    payload = pack([(Op.RELEASE, 1, "r", 1)])

    stub.data_received(len(payload).to_bytes(4, "big") + payload)

    assert transport.write.called is not closing
