"""An acquire against a scripted node: retries, refusals and cleanup."""

import asyncio
from typing import Any

import pytest
from raftlock.gateways.cluster.model import Lease

from raftlock.gateways.core.errors import NotServed, Refused
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.gateways.local_requests import (
    CALLER,
    GRANTED,
    NO_QUORUM,
    NOT_ATTACHED,
    QUEUED,
    UNKNOWN,
    ends,
    info,
    order,
    until_asked,
)
from tests.unit.replica.simulated import SESSION, TOKEN, ScriptedCore, gateway, run


def test_an_acquire_is_one_session_and_one_key() -> None:
    """A session of 60 s, the key (session, 0, 1), and a deadline counted from the sending, less 1 % and 5 ms."""

    async def main() -> None:
        core = ScriptedCore(acquire=[GRANTED])
        began_s = asyncio.get_running_loop().time()

        acquired = await gateway(core).acquire(order(), key=None, caller=CALLER)
        acquired.settle(delivered=True)

        assert acquired.lease == Lease("r", TOKEN, began_s + 10 - 0.105, 10_000)
        assert [request[0:1] + request[2:] for request in core.asked[1:]] == [
            (Op.OPEN_SESSION, b"n" * 16, 60_000),
            (Op.ACQUIRE, SESSION, 0, 1, "r", "me", 10_000, 0, None),
        ]
        assert core.gone == core.ports

    run(main)


def test_unaccepted_acquire_is_retried_with_the_same_key() -> None:
    """NO_QUORUM and UNKNOWN are attempts, not outcomes: the key goes out again until one is final."""

    async def main() -> None:
        core = ScriptedCore(acquire=[NO_QUORUM, UNKNOWN, GRANTED])

        acquired = await gateway(core).acquire(order(), key=None, caller=CALLER)

        assert acquired.lease.token == TOKEN
        assert core.names == ["open_session", "acquire", "acquire", "acquire"]
        assert len({request[2:5] for request in core.asked[2:]}) == 1

    run(main)


def test_stopping_node_cancels_waits_without_an_idempotency_key() -> None:
    """Its caller can go on nowhere else. One with an idempotency key can, and keeps its place."""

    async def main() -> None:
        core = ScriptedCore(acquire=[QUEUED])
        through = gateway(core)
        plain = asyncio.create_task(through.acquire(order(wait_s=60), key=None, caller=CALLER))
        keyed = asyncio.create_task(through.acquire(order(wait_s=60), key="k", caller=CALLER))
        await asyncio.sleep(1)

        await through.withdraw(within_s=1)

        with pytest.raises(NotServed) as failed:
            await plain
        assert (failed.value.unknown, failed.value.why) == (False, "this node is being stopped")
        assert (core.names.count("cancel"), keyed.done()) == (1, False)
        keyed.cancel()

    run(main)


def test_unknown_session_outcome_reports_the_acquire_as_not_taken() -> None:
    """The leader was lost before the lock was asked for: `not_taken`, so the caller may ask for it again at once."""

    async def main() -> None:
        core = ScriptedCore(open_session=[UNKNOWN, NO_QUORUM])

        with pytest.raises(NotServed) as failed:
            await gateway(core).acquire(order(), key=None, caller=CALLER)

        assert (failed.value.unknown, set(core.names)) == (False, {"open_session"})

    run(main)


def test_unaccepted_acquire_is_not_cancelled() -> None:
    """When every attempt said NO_QUORUM the caller is told `not taken`, and no cancel goes out (R4)."""

    async def main() -> None:
        core = ScriptedCore(acquire=[NO_QUORUM])

        with pytest.raises(NotServed) as failed:
            await gateway(core).acquire(order(), key=None, caller=CALLER)

        assert (failed.value.unknown, failed.value.why) == (False, "no leader is known")
        assert set(core.names) == {"open_session", "acquire"}
        assert core.gone == core.ports

    run(main)


@pytest.mark.parametrize("answer", [None, UNKNOWN])
def test_a_lost_answer_is_unknown_and_is_withdrawn(answer: tuple[Any, ...] | None) -> None:
    """Without an answer the caller is told `unknown`, and the key is cancelled until that is answered (guarantee 7)."""

    async def main() -> None:
        core = ScriptedCore(
            acquire=[answer],
            cancel=[None, UNKNOWN, NO_QUORUM, (Status.CANCELLED, True, 0, 2, TOKEN)],
        )
        task = asyncio.create_task(gateway(core).acquire(order(), key=None, caller=CALLER))

        await ends(task, core)

        error = task.exception()
        assert isinstance(error, NotServed)
        assert error.unknown
        assert core.names.count("cancel") == 4
        assert core.asked[-1][2:] == (SESSION, 0, 1)

    run(main)


@pytest.mark.parametrize(
    ("answer", "kind"),
    [
        ((Status.HELD, True, 0, "other", 9, 5_000_000), "held"),
        ((Status.TIMEOUT, True, 0), "timeout"),
        ((Status.CANCELLED, True, 0), "cancelled"),
        ((Status.NOT_HELD, True, 0, 12), "not-held"),
        ((Status.ENDING, True, 0, TOKEN), "ending"),
        ((Status.FORBIDDEN, True, "the session is another principal's"), "forbidden"),
        ((Status.QUOTA_EXCEEDED, True, "waiters", 100), "quota"),
        ((Status.BAD_REQUEST, True, "n", "used for another acquire"), "key-reused"),
        ((Status.BAD_REQUEST, True, "ttl_ms", "too long"), "bad-request"),
    ],
)
def test_each_refusal_has_its_own_code(answer: tuple[Any, ...], kind: str) -> None:
    """A final answer other than a grant is told as what it is; only ENDING has something to withdraw."""

    async def main() -> None:
        core = ScriptedCore(acquire=[answer])

        with pytest.raises(Refused) as refused:
            await gateway(core).acquire(order(), key=None, caller=CALLER)

        assert refused.value.code == kind
        assert core.names[2:] == {"ending": ["cancel"], "timeout": ["get"]}.get(kind, [])

    run(main)


def test_a_refusal_after_a_second_attempt_is_reported_when_cancelled() -> None:
    """A refusal at admission concerns one attempt only: an earlier one is cancelled first (R4)."""

    async def main() -> None:
        core = ScriptedCore(
            acquire=[UNKNOWN, (Status.FORBIDDEN, False, "not you")],
            cancel=[UNKNOWN, (Status.CANCELLED, True, 0, 0, 0)],
        )

        with pytest.raises(Refused, match="forbidden"):
            await gateway(core).acquire(order(), key=None, caller=CALLER)

        assert core.names[1:] == ["acquire", "acquire", "cancel", "cancel"]

    run(main)


@pytest.mark.parametrize(
    ("shown", "released"),
    [
        (info(session=SESSION), True),
        (info(session=SESSION, state=3), False),
        (info(session=8), False),
        (None, False),
    ],
)
@pytest.mark.parametrize("answer", [(Status.SESSION_EXPIRED, True), NOT_ATTACHED])
def test_an_expired_session_may_hide_a_grant(
    answer: tuple[Any, ...], shown: tuple[Any, ...] | None, released: bool
) -> None:
    """After SESSION_EXPIRED a grant under this very key is released; one under another key is left alone (R9)."""

    async def main() -> None:
        core = ScriptedCore(acquire=[answer], get=[(Status.OK, True, 0, shown)])

        with pytest.raises(Refused, match="cancelled"):
            await gateway(core).acquire(order(), key=None, caller=CALLER)

        assert core.names[2:] == (["get", "release"] if released else ["get"])

    run(main)


def test_forbidden_orphan_search_gives_an_unknown_outcome() -> None:
    """The access file has changed meanwhile: the lock may be held until its lease ends (R9)."""

    async def main() -> None:
        core = ScriptedCore(
            acquire=[(Status.SESSION_EXPIRED, True)], get=[(Status.FORBIDDEN, False, "not for you")]
        )

        with pytest.raises(NotServed, match="not for you") as failed:
            await gateway(core).acquire(order(), key=None, caller=CALLER)

        assert failed.value.unknown

    run(main)


def test_expired_session_with_an_idempotency_key_releases_nothing() -> None:
    """A grant under an idempotency key may be one that the caller holds: nothing is released, the outcome is unknown."""

    async def main() -> None:
        core = ScriptedCore(acquire=[(Status.SESSION_EXPIRED, True)])

        with pytest.raises(NotServed) as failed:
            await gateway(core).acquire(order(), key="k", caller=CALLER)

        assert failed.value.unknown
        assert core.names == ["open_session", "acquire"]

    run(main)


def test_repeated_request_renews_its_grant() -> None:
    """Under a key the OK may be of long ago: it is renewed, and the deadline counts from the renewal (guarantee 10)."""

    async def main() -> None:
        core = ScriptedCore(acquire=[GRANTED])

        acquired = await gateway(core).acquire(order(), key="k", caller=CALLER)

        assert core.names == ["open_session", "acquire", "renew"]
        assert acquired.lease.deadline_s is not None

    run(main)


def test_a_grant_that_came_too_late_is_renewed_before_it_counts() -> None:
    """An OK after the lease's own deadline says nothing about now: it is renewed (the client's algorithm)."""

    async def main() -> None:
        core = ScriptedCore(acquire=[None, GRANTED])

        await gateway(core).acquire(order(ttl_ms=1_000), key=None, caller=CALLER)

        assert core.names == ["open_session", "acquire", "acquire", "renew"]

    run(main)


def test_undelivered_grant_is_withdrawn() -> None:
    """A caller who was gone when his answer was made does not keep the lock."""

    async def main() -> None:
        core = ScriptedCore(acquire=[GRANTED])

        acquired = await gateway(core).acquire(order(), key=None, caller=CALLER)
        acquired.settle(delivered=False)
        await until_asked(core, "cancel")
        await asyncio.sleep(0.01)

        assert core.gone == core.ports

    run(main)


def test_a_node_that_goes_away_leaves_the_outcome_unknown() -> None:
    """When the core ends the conversation under way, what was asked may yet take effect."""

    async def main() -> None:
        core = ScriptedCore(acquire=[None])
        task = asyncio.create_task(gateway(core).acquire(order(), key=None, caller=CALLER))
        await until_asked(core, "acquire")
        core.push(core.ports[0], (0, int(Event.GOODBYE), "stopping", "this node is being stopped"))
        await asyncio.sleep(0)
        core.ports[0].close()

        with pytest.raises(NotServed) as failed:
            await task

        assert (failed.value.unknown, failed.value.why) == (True, "this node is being stopped")
        assert core.gone == core.ports

    run(main)


def test_node_without_a_cluster_refuses_acquires() -> None:
    """A node that lets no client in says why, and `not taken`."""

    async def main() -> None:
        core = ScriptedCore()
        core.refuse = "this node has no cluster yet"

        with pytest.raises(NotServed, match="no cluster") as failed:
            await gateway(core).acquire(order(), key=None, caller=CALLER)

        assert not failed.value.unknown

    run(main)


def test_a_keys_session_is_the_same_through_any_node_of_the_cluster() -> None:
    """The nonce follows from the key and the cluster alone, and no two of them share one."""

    async def main() -> None:
        nonces = []
        for cluster, key in (
            ("a", "k"),
            ("a", "k"),
            ("b", "k"),
            ("a", "l"),
            ("ak", ""),
            ("", "ak"),
        ):
            core = ScriptedCore(acquire=[GRANTED])
            acquired = await gateway(core, cluster_id=cluster).acquire(
                order(), key=key, caller=CALLER
            )
            acquired.settle(delivered=True)
            nonces.append(core.asked[1][2])

        assert nonces[0] == nonces[1]
        assert len(set(nonces)) == 5

    run(main)
