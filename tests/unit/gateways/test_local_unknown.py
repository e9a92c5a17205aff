"""What a caller is told of what nobody knows: whether his acquire holds, or who has the lock."""

import asyncio
from typing import Any

import pytest
from raftlock.gateways.cluster.model import AcquireRequest, Claim

from raftlock.gateways.callers import Caller
from raftlock.gateways.core.errors import Held, NotServed
from raftlock_wire.messages import Event
from raftlock_wire.status import Status
from tests.unit.replica.simulated import TOKEN, ScriptedCore, gateway, run

NO_QUORUM = (Status.NO_QUORUM, False, "no leader is known")
OVERLOADED = (Status.OVERLOADED, False, 700, "queue")
GRANTED = (Status.OK, True, 0, TOKEN, 5)
QUEUED = (Status.QUEUED, False, 0, 1)
OFFERED = (Status.OFFERED, True, 1, TOKEN, 5)


@pytest.mark.parametrize(
    ("key", "scripts"),
    [
        pytest.param("k", {"acquire": [GRANTED], "renew": [NO_QUORUM]}, id="granted"),
        pytest.param(None, {"acquire": [OFFERED], "renew": [NO_QUORUM]}, id="offered"),
        pytest.param("k", {"acquire": [QUEUED, NO_QUORUM]}, id="queued"),
        pytest.param(None, {"acquire": [QUEUED, NO_QUORUM]}, id="queued without a key"),
    ],
)
def test_logged_acquire_is_never_reported_as_not_taken(
    key: str | None, scripts: dict[str, list[Any]]
) -> None:
    """If the leader is lost after accepting an acquire, the outcome is unknown, whatever later attempts are told (guarantee 9).

    Answering `not_taken` would leave the lock held for its whole TTL without the caller knowing.
    """

    async def main() -> NotServed:
        core = ScriptedCore(**scripts)
        order = AcquireRequest((Claim("r"),), "me", 3_600_000, 30_000, None)
        caller = Caller(address="10.0.0.9:1", credentials=None)
        task = asyncio.create_task(gateway(core).acquire(order, key=key, caller=caller))
        while "acquire" not in core.names:
            await asyncio.sleep(0.001)
        core.push(core.ports[0], (0, int(Event.ROUTES_LOST)))
        with pytest.raises(NotServed) as failed:
            await task
        return failed.value

    error = run(main)

    assert (error.unknown, error.why) == (True, "no leader is known")


def test_unknown_outcome_carries_retry_after() -> None:
    """A cluster that is overloaded names the pause, and the caller hears of it."""

    async def main() -> NotServed:
        core = ScriptedCore(acquire=[GRANTED], renew=[OVERLOADED])
        order = AcquireRequest((Claim("r"),), "me", 10_000, 0, None)
        caller = Caller(address="10.0.0.9:1", credentials=None)
        with pytest.raises(NotServed) as failed:
            await gateway(core).acquire(order, key="k", caller=caller)
        return failed.value

    error = run(main)

    assert (error.unknown, error.retry_after_ms) == (True, 700)


def test_lock_in_handover_reports_no_holder() -> None:
    """It is handed on past waiters that are gone. The error names no holder, and not one without a name."""

    async def main() -> Held:
        core = ScriptedCore(acquire=[(Status.HELD, True, 0, "", 0, 0)])
        order = AcquireRequest((Claim("r"),), "me", 10_000, 0, None)
        caller = Caller(address="10.0.0.9:1", credentials=None)
        with pytest.raises(Held) as refused:
            await gateway(core).acquire(order, key=None, caller=caller)
        return refused.value

    error = run(main)

    assert (error.code, error.holder) == ("held", None)
    assert error.why == "the lock is being handed over to the next waiter"
