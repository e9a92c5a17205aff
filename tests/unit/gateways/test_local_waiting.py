"""An acquire that waits, against a scripted core: offers, callers who leave, and the end of the wait."""

import asyncio
from typing import Any

import pytest
from raftlock.gateways.cluster.model import Holder

from raftlock.gateways.core.errors import NotHeld, NotServed, Refused, WaitTimedOut
from raftlock_wire.messages import Event
from raftlock_wire.status import Status
from tests.unit.gateways.local_requests import (
    CALLER,
    GRANTED,
    NO_QUORUM,
    OFFERED,
    QUEUED,
    TIMED_OUT,
    UNKNOWN,
    ends,
    info,
    order,
    until_asked,
)
from tests.unit.replica.simulated import TOKEN, ScriptedCore, gateway, run


def test_an_offer_is_taken_up_before_it_is_reported() -> None:
    """QUEUED, then an OFFERED event: a renewal answered OK makes it held, and the deadline counts from it (L10)."""

    async def main() -> None:
        core = ScriptedCore(
            acquire=[QUEUED],
            renew=[UNKNOWN, (Status.OK, True, [(Status.OK, None, 5, 10_000, 9_900)])],
        )
        loop = asyncio.get_running_loop()
        task = asyncio.create_task(gateway(core).acquire(order(wait_s=30), key=None, caller=CALLER))
        await until_asked(core, "acquire")
        await asyncio.sleep(3)
        core.push(core.ports[0], OFFERED)
        acquired = await task

        assert acquired.lease.token == TOKEN
        assert acquired.lease.deadline_s is not None
        # The attempt that was answered was sent 10 ms of backoff after the event.
        assert acquired.lease.deadline_s == pytest.approx(loop.time() + 10 - 0.105, abs=1e-6)
        assert core.names == ["open_session", "acquire", "renew", "renew"]

    run(main)


@pytest.mark.parametrize(
    "event", [(*OFFERED, True), (0, int(Event.ROUTES_LOST))], ids=["event", "retry"]
)
@pytest.mark.parametrize(("waited_s", "renews"), [(1, False), (6, True)])
def test_a_grant_after_a_wait_counts_from_the_first_acquire(event, waited_s, renews):
    """With under half of its TTL left, it is renewed first (L10)."""

    async def main() -> None:
        core, clock = ScriptedCore(acquire=[QUEUED, GRANTED]), asyncio.get_running_loop().time
        began_s = clock()
        task = asyncio.create_task(gateway(core).acquire(order(wait_s=30), key=None, caller=CALLER))
        await asyncio.sleep(waited_s)
        core.push(core.ports[0], event)
        acquired = await task

        since_s = clock() if renews else began_s
        assert acquired.lease.deadline_s == pytest.approx(since_s + 10 - 0.105, abs=1e-6)
        assert ("renew" in core.names) == renews

    run(main)


def test_an_offer_that_passed_on_is_no_grant() -> None:
    """An offer whose renewal says NOT_HELD is reported as not acquired, and leaves nothing to withdraw."""

    async def main() -> None:
        core = ScriptedCore(
            acquire=[(Status.OFFERED, True, 1, TOKEN, 5)],
            renew=[(Status.OK, True, [(Status.NOT_HELD, 77)])],
        )

        with pytest.raises(Refused) as refused:
            await gateway(core).acquire(order(wait_s=5), key=None, caller=CALLER)

        assert isinstance(refused.value, NotHeld)
        assert refused.value.current_token == 77
        assert "cancel" not in core.names

    run(main)


def test_forbidden_offer_renewal_is_reported() -> None:
    """A waiter whose access is revoked during a wait gets an error, and its grant is withdrawn instead of left held."""

    async def main() -> None:
        core = ScriptedCore(
            acquire=[(Status.OFFERED, True, 1, TOKEN, 5)],
            renew=[(Status.FORBIDDEN, False, "'ann' may not lock 'r'")],
            cancel=[(Status.CANCELLED, True, 0, 2, TOKEN)],
        )

        with pytest.raises(Refused) as refused:
            await gateway(core).acquire(order(wait_s=5), key=None, caller=CALLER)

        assert (refused.value.code, refused.value.why) == ("forbidden", "'ann' may not lock 'r'")
        assert core.names == ["open_session", "acquire", "renew", "cancel"]

    run(main)


def test_forbidden_wait_leaves_no_waiter() -> None:
    """Asked again after an event, the acquire is refused: the first one still stands in the queue, and is cancelled (R4)."""

    async def main() -> None:
        core = ScriptedCore(
            acquire=[QUEUED, (Status.FORBIDDEN, False, "'ann' may not lock 'r'")],
            cancel=[(Status.CANCELLED, True, 0, 1, 0)],
        )
        task = asyncio.create_task(gateway(core).acquire(order(wait_s=30), key=None, caller=CALLER))
        await until_asked(core, "acquire")
        core.push(core.ports[0], (0, int(Event.ROUTES_LOST)))
        await ends(task, core)

        assert core.names == ["open_session", "acquire", "acquire", "cancel"]

    run(main)


def test_a_caller_who_hangs_up_leaves_nothing() -> None:
    """A waiting acquire whose caller left is cancelled in the background until that is answered."""

    async def main() -> None:
        core = ScriptedCore(
            acquire=[QUEUED], cancel=[NO_QUORUM, None, (Status.CANCELLED, True, 0, 1, 0)]
        )
        waiting = gateway(core)
        task = asyncio.create_task(waiting.acquire(order(wait_s=30), key=None, caller=CALLER))
        await until_asked(core, "acquire")
        await asyncio.sleep(1)
        task.cancel()
        await ends(task, core)

        assert core.names == ["open_session", "acquire", "cancel", "cancel", "cancel"]
        assert waiting.withdrawals == 0

    run(main)


def test_disconnect_with_an_idempotency_key_does_not_cancel() -> None:
    """Under an idempotency key nothing is cancelled for a caller who left: the same key may be succeeding elsewhere."""

    async def main() -> None:
        core = ScriptedCore(acquire=[QUEUED])
        task = asyncio.create_task(gateway(core).acquire(order(wait_s=30), key="k", caller=CALLER))
        await until_asked(core, "acquire")
        task.cancel()
        await ends(task, core)

        assert "cancel" not in core.names

    run(main)


def test_timed_out_wait_ends_with_an_acknowledged_cancel() -> None:
    """When the wait is over it is withdrawn first; the caller hears `timeout` only when that is answered (R3, R5)."""

    async def main() -> None:
        core = ScriptedCore(acquire=[QUEUED], cancel=[UNKNOWN, (Status.CANCELLED, True, 0, 1, 0)])

        with pytest.raises(Refused, match="timeout"):
            await gateway(core).acquire(order(wait_s=2), key=None, caller=CALLER)

        assert core.names == ["open_session", "acquire", "cancel", "cancel", "get"]

    run(main)


@pytest.mark.parametrize(
    ("answer", "holder"),
    [
        (
            (Status.OK, True, 0, info(session=8, token=77)),
            Holder("me", 77, 1_700_000_000_000_000),
        ),
        ((Status.OK, True, 0, info(session=8, state=1)), None),
        ((Status.OK, True, 0, None), None),
        (None, None),
    ],
)
def test_timed_out_wait_reports_the_holder(
    answer: tuple[Any, ...] | None, holder: Holder | None
) -> None:
    """The holder is named if there is one; a cluster that does not answer leaves the `timeout` as it is."""

    async def main() -> None:
        core = ScriptedCore(acquire=[QUEUED], get=[answer])

        with pytest.raises(WaitTimedOut) as waited:
            await gateway(core).acquire(order(wait_s=2), key=None, caller=CALLER)

        assert waited.value.holder == holder

    run(main)


def test_a_cancel_without_an_answer_is_unknown() -> None:
    """When not even the cancel is answered in time the caller is told `unknown`, and it goes on behind his back."""

    async def main() -> None:
        core = ScriptedCore(
            acquire=[QUEUED], cancel=[None, None, None, None, (Status.CANCELLED, True, 0, 1, 0)]
        )
        task = asyncio.create_task(gateway(core).acquire(order(wait_s=1), key=None, caller=CALLER))

        await ends(task, core)

        assert isinstance(task.exception(), NotServed)
        assert core.names.count("cancel") == 5

    run(main)


def test_wait_with_an_idempotency_key_times_out_through_the_log() -> None:
    """Under a key the TIMEOUT of the log is awaited: one of two requests must not end the other's wait."""

    async def main() -> None:
        core = ScriptedCore(acquire=[QUEUED])
        task = asyncio.create_task(gateway(core).acquire(order(wait_s=1), key="k", caller=CALLER))
        await until_asked(core, "acquire")
        await asyncio.sleep(1.01)
        over_before_the_log_says_so = task.done()
        core.push(core.ports[0], TIMED_OUT)

        with pytest.raises(Refused, match="timeout"):
            await task

        assert not over_before_the_log_says_so
        assert "cancel" not in core.names

    run(main)


def test_routes_lost_event_resends_the_acquire() -> None:
    """After routes_lost an event may have been missed: the same key is asked again at once (R6)."""

    async def main() -> None:
        core = ScriptedCore(acquire=[QUEUED, (Status.OFFERED, True, 1, TOKEN, 5)])
        task = asyncio.create_task(gateway(core).acquire(order(wait_s=30), key=None, caller=CALLER))
        await until_asked(core, "acquire")
        core.push(core.ports[0], (0, int(Event.ROUTES_LOST)))
        acquired = await task

        assert acquired.lease.token == TOKEN
        assert core.names == ["open_session", "acquire", "acquire", "renew"]

    run(main)


def test_a_long_wait_keeps_its_session_alive_and_sees_what_it_missed() -> None:
    """While a caller waits his session is kept alive; a count that moved means that the key is asked again (L9)."""

    async def main() -> None:
        core = ScriptedCore(
            acquire=[QUEUED, (Status.OFFERED, True, 1, TOKEN, 5)],
            keep_alive=[(Status.OK, True, 0)] * 4 + [(Status.OK, True, 1)],
        )

        acquired = await gateway(core).acquire(order(wait_s=300), key=None, caller=CALLER)

        assert acquired.lease.token == TOKEN
        assert core.names == ["open_session", "acquire", *["keep_alive"] * 5, "acquire", "renew"]

    run(main)
