"""What a client makes of a cluster that is away, that refuses, or that answers late: it comes back, and says what is true."""

import asyncio
import socket
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from raftlock.client import (
    AcquireResult,
    AsyncClient,
    Client,
    Lock,
    OutcomeUnknown,
    Refused,
    Unavailable,
)
from raftlock.client.async_client import REQUEST_TIMEOUT_S
from raftlock.client.core.acquire import check_taken
from raftlock.client.core.handles import HandleState
from raftlock.client.locking.acquiring import Acquirer
from raftlock.client.net import reconnect as link_module
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FakeNode, FarNode, client_of
from tests.unit.client.scripted import SECOND, SESSION, Scripted
from tests.unit.replica.simulated import run


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that grants everything."""
    running = FakeNode()
    yield running
    running.close()


@pytest.fixture
def nobody() -> Iterator[str]:
    """An address at which nobody listens."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{taken.getsockname()[1]}"


# which node


def test_client_returns_to_the_only_reachable_node(node: FakeNode, nobody: str) -> None:
    """A lost connection passes it over once, and not for good."""
    with Client([node.endpoint, nobody], request_timeout=60) as client:
        before = client.check("r", 1)
        node.hang_up()

        assert (before, client.check("r", 1)) == (True, True)


@pytest.mark.parametrize(("is_endpoint", "hellos"), [(True, 2), (False, 1)])
async def test_client_returns_from_an_unreachable_leader_only_once(
    node: FakeNode, nobody: str, monkeypatch: pytest.MonkeyPatch, is_endpoint: bool, hellos: int
) -> None:
    """The client leaves for one of its own endpoints and comes back, once. It probes any other address first."""
    monkeypatch.setattr(link_module, "FOLLOW_LEADER_S", 0.05)
    node.leader = SimpleNamespace(endpoint=nobody)  # type: ignore[assignment]
    endpoints = [node.endpoint, nobody] if is_endpoint else [node.endpoint]
    async with AsyncClient(endpoints, request_timeout=60) as client:
        assert await client.check("r", 1)
        while len(node.seen(Op.HELLO)) < hellos:
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.3)
        assert await client.check("r", 1)

    assert len(node.seen(Op.HELLO)) == hellos


async def test_waiting_client_also_moves_to_the_leader(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may wait for a day, and hears of its turn there at first hand; its place in the queue is the session's."""
    monkeypatch.setattr(link_module, "FOLLOW_LEADER_S", 0.05)
    node.leader = leader = FakeNode()
    node.queues = True
    async with AsyncClient([node.endpoint]) as client:
        waiting = asyncio.create_task(client.acquire("r", wait=600))
        await asyncio.to_thread(leader.wait_for, Op.KEEP_ALIVE)
        waiting.cancel()
    leader.close()

    assert (len(leader.seen(Op.ATTACH)), leader.seen(Op.ACQUIRE)) == (1, [])


# acquires


async def test_acquire_that_lost_its_queue_place_queues_again(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its session ended while no node could be reached. That is no reason for a caller who waits for a day to give up."""
    waits: list[float] = []
    once = Acquirer._once

    async def without_luck(
        client: AsyncClient, wanted: Any, caller: Any, wait_ms: int
    ) -> AcquireResult:
        waits.append(wait_ms / 1_000)
        if len(waits) < 3:
            return AcquireResult(status=(Status.SESSION_EXPIRED, Status.NOT_HELD)[len(waits) - 1])
        return await once(client, wanted, caller, wait_ms)

    monkeypatch.setattr(Acquirer, "_once", without_luck)
    async with AsyncClient([node.endpoint]) as client:
        lock = await client.acquire("r", wait=3_600)

    assert lock is not None
    assert waits == sorted(waits, reverse=True)
    assert (len(waits), waits[-1] > 3_500) == (3, True)


@pytest.mark.parametrize(
    "answer",
    [(int(Status.OVERLOADED), False, 50, "audit"), (int(Status.NO_QUORUM), False, "no leader")],
)
@pytest.mark.usefixtures("loop_time")
def test_refusal_by_the_cluster_is_not_reported_as_held(answer: tuple[Any, ...]) -> None:
    """A refusal raises. None would mean that someone holds the lock, so a job meant for one of many hosts would run on none."""
    far = FarNode(round_trip_s=0.001)
    far.refuses = answer

    async def main() -> None:
        async with client_of(far) as client:
            await client.acquire("r")

    with pytest.raises(Unavailable, match=Status(answer[0]).name):
        run(main)


@pytest.mark.usefixtures("loop_time")
def test_a_new_client_is_told_why_it_gets_no_session() -> None:
    """Where the disk is full there is a leader, and a majority: nobody should look for them."""
    far = FarNode(round_trip_s=0.001)
    far.refuses_sessions = (int(Status.OVERLOADED), False, 50, "disk")

    async def main() -> None:
        async with client_of(far) as client:
            await client.acquire("r")

    with pytest.raises(Unavailable, match=r"OVERLOADED \(disk\)"):
        run(main)


def test_an_acquire_that_timed_out_says_why_the_cluster_was_overloaded() -> None:
    """A caller can tell the wait after a restore from a lock that somebody holds."""
    client = Scripted()
    client.queue()
    wanted = client.want(limit_us=client.now_us + SECOND)
    client.answer(client.take(Op.ACQUIRE), Status.OVERLOADED, 1_500, "restore", final=False)
    client.wait(SECOND)
    client.answer(client.take(Op.CANCEL), Status.CANCELLED, 0, 0, 0)

    assert isinstance(wanted.result, AcquireResult)
    assert (wanted.result.overloaded, wanted.result.retry_after) == ("restore", 1.5)


def test_unanswered_acquire_is_not_reported_as_held() -> None:
    """Only its cancel was answered. Who was in the queue when the time was up knows that somebody has the lock."""
    client = Scripted()
    queued = client.queue(limit_us=client.now_us + SECOND)
    unanswered = client.want(limit_us=client.now_us + SECOND)
    client.wait(SECOND)
    for _ in range(2):
        client.answer(client.take(Op.CANCEL), Status.CANCELLED, 0, 0, 0)

    assert isinstance(queued.result, AcquireResult)
    assert isinstance(unanswered.result, AcquireResult)
    check_taken(queued.result)
    with pytest.raises(Unavailable, match="no response in time"):
        check_taken(unanswered.result)


@pytest.mark.parametrize(
    ("connected", "why"),
    [(True, "no node accepted the request in time: NO_QUORUM (no leader is known)"), (False, "")],
)
def test_an_acquire_that_no_node_took_is_not_withdrawn(connected: bool, why: str) -> None:
    """Without a majority a cancel is not answered either. That nothing was done is known all the same (R4)."""
    client = Scripted()
    client.hold(resource="warm")
    client.ops()
    if not connected:
        client.disconnect()
    wanted = client.want(limit_us=client.now_us + SECOND)
    while wanted.result is None and client.now_us < wanted.acquire.limit_us:
        for request in client.sent():
            client.answer(request, Status.NO_QUORUM, "no leader is known")
        client.wait(10_000)

    assert isinstance(wanted.result, Unavailable)
    assert (str(wanted.result), Op.CANCEL in client.ops()) == (why, False)


async def test_an_acquire_that_was_never_sent_says_which_node_was_tried() -> None:
    """The session is open, and all nodes went away since."""
    gone = FakeNode()
    async with AsyncClient([gone.endpoint], request_timeout=0.5) as client:
        assert await client.acquire("warm") is not None
        gone.close()
        while client._router.first.link.wire is not None:
            await asyncio.sleep(0.01)
        with pytest.raises(Unavailable, match=f"could be reached in time; .*{gone.endpoint}"):
            await client.acquire("r")
        await client.close(timeout=0)


@pytest.mark.parametrize("status", [Status.SESSION_EXPIRED, Status.NOT_HELD])
async def test_permanently_lost_queue_place_is_not_reported_as_held(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch, status: Status
) -> None:
    """Its session or its offer ran out, and so did the caller's time: nobody need have the lock."""

    async def without_luck(*_: Any, **__: Any) -> AcquireResult:
        return AcquireResult(status=status)

    monkeypatch.setattr(Acquirer, "_once", without_luck)
    async with AsyncClient([node.endpoint], request_timeout=0.1) as client:
        with pytest.raises(Unavailable, match=status.name):
            await client.acquire("r")


@pytest.mark.parametrize("ask", ["acquire", "check"])
async def test_unknown_status_is_handled_by_its_final_flag(node: FakeNode, ask: str) -> None:
    """Not final: it is asked again. Final: the cluster refused. The connection lives on."""
    node.refuses = (99, False, "new")
    async with AsyncClient([node.endpoint], request_timeout=60) as client:
        work = client.acquire("r", ttl=30) if ask == "acquire" else client.check("r", 7)
        asking = asyncio.create_task(work)
        await asyncio.to_thread(node.wait_for, Op[ask.upper()], 2)
        node.refuses = (99, True, "new")
        with pytest.raises(Refused, match="STATUS_99: new"):
            await asking

    assert len(node.seen(Op.HELLO)) == 1


async def test_a_retry_has_the_metadata_of_the_first_attempt(node: FakeNode) -> None:
    """What the caller changes meanwhile would be another acquire under the same key: refused, and its lock left behind."""
    node.refuses = (int(Status.UNKNOWN), False)
    metadata = {"job": "1"}
    async with AsyncClient([node.endpoint], request_timeout=60) as client:
        acquiring = asyncio.create_task(client.acquire("r", metadata=metadata))
        await asyncio.to_thread(node.wait_for, Op.ACQUIRE)
        metadata["job"] = "2"
        await asyncio.to_thread(node.wait_for, Op.ACQUIRE, len(node.seen(Op.ACQUIRE)) + 1)
        node.refuses = ()
        await acquiring

    assert {request[9]["job"] for request in node.seen(Op.ACQUIRE)} == {"1"}


def test_acquire_answered_during_close_yields_no_lock() -> None:
    """Nobody would renew it, and nobody would end its body: it is withdrawn."""
    client = Scripted()
    client.hold(resource="warm")
    wanted = client.want(ttl_ms=5_000)
    request = client.take(Op.ACQUIRE)
    client.core.close(client.now_us)

    client.answer(request, Status.OK, 0, 101, 2)

    assert (wanted.result, client.take(Op.CANCEL)[2]) == (None, SESSION)


# locks that are held


async def test_an_error_in_a_callback_ends_nobody_elses_lock(node: FakeNode) -> None:
    """It is reported, and the client goes on to look after the others."""
    reported: list[str] = []
    asyncio.get_running_loop().set_exception_handler(
        lambda _, context: reported.append(str(context["exception"]))
    )

    def fails(_: Lock) -> None:
        raise RuntimeError("a bug of the caller's")

    async with AsyncClient([node.endpoint]) as client, client.lock("kept", ttl=6) as kept:
        left = await client.acquire("left", ttl=30, renew=False)
        assert left is not None
        left.on_lost(fails)
        node.take_away("left", left.token)
        await left.lost.wait()
        before = len(node.seen(Op.RENEW))
        while len(node.seen(Op.RENEW)) < before + 2:
            await asyncio.sleep(0.01)
        assert kept.held

    assert reported == ["a bug of the caller's"]


async def test_a_ttl_is_changed_also_after_a_renewal_that_the_client_did_not_see(
    node: FakeNode,
) -> None:
    """The answer says which rev the lease has now: it is asked once more with that."""
    async with AsyncClient([node.endpoint], request_timeout=60) as client:
        lock = await client.acquire("r", ttl=30)
        assert lock is not None
        node.rev = 7
        await lock.change_ttl(60)

    assert [request[4:] for request in node.seen(Op.CHANGE_TTL)] == [(60_000, 1), (60_000, 7)]


@pytest.mark.usefixtures("loop_time")
def test_unanswered_release_ends_at_the_request_timeout() -> None:
    """And not that of the lease, which may be a day."""
    far = FarNode(round_trip_s=0.001)

    async def main() -> float:
        loop = asyncio.get_running_loop()
        async with client_of(far) as client:
            lock = await client.acquire("r", ttl=3_600)
            assert lock is not None
            far.round_trip_s = 86_400.0
            began_s = loop.time()
            with pytest.raises(OutcomeUnknown, match="the release of 'r' timed out"):
                await lock.release()
            return loop.time() - began_s

    assert run(main) == pytest.approx(REQUEST_TIMEOUT_S)


def test_a_lock_that_was_lost_is_released_all_the_same(node: FakeNode) -> None:
    """Its body has ended by then: nobody need wait for the rest of the lease."""
    with Client([node.endpoint]) as client:
        lock = client.acquire("r", ttl=0.2)
        assert lock is not None
        node.silent = True
        lock.lost.wait(60)
        node.silent = False
        lock.release()

        node.wait_for(Op.RELEASE)


def test_a_lock_that_its_client_releases_by_token_is_not_held(node: FakeNode) -> None:
    """The server tells nobody of a release: a handle in the same client would be believed in as long as the session lives."""
    with Client([node.endpoint]) as client:
        lock, other = client.acquire("r"), client.acquire("s")
        assert lock is not None
        assert other is not None
        told = client.release_token("r", lock.token), client.release_token("r", other.token)
        held = lock.held, lock.lost.is_set(), other.held
        lock.release()

    assert (told, held) == ((True, True), (False, False, True))
    assert [request[2:] for request in node.seen(Op.RELEASE)] == [
        ("r", lock.token),
        ("r", other.token),
    ]


def test_unknown_event_is_ignored() -> None:
    """Codes that a client does not know are passed over, however short they are."""
    client = Scripted()
    handle = client.hold()

    client.core.received(1, [(0, 99), (0, 98, SESSION, 1, "r", handle.token)], client.now_us)

    assert handle.state is HandleState.HELD


def test_answer_after_the_deadline_does_not_restore_the_lock() -> None:
    """Whoever looked in between was told that the lock is lost: it stays lost, however fresh the renewal was."""
    client = Scripted()
    handle = client.hold(ttl_ms=6_000)
    client.wait(2 * SECOND)
    renewal = client.take(Op.RENEW)
    client.freeze(4 * SECOND)

    client.answer(renewal, Status.OK, [(int(Status.OK), 0, 2, 6_000, 6_000)])

    assert (handle.state, [token for token, _ in client.lost]) == (HandleState.LOST, [100])
