"""What the loads send and count, and that they notice a server that misbehaves."""

import asyncio
import contextlib
import itertools
import random
import zlib
from types import SimpleNamespace
from typing import Any, cast

import pytest

from bench.loads import leases, turnover
from bench.loads.background import RoamingSession
from bench.loads.checked import Observations
from bench.loads.contention import Contender, Contest
from bench.loads.expiry_order import GROUP_SIZE, GROUPS, OrderProbe
from bench.loads.mixed import MixConnection, run_mixed
from bench.loads.open_loop import OpenTally, open_loop
from bench.loads.turnover import HeldLocks, Holder
from raftlock.client import Lock
from raftlock_wire.codec import pack, unpack
from raftlock_wire.limits import TTL_MS_MAX
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.client.granting_node import GrantingNode, Hesitant, Message
from tests.unit.replica.simulated import run

ALL = GROUPS * GROUP_SIZE


class Silent(GrantingNode):
    def answer(self, request: Message) -> Message | None:
        return None if request[0] == Op.ACQUIRE else super().answer(request)


async def paced(node: GrantingNode, rate: float, **options: Any) -> OpenTally:
    tally = OpenTally()
    async with node.serving() as endpoint:
        await open_loop(endpoint, rate=rate, connections=2, seconds=0.2, tally=tally, **options)
    return tally


async def test_an_open_loop_sends_its_whole_schedule() -> None:
    tally = await paced(GrantingNode(), 1_000)

    assert (len(tally.latencies), tally.sent, tally.statuses) == (201, 201, {})
    assert max(tally.intended) - min(tally.intended) == pytest.approx(0.2, abs=1e-6)


async def test_an_open_loop_counts_retries_into_the_latency() -> None:
    tally = await paced(Hesitant(), 20)

    assert (min(tally.latencies) >= 0.019, tally.statuses) == (True, {"NO_QUORUM": tally.sent})


async def test_an_open_loop_reports_missing_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.loads.open_loop.DRAIN_S", 0.05)

    tally = await paced(Silent(), 20)

    assert tally.statuses["not answered"] == tally.sent > 0


async def test_an_open_loop_releases_long_leases_that_a_soak_would_take_for_a_leak() -> None:
    await paced(node := GrantingNode(), 16, ttl_ms=3_600_000)

    assert len(node.sent(Op.RELEASE)) == len(node.sent(Op.ACQUIRE)) > 0


async def test_roaming_session_retries_unanswered_requests_on_the_next_node() -> None:
    session = RoamingSession(0, 3, tally := OpenTally())
    async with Silent().serving() as old, (node := GrantingNode()).serving() as new:
        await session.move_to(old)
        session.send_due([0.0])
        await session.move_to(new)
        while session.unanswered:
            await asyncio.sleep(0.001)
        session.close()

    assert (len(node.sent(Op.ACQUIRE)), len(tally.latencies)) == (1, 1)


async def test_the_mix_reports_wrong_reads() -> None:
    """The node says that every lock is free and every token valid."""

    class Forgetful(GrantingNode):
        def answer(self, request: Message) -> Message | None:
            free = (request[1], int(Status.OK), True, 0, None)
            return free if request[0] == Op.GET else super().answer(request)

    async with Forgetful().serving() as endpoint:
        tally, _ = await run_mixed(endpoint, MixConnection, 0.5, contextlib.nullcontext())

    assert set(tally.statuses) == {"GET OK", "CHECK OK"}


async def test_load_acquires_new_names_and_releases_locks_of_any_age(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    frames: list[list[Any]] = []
    holder, tokens = Holder(HeldLocks(100, ttl_s=9), 4, OpenTally()), itertools.count(1)
    monkeypatch.setattr(holder, "send", frames.append)
    monkeypatch.setattr(turnover, "random", random.Random(1))
    table, names, ages, sizes = {}, [], [], []

    holder.eager = True
    holder.refill()
    for _ in range(1_000):
        answers = []
        for request, token in zip(frames.pop(), tokens, strict=False):
            if request[0] == Op.ACQUIRE:
                assert request[7] >= 9_000
                table[request[5]] = token
                names.append(request[5])
            else:
                assert table.pop(request[2]) == request[3]
                ages.append(token - request[3])
            answers.append((request[1], Status.OK, True, 0, token))
        holder.answered(answers)
        sizes.append(len(table))

    assert len(set(names)) == len(names)
    assert 100 <= min(sizes[25:]) <= max(sizes) <= 104
    assert min(ages) < 20 < 600 < max(ages)


async def test_turnover_load_has_random_names_and_mixed_ttls(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    holder, sent = Holder(HeldLocks(4_000, ttl_s=50_000), 4_000, OpenTally()), list[Any]()
    monkeypatch.setattr(holder, "send", sent.extend)

    holder.send_due([0.0] * 4_000)

    *_, names, owners, ttls_ms, _, metadata = zip(*sent, strict=True)
    assert {len(name) for name in names} == {30}
    assert len(zlib.compress("".join(names).encode())) > 10 * len(names)
    assert (len(set(owners)), len(set(owners[:10])) > 5) == (100, True)
    assert set(ttls_ms) == {50_000_000, 62_500_000, 75_000_000, TTL_MS_MAX}
    assert len({str(one) for one in metadata if one}) == 400


async def test_a_contender_releases_a_grant_without_renewing_it(monkeypatch):
    contender, sent = Contender("r", Contest()), []
    monkeypatch.setattr(contender, "send", sent.extend)
    held = (0, Event.OFFERED, 7, 1, 0, 1, "r", 40, 3, True)

    contender.acquire()
    contender.answered([(1, Status.QUEUED, False, 0, 2), held, (1, Status.OK, True, 1, 40, 3)])

    assert ([one[0] for one in sent], contender.grants) == ([Op.ACQUIRE, Op.RELEASE], 1)


async def test_a_contender_accepts_its_offer_once_and_notices_a_repeated_token(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    contender, sent = Contender("r", contest := Contest()), []
    monkeypatch.setattr(contender, "send", sent.extend)
    offer = (0, Event.OFFERED, 7, 1, 0, 1, "r", 40, 3)

    contender.acquire()
    contender.answered([(1, Status.QUEUED, False, 0, 2), offer, offer])
    contender.answered([(2, Status.OK, True, [(Status.OK,)]), (3, Status.OK, True)])
    contender.answered([(1, Status.OK, True, 0, 40, 3)])

    assert [one[0] for one in sent] == [Op.ACQUIRE, Op.RENEW, Op.RELEASE, Op.ACQUIRE, Op.RELEASE]
    assert (contender.grants, contest.token_errors) == (2, 1)


@pytest.mark.parametrize(("changing", "requests"), [(False, 2), (True, 4)])
async def test_leases_are_renewed_from_their_acquire_on_until_that_takes_too_long(
    changing: bool, requests: int
) -> None:
    connection = leases.LeaseConnection(0, 5, "run")
    connection.grants = [(f"r{i}", i + 1) for i in range(5)]
    sent: list[Any] = []
    connection.send_encoded = lambda payload: sent.extend(unpack(payload))  # type: ignore[method-assign]

    with pytest.raises(leases.RenewalsBehind, match="5"):
        await leases.Renewals(batch=2, ttl_s=0.03, changing=changing).run([connection], 10)

    # Two whole batches; the fifth lease waits for a sixth, or for the end of the acquires.
    assert ({frozenset(r[2]) for r in sent}, len({r[2] for r in sent}), connection.batched) == (
        {frozenset(connection.grants[:2]), frozenset(connection.grants[2:4])},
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
    connection = leases.LeaseConnection(0, 1, "run")
    connection.send_encoded = lambda _: None  # type: ignore[method-assign,assignment]
    connection.renew(1, 0, 20, 0.0)
    items: list[Any] = [(int(Status.OK), None, 7, 10_000, 9_999)] * 20
    items[at] = item
    payload = pack((1, (leases.FILL_SLOTS + 1, int(Status.OK), True, items)))

    connection.data_received(len(payload).to_bytes(4, "big") + payload)

    assert (connection.items_ok, connection.statuses, connection.renewing) == (
        20 - len(errors),
        errors,
        {},
    )


@pytest.mark.parametrize(
    ("ended", "out_of_order"),
    [(range(ALL), 0), ([*range(3, ALL), 0, 1, 2], 3), (range(ALL - 1), None)],
    ids=["in order", "three are last", "one never ends"],
)
def test_the_order_probe_counts_leases_that_expire_out_of_order(
    ended: list[int], out_of_order: int | None
) -> None:
    class Answered(OrderProbe):
        def send(self, frame: Any) -> None:
            answers = [(request[1], int(Status.OK), True) for request in frame]
            asyncio.get_running_loop().call_later(0.001, self.answered, answers)

    async def play() -> int | None:
        await (probe := Answered()).take(asyncio.get_running_loop().time() + 60)
        probe.answered([(0, Event.OFFERED, 1, 0, s, 2, "r", t, 1) for t, s in enumerate(ended)])
        return await probe.out_of_order(60)

    assert run(play) == out_of_order


def test_two_holders_and_a_stale_token_are_violations() -> None:
    seen = Observations()
    for token, held in (5, False), (6, True), (6, True):
        seen.granted(cast("Lock", SimpleNamespace(resource="r", token=token, held=held)))

    assert seen.violations == ["two holders of r: 6 and 6", "token 6 of r did not increase"]
