"""A client's session: counts and gaps (L9), letting go (L11), cancelling (R3, R4), and what hides behind an end (R9)."""

from typing import Any
from unittest.mock import patch

import pytest

from raftlock.client.core.handles import HandleState
from raftlock.client.core.timers import Timers
from raftlock.client.errors import OutcomeUnknown
from raftlock_wire.messages import Event, GrantState, ListBy, Op
from raftlock_wire.status import Status
from tests.unit.client.scripted import SECOND, SESSION, SESSION_TTL_US, Scripted, info

THIRD = SESSION_TTL_US // 3 + 1


def listed(client: Scripted, *infos: tuple[object, ...]) -> None:
    """Answer the list of the session that is under way."""
    request = client.take(Op.LIST)
    assert (request[2], request[3]) == (ListBy.SESSION, SESSION)
    client.answer(request, Status.OK, 0, infos, "")


@pytest.mark.parametrize("op", [Op.KEEP_ALIVE, Op.ACQUIRE, Op.CANCEL, Op.CLOSE_SESSION])
def test_a_session_that_the_connection_does_not_carry_is_attached_again(op: Op) -> None:
    """What names it is refused there, and asked again when it is attached."""
    client = Scripted()
    client.hold()
    match op:
        case Op.KEEP_ALIVE:
            client.wait(THIRD)
        case Op.ACQUIRE:
            client.want(resource="s")
        case Op.CANCEL:
            client.queue(resource="s").acquire.give_up(client.now_us)
        case _:
            client.core.close(client.now_us)
    client.answer(client.take(op), Status.BAD_REQUEST, "session", "7 is not attached", final=False)
    client.wait(SECOND)
    attach = client.take(Op.ATTACH)
    before = client.ops()
    client.answer(attach, Status.OK, SESSION, SESSION_TTL_US // 1_000, 0)
    client.wait(0)

    assert (before, op in client.ops()) == ([], True)


# counts (L9)


def test_event_gap_triggers_a_list_before_any_extension() -> None:
    """A keep-alive whose count is not `seen` extends nothing until the list is there (L9)."""
    client = Scripted()
    handle = client.hold(100)
    before = client.deadline(handle)
    client.wait(THIRD)
    client.keep_alive(count=1)
    unextended = client.deadline(handle)
    listed(client, info(token=100))

    assert (unextended, client.deadline(handle) > before, client.lost) == (before, True, [])


def test_event_gap_schedules_no_timers_for_unrenewed_leases() -> None:
    """A failover often makes one, and a program may have left very many."""
    client = Scripted()
    client.hold(ttl_ms=60_000, renews=False)
    client.wait(THIRD)
    client.keep_alive(count=1)

    with patch.object(Timers, "schedule") as keep:
        listed(client)

    keep.assert_not_called()


def test_a_session_is_listed_over_a_connection_that_carries_it() -> None:
    """An access file may let a client list its own sessions only: asked before, it is refused, and the audit says so."""
    client = Scripted()
    client.hold(100)
    client.wait(THIRD)
    client.keep_alive(count=1)
    client.disconnect()
    client.connect()
    attach = client.take(Op.ATTACH)
    before = client.ops()
    client.answer(attach, Status.OK, SESSION, SESSION_TTL_US // 1_000, 1)
    client.wait(0)

    assert (before, Op.LIST in client.ops()) == ([], True)


def test_a_keep_alive_that_nobody_answers_ends_no_session_that_was_extended_meanwhile() -> None:
    """One that was sent while the session was being listed knows nothing of the deadline that the list gave."""
    client = Scripted()
    handle = client.hold(100)
    client.wait(THIRD)
    client.keep_alive(count=1)
    client.event(Event.ROUTES_LOST)
    client.wait(0)
    client.take(Op.KEEP_ALIVE)
    listed(client, info(token=100))
    until_us = client.core.deadline_us(handle)
    client.disconnect()

    client.wait(SESSION_TTL_US)

    assert client.lost == [(100, until_us)]


def test_a_handle_that_is_not_in_the_list_is_lost() -> None:
    """What others did to the session while nobody heard is found by the list (L9)."""
    client = Scripted()
    kept, gone = client.hold(100), client.hold(101, resource="s")
    client.wait(THIRD)
    client.keep_alive(count=1)
    listed(client, info(token=100))

    assert (kept.state, gone.state) == (HandleState.HELD, HandleState.LOST)


def test_a_handle_that_came_after_the_list_was_sent_is_not_lost_by_it() -> None:
    """The list may be older than the grant (L9)."""
    client = Scripted()
    client.hold(100)
    client.wait(THIRD)
    client.keep_alive(count=1)
    request = client.take(Op.LIST)
    late = client.hold(102, count=1, resource="s")
    client.answer(request, Status.OK, 0, (info(token=100),), "")

    assert late.state is HandleState.HELD


def test_a_gap_renews_leases_of_their_own_at_once() -> None:
    """What was missed may have ended a lease of its own: it is asked now, not a third of its ttl later."""
    client = Scripted()
    own = client.hold(100, ttl_ms=300_000)
    client.wait(THIRD)
    client.keep_alive(count=1)
    listed(client)
    client.wait(0)
    client.answer(client.take(Op.RENEW), Status.OK, ((int(Status.NOT_HELD), 101),))

    assert (own.state, [token for token, _ in client.lost]) == (HandleState.LOST, [100])


def test_ending_lock_in_the_list_keeps_a_fixed_deadline() -> None:
    """An administrator cut it out of the session: it is extended no more (L9)."""
    client = Scripted()
    handle = client.hold(100)
    before = client.deadline(handle)
    client.wait(THIRD)
    client.keep_alive(count=1)
    listed(client, info(token=100, state=GrantState.ENDING))
    client.wait(THIRD)
    client.keep_alive(count=1)

    assert (client.deadline(handle), handle.state) == (before, HandleState.HELD)


def test_pending_acquires_are_resent_after_an_event_gap() -> None:
    """There or not: its end may be what was missed (L9)."""
    client = Scripted()
    waiting = client.queue()
    client.wait(THIRD)
    client.keep_alive(count=1)
    listed(client, info(token=0, state=GrantState.WAITING))
    client.answer(client.take(Op.ACQUIRE), Status.TIMEOUT, 1)

    assert waiting.status is Status.TIMEOUT


def test_consecutive_event_is_not_a_gap() -> None:
    """`seen` moves by exactly one, and the keep-alive that follows needs no list (L9)."""
    client = Scripted()
    handle = client.hold(100)
    client.event(Event.LOST, SESSION, 1, "other", 7)
    client.wait(THIRD)
    client.keep_alive(count=1)

    assert (client.ops(), client.deadline(handle) > SESSION_TTL_US) == ([], True)


@pytest.mark.parametrize("count", [0, 3])
def test_out_of_sequence_event_requests_the_event_count(count: int) -> None:
    """One was missed, or this one is a repetition: a keep-alive tells, at once (L9)."""
    client = Scripted()
    client.hold(100)
    client.ops()
    client.event(Event.LOST, SESSION, count, "other", 7)
    client.wait(0)

    assert client.ops() == [Op.KEEP_ALIVE]


def test_grant_with_a_stale_event_count_makes_no_handle() -> None:
    """It may have been taken away already, by the event that was overtaken: it is asked again (L9)."""
    client = Scripted()
    client.hold(100)
    client.event(Event.LOST, SESSION, 1, "other", 7)
    wanted = client.want(resource="s")
    client.answer(client.take(Op.ACQUIRE), Status.OK, 0, 101, 1)
    none = wanted.result
    client.wait(SECOND)
    client.answer(client.take(Op.ACQUIRE), Status.OK, 1, 101, 1)

    assert (none, wanted.status) == (None, Status.OK)


def test_a_lost_route_is_answered_by_a_keep_alive() -> None:
    """Its count shows what was missed meanwhile (R6)."""
    client = Scripted()
    client.hold(100)
    client.ops()
    client.event(Event.ROUTES_LOST)
    client.wait(0)

    assert client.ops() == [Op.KEEP_ALIVE]


@pytest.mark.parametrize("event", [Event.LOST, Event.CUT])
def test_an_event_about_a_lock_takes_effect_at_once(event: Event) -> None:
    """LOST ends its handle; CUT leaves it until its deadline (L9)."""
    client = Scripted()
    handle = client.hold(100)
    deadline_us = client.deadline(handle)
    client.event(event, SESSION, 1, "r", 100)
    state = handle.state
    client.wait(THIRD)
    client.keep_alive(count=1)

    assert (state, client.deadline(handle) if event is Event.CUT else deadline_us) == (
        HandleState.LOST if event is Event.LOST else HandleState.HELD,
        deadline_us,
    )


# letting go (L11)


def test_a_session_whose_locks_were_lost_is_closed_and_another_opened() -> None:
    """At its deadline: kept alive no more, closed until that is answered, and a new one for the next lock (L11)."""
    client = Scripted()
    handle = client.hold(100)
    client.wait(SESSION_TTL_US)
    ops = client.ops()
    wanted = client.want(resource="s")
    client.open(SESSION + 1)
    client.answer(client.take(Op.ACQUIRE), Status.OK, 0, 200, 1)

    assert (handle.state, Op.CLOSE_SESSION in ops, wanted.handle.session) == (
        HandleState.LOST,
        True,
        SESSION + 1,
    )


def test_abandoned_session_is_not_kept_alive() -> None:
    """Its locks must come to those who wait, also when nobody answers the close (L11)."""
    client = Scripted()
    client.hold(100)
    client.wait(SESSION_TTL_US)
    client.ops()
    client.wait(2 * SESSION_TTL_US)

    assert [r for r in client.sent() if r[0] == Op.KEEP_ALIVE and r[2] == SESSION] == []


# cancelling (R3, R4)


def test_after_a_cancel_was_sent_no_answer_to_the_acquire_makes_a_handle() -> None:
    """Only the cancel's answer counts (R3)."""
    client = Scripted()
    wanted = client.want()
    client.open()
    acquire = client.take(Op.ACQUIRE)
    wanted.acquire.give_up(client.now_us)
    client.answer(acquire, Status.OK, 0, 100, 1)
    none = wanted.result
    client.answer(client.take(Op.CANCEL), Status.CANCELLED, 0, 2, 100)

    assert (none, wanted.status, client.core.handles) == (None, Status.CANCELLED, [])


def test_a_refusal_of_a_second_attempt_is_cancelled_before_it_is_reported() -> None:
    """The first attempt may yet take effect: the refusal says only that this one was not taken (R4)."""
    client = Scripted()
    wanted = client.want()
    client.open()
    client.answer(client.take(Op.ACQUIRE), Status.UNKNOWN)
    client.wait(SECOND)
    client.answer(client.take(Op.ACQUIRE), Status.FORBIDDEN, "no", final=False)
    none = wanted.result
    client.answer(client.take(Op.CANCEL), Status.CANCELLED, 0, 0, 0)

    assert (none, wanted.result is not None) == (None, True)


def test_cancel_is_retried_until_a_final_answer() -> None:
    """NO_QUORUM and UNKNOWN end nothing (R4, guarantee 7)."""
    client = Scripted()
    wanted = client.queue()
    wanted.acquire.give_up(client.now_us)
    for status in (Status.UNKNOWN, Status.NO_QUORUM):
        client.answer(
            client.take(Op.CANCEL), status, *(["why"] if status is Status.NO_QUORUM else [])
        )
        client.wait(SECOND)
    none = wanted.result
    client.answer(client.take(Op.CANCEL), Status.CANCELLED, 0, 1, 0)

    assert (none, wanted.status) == (None, Status.CANCELLED)


# what hides behind SESSION_EXPIRED (R9)


@pytest.mark.parametrize(
    ("key", "state", "releases"),
    [
        ((SESSION, 0, 1), GrantState.HELD, True),
        ((SESSION, 0, 1), GrantState.OFFERED, True),
        ((SESSION, 0, 2), GrantState.HELD, False),
        ((SESSION + 1, 0, 1), GrantState.HELD, False),
    ],
)
def test_an_acquire_whose_session_expired_looks_for_its_grant(
    key: tuple[int, int, int], state: GrantState, releases: bool
) -> None:
    """Granted under this very key, it is released until answered; under any other it is not its own (R9)."""
    client = Scripted()
    wanted = client.want(ttl_ms=60_000)
    client.open()
    client.answer(client.take(Op.ACQUIRE), Status.SESSION_EXPIRED)
    none = wanted.result
    client.answer(client.take(Op.GET), Status.OK, 0, info(token=100, state=state, key=key))
    released = [r[2:] for r in client.sent() if r[0] == Op.RELEASE]

    assert (none, released) == (None, [("r", 100)] if releases else [])


def test_acquire_reports_only_after_its_orphan_is_released() -> None:
    """Reported before, the caller might see its own lock held by nobody it knows (R9)."""
    client = Scripted()
    wanted = client.want(ttl_ms=60_000)
    client.open()
    client.answer(client.take(Op.ACQUIRE), Status.SESSION_EXPIRED)
    client.answer(client.take(Op.GET), Status.OK, 0, info(token=100))
    none = wanted.result
    client.answer(client.take(Op.RELEASE), Status.OK)

    assert (none, wanted.status) == (None, Status.SESSION_EXPIRED)


@pytest.mark.parametrize("cancelled", [False, True])
def test_state_from_another_cluster_is_not_reused(*, cancelled: bool) -> None:
    """It may have a session of the same id, whose lock this client would take for its own and release (R9, T2)."""
    client = Scripted()
    client.hold(100)
    wanted = client.queue(ttl_ms=60_000)
    if cancelled:
        wanted.acquire.give_up(client.now_us)
    client.disconnect()
    client.connect(cluster_id="another")

    assert wanted.status == (Status.CANCELLED if cancelled else Status.SESSION_EXPIRED)
    assert [token for token, _ in client.lost] == [100]
    assert not {Op.ATTACH, Op.CANCEL, Op.GET} & set(client.ops())


@pytest.mark.parametrize("refused", [Op.GET, Op.RELEASE])
def test_forbidden_orphan_search_gives_an_unknown_outcome(refused: Op) -> None:
    """The access file has changed meanwhile: asked on, the acquire would never end (R9)."""
    client = Scripted()
    wanted = client.want(ttl_ms=60_000)
    client.open()
    client.answer(client.take(Op.ACQUIRE), Status.SESSION_EXPIRED)
    if refused is Op.RELEASE:
        client.answer(client.take(Op.GET), Status.OK, 0, info(token=100))
    client.answer(client.take(refused), Status.FORBIDDEN, "not for you", final=False)

    assert isinstance(wanted.result, OutcomeUnknown)
    assert not client.core.busy


def test_forbidden_release_fails_at_once() -> None:
    """What the access file does not allow is the same if it is asked again."""
    client = Scripted()
    results: list[Any] = []
    client.core.release_token("r", 7, client.now_us, client.now_us + 60 * SECOND, results.append)
    client.answer(client.take(Op.RELEASE), Status.UNAUTHENTICATED, "who are you", final=False)

    assert [result.status for result in results] == [Status.UNAUTHENTICATED]
