"""What a client does to a lock that it holds: another ttl (L8), and release."""

from typing import Any

import pytest

from raftlock.client.core import retry as asking
from raftlock.client.core.handles import HandleState, margin_us
from raftlock.client.errors import OutcomeUnknown, TooManyRequests, Unavailable
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.scripted import (
    SECOND,
    START_US,
    Scripted,
    info,
)

# L8


def test_shorter_ttl_counts_from_the_send_time() -> None:
    """The server may apply it at once: the client counts with it before any answer (L8)."""
    client = Scripted()
    handle = client.hold(ttl_ms=60_000)
    client.wait(SECOND)

    client.change(handle, 2_000)

    assert (client.deadline(handle), handle.ttl_us) == (SECOND + 2 * SECOND - 25_000, 2 * SECOND)


def test_a_shorter_ttl_never_extends() -> None:
    """The deadline that the handle has may be nearer than the shorter ttl from now."""
    client = Scripted()
    handle = client.hold(ttl_ms=3_000, renews=False)
    client.wait(2_900_000)

    client.change(handle, 2_000)

    assert client.deadline(handle) == 3 * SECOND - 35_000


def test_longer_ttl_applies_once_acknowledged() -> None:
    """Until then the lock has the ttl that it had; then it counts from the sending of the change."""
    client = Scripted()
    handle = client.hold(ttl_ms=6_000)
    client.wait(SECOND)
    results = client.change(handle, 60_000)
    before = client.deadline(handle)
    client.wait(500_000)

    client.answer(client.take(Op.CHANGE_TTL), Status.OK, 9, 60_000)

    assert (before, client.deadline(handle), handle.rev, handle.ttl_us, len(results)) == (
        6 * SECOND - 65_000,
        SECOND + 60 * SECOND - 605_000,
        9,
        60 * SECOND,
        1,
    )


def test_ttl_change_applied_by_an_earlier_attempt_keeps_the_deadline() -> None:
    """HELD with the wanted ttl: the retry finds its own change done, at a time that is not known."""
    client = Scripted()
    handle = client.hold(ttl_ms=6_000)
    results = client.change(handle, 60_000)
    client.answer(client.take(Op.CHANGE_TTL), Status.UNKNOWN)
    client.wait(10_000)

    client.answer(client.take(Op.CHANGE_TTL), Status.HELD, 9, 60_000)

    assert (client.deadline(handle), handle.rev, handle.ttl_us, results[0].status) == (
        6 * SECOND - 65_000,
        9,
        60 * SECOND,
        Status.HELD,
    )


def test_a_change_of_a_lock_that_is_gone_loses_it() -> None:
    """NOT_HELD to a change of ttl is as good as to a renewal."""
    client = Scripted()
    handle = client.hold(ttl_ms=6_000)
    client.change(handle, 2_000)

    client.answer(client.take(Op.CHANGE_TTL), Status.NOT_HELD, 0)

    assert handle.state is HandleState.LOST


def test_a_refused_shorter_ttl_counts_until_the_next_renewal() -> None:
    """The refusal says which ttl the lease has: the deadline is moved by the next renewal, which is asked at once."""
    client = Scripted()
    handle = client.hold(ttl_ms=60_000)
    client.change(handle, 2_000)
    client.answer(client.take(Op.CHANGE_TTL), Status.HELD, 9, 30_000)
    before = client.deadline(handle)

    client.wait(0)
    client.answer(client.take(Op.RENEW), Status.OK, ((0, None, 9, 30_000, 29_000),))

    assert (before, client.deadline(handle)) == (2 * SECOND - 25_000, 30 * SECOND - 305_000)


def test_a_refused_ttl_does_not_outweigh_a_shorter_one_under_way() -> None:
    """Of two changes in flight the shorter counts, whatever becomes of the other (L8)."""
    client = Scripted()
    handle = client.hold(ttl_ms=60_000)
    client.change(handle, 2_000)
    first = client.take(Op.CHANGE_TTL)
    client.change(handle, 1_000)
    client.take(Op.CHANGE_TTL)
    client.answer(first, Status.HELD, 9, 30_000)

    client.wait(0)
    client.answer(client.take(Op.RENEW), Status.OK, ((0, None, 9, 30_000, 29_000),))

    assert client.deadline(handle) == SECOND - 15_000


def test_unsent_ttl_change_leaves_the_lease_unchanged(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A client with too much under way sends nothing: the shorter ttl can take no effect, and must not count for good."""
    client = Scripted()
    handle = client.hold(ttl_ms=60_000)
    before = client.deadline(handle)
    monkeypatch.setattr(asking, "REQUESTS_MAX", 0)

    with pytest.raises(TooManyRequests):
        client.change(handle, 1_000)

    assert (client.deadline(handle), handle.ttl_us) == (before, 60 * SECOND)


@pytest.mark.parametrize(("connected", "expected"), [(True, OutcomeUnknown), (False, Unavailable)])
def test_unanswered_ttl_change_times_out(connected: bool, expected: type) -> None:
    """It may have been done when it was sent, and was not when no node could be reached."""
    client = Scripted()
    handle = client.hold(ttl_ms=60_000)
    if not connected:
        client.disconnect()
    results = client.change(handle, 2_000)

    client.wait(SECOND)

    assert [type(r) for r in results] == [expected]


@pytest.mark.parametrize(("connected", "counted_us"), [(True, 2 * SECOND), (False, 60 * SECOND)])
def test_after_a_change_without_an_answer_the_lease_is_renewed(
    connected: bool, counted_us: int
) -> None:
    """At once: its deadline was cut short. What no node took cannot be done any more, and counts no longer (L8, R4)."""
    client = Scripted()
    handle = client.hold(ttl_ms=60_000)
    if not connected:
        client.disconnect()
    client.change(handle, 2_000)
    client.wait(SECOND)
    if not connected:
        client.connect()
    client.answer(client.take(Op.RENEW), Status.OK, ((0, None, 1, 60_000, 60_000),))

    assert client.deadline(handle) == SECOND + counted_us - margin_us(counted_us)


def test_a_change_without_an_answer_counts_until_a_later_one_was_made() -> None:
    """Then the lease has another rev than that change names, which can take no effect any more (L8)."""
    client = Scripted()
    handle = client.hold(ttl_ms=60_000)
    client.change(handle, 2_000)
    client.wait(SECOND)
    client.sent()
    client.change(handle, 30_000)
    before = handle.ttl_us
    client.answer(client.take(Op.CHANGE_TTL), Status.OK, 9, 30_000)

    assert (before, handle.ttl_us) == (2 * SECOND, 30 * SECOND)


@pytest.mark.parametrize(("rev", "ttl_ms"), [(1, 2_000), (9, 60_000)], ids=["not made", "made"])
def test_renewal_resolves_an_unanswered_ttl_change(rev: int, ttl_ms: int) -> None:
    """Its item has the lease's rev and ttl: a longer ttl that was made after all counts from then on."""
    client = Scripted()
    handle = client.hold(ttl_ms=2_000)
    client.change(handle, 60_000)
    client.wait(SECOND)
    client.answer(client.take(Op.RENEW), Status.OK, ((0, None, rev, ttl_ms, ttl_ms),))

    assert (handle.rev, handle.ttl_us) == (rev, ttl_ms * 1_000)


@pytest.mark.parametrize("release", [True, False], ids=["release", "get"])
def test_request_that_no_node_accepted_has_no_effect(release: bool) -> None:
    """NO_QUORUM and OVERLOADED say so of their attempt: where all had such an answer the outcome is known (R4)."""
    client = Scripted()
    results: list[Any] = []
    until_us = client.now_us + SECOND
    if release:
        client.core.release_token("r", 7, client.now_us, until_us, results.append)
    else:
        client.core.request(
            lambda i: (int(Op.GET), i, "r", False), client.now_us, until_us, results.append
        )
    op = Op.RELEASE if release else Op.GET
    client.answer(client.take(op), Status.NO_QUORUM, "no leader is known")
    client.wait(10_000)
    client.answer(client.take(op), Status.OVERLOADED, 60_000, "queue")
    client.wait(500_000)
    client.answer(client.take(op), Status.OVERLOADED, 60_000, "queue")
    client.wait(SECOND)

    assert [(type(r), str(r)) for r in results] == [
        (Unavailable, "no node accepted the request in time: OVERLOADED (queue)")
    ]


# release


def test_release_is_retried_until_answered() -> None:
    """No answer in time: it is sent again (guarantee 7)."""
    client = Scripted()
    handle = client.hold(ttl_ms=60_000)
    results: list[Any] = []
    client.core.release(handle, client.now_us, results.append)
    client.answer(client.take(Op.RELEASE), Status.NO_QUORUM, "no leader")
    client.wait(10_000)
    client.take(Op.RELEASE)
    client.wait(2 * SECOND)

    client.answer(client.take(Op.RELEASE), Status.OK)

    assert [r.status for r in results] == [Status.OK]


def test_a_release_ends_with_the_lease() -> None:
    """After the lease there is nothing to release; whether it was is not known."""
    client = Scripted()
    handle = client.hold(ttl_ms=3_000)
    results: list[Any] = []
    client.core.release(handle, client.now_us, results.append)
    client.disconnect()

    client.wait(3 * SECOND)

    assert [type(r) for r in results] == [OutcomeUnknown]


def test_a_second_release_does_nothing() -> None:
    """Repeating it is harmless."""
    client = Scripted()
    handle = client.hold(ttl_ms=60_000)
    client.core.release(handle, client.now_us)
    client.answer(client.take(Op.RELEASE), Status.OK)
    results: list[Any] = []

    client.core.release(handle, client.now_us, results.append)
    client.core.release(handle, client.now_us)

    assert (results, client.ops()) == ([None], [])


def test_a_released_lock_is_not_lost() -> None:
    """No callback at what would have been its deadline."""
    client = Scripted()
    handle = client.hold(ttl_ms=1_000)
    client.core.release(handle, client.now_us)

    client.wait(5 * SECOND)

    assert (client.lost, client.core.deadline_us(handle)) == ([], START_US + 985_000)


def test_a_release_by_token_needs_no_handle() -> None:
    """For a lock that another process acquired."""
    client = Scripted()
    results: list[Any] = []
    client.core.release_token("other", 55, client.now_us, client.now_us + SECOND, results.append)

    request = client.take(Op.RELEASE)
    client.answer(request, Status.NOT_HELD, 56)

    assert (request[2:], [r.status for r in results]) == (("other", 55), [Status.NOT_HELD])


def test_a_get_is_answered_by_its_request_id() -> None:
    """Two requests in flight, answered in the other order."""
    client = Scripted()
    results: list[Any] = []
    for name in ("a", "b"):
        client.core.request(
            lambda i, name=name: (int(Op.GET), i, name, False),  # type: ignore[misc]
            client.now_us,
            client.now_us + SECOND,
            results.append,
        )
    first, second = client.sent()

    client.answer(second, Status.OK, 0, info("b"))
    client.answer(first, Status.OK, 0, info("a"))

    assert [r.lock.resource for r in results] == ["b", "a"]


def test_a_change_over_the_quota_is_refused_at_once():
    client = Scripted()
    handle = client.hold(ttl_ms=6_000)
    results = client.change(handle, 60_000)

    client.answer(
        client.take(Op.CHANGE_TTL), Status.QUOTA_EXCEEDED, "principal_ttl_ms", 9_000, final=False
    )

    assert ([r.status for r in results], handle.ttl_us) == ([Status.QUOTA_EXCEEDED], 6 * SECOND)


@pytest.mark.parametrize("status", [Status.QUOTA_EXCEEDED, Status.FORBIDDEN, Status.BAD_REQUEST])
def test_a_refused_retry_leaves_the_first_attempt_in_doubt(status):
    """That attempt may still shorten the lease, so the shorter TTL goes on counting (L8)."""
    client = Scripted()
    handle = client.hold(ttl_ms=60_000)
    results = client.change(handle, 2_000)
    client.answer(client.take(Op.CHANGE_TTL), Status.UNKNOWN)
    client.wait(10_000)

    client.answer(
        client.take(Op.CHANGE_TTL),
        status,
        "why",
        1 if status is Status.QUOTA_EXCEEDED else "",
        final=False,
    )

    assert ([type(r) for r in results], handle.ttl_us) == ([OutcomeUnknown], 2 * SECOND)
