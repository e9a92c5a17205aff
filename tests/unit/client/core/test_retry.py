"""Asks over one connection: what it carries, and when it is silent and to be left."""

import random
from typing import Any
from unittest.mock import patch

import pytest

from raftlock.client.core.acquire import AcquireResult
from raftlock.client.core.retry import ATTEMPT_TIMEOUT_US, Call, Calls
from raftlock.client.core.timers import Timers
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.scripted import SECOND, SESSION, SESSION_TTL_US, Scripted


def calls_at_zero() -> Calls:
    """Return one request under way, sent at time 0."""
    calls = Calls(random.Random(1))
    calls.got_connection()
    calls.start(Call(build=lambda i: (12, i, "x", False), on_answer=lambda *_: True), 0)
    return calls


def test_connection_without_input_is_silent() -> None:
    """An attempt that timed out, with nothing heard since it was sent, makes the connection silent."""
    calls = calls_at_zero()
    calls.tick(ATTEMPT_TIMEOUT_US - 1)
    before = calls.silent
    calls.tick(ATTEMPT_TIMEOUT_US)

    assert (before, calls.silent) == (False, True)


def test_connection_with_other_input_is_slow_but_not_silent() -> None:
    """An overloaded node that answers others is not left: attaching elsewhere would add to its load."""
    calls = calls_at_zero()
    calls.heard(1)
    calls.tick(ATTEMPT_TIMEOUT_US)

    assert calls.silent is False


def test_silence_counts_from_the_last_input_or_the_oldest_attempt() -> None:
    """Whatever was heard ends it; while nothing is asked there is none."""
    calls = calls_at_zero()
    calls.start(Call(build=lambda i: (12, i, "y", False), on_answer=lambda *_: True), 50)
    first = calls.silence_us(70)
    calls.heard(60)
    calls.answer((1, 0, True, 0, None), 60)

    assert (first, calls.silence_us(70), calls_at_zero().silence_us(-1)) == (70, 10, 0)
    calls.answer((2, 0, True, 0, None), 80)
    assert calls.silence_us(1_000_000) == 0


def test_probe_belongs_to_no_request() -> None:
    """Its answer counts as a word that was heard, and is nobody's answer."""
    calls = calls_at_zero()
    calls.outbox.clear()
    calls.probe()
    ((code, request_id),) = calls.outbox
    calls.answer((request_id, 0, True, {}), 5)

    assert (code, len(calls), calls.silence_us(9)) == (Op.NODE_STATUS, 1, 9)


def test_the_next_connection_begins_with_a_clean_record() -> None:
    """Silence belongs to the connection that was lost."""
    calls = calls_at_zero()
    calls.tick(ATTEMPT_TIMEOUT_US)
    calls.lost_connection(ATTEMPT_TIMEOUT_US)

    assert calls.silent is False


def test_session_requests_are_sent_once_the_session_is_attached() -> None:
    """Over a new connection nothing is asked in a session's name before it is attached, and then at once."""
    client = Scripted()
    client.want()
    client.open()
    client.take(Op.ACQUIRE)
    client.disconnect()
    client.connect()
    before = client.take(Op.ATTACH), client.ops()

    client.answer(before[0], Status.OK, SESSION, SESSION_TTL_US // 1_000, 0)
    client.wait(0)

    assert (before[1], client.ops()) == ([], [Op.KEEP_ALIVE, Op.ACQUIRE])


@pytest.mark.parametrize(
    ("refusal", "why"),
    [
        ((Status.OVERLOADED, 10, "audit"), "OVERLOADED (audit)"),
        ((Status.NO_QUORUM, "no leader is known"), "NO_QUORUM"),
    ],
    ids=["overloaded", "no leader"],
)
def test_timeout_reports_why_the_cluster_was_unavailable(
    refusal: tuple[Any, ...], why: str
) -> None:
    """TIMEOUT alone would send people looking for a holder that is not there."""
    client = Scripted()
    wanted = client.want(limit_us=client.now_us + SECOND)
    client.open()
    for _ in range(20):
        if Op.ACQUIRE in {request[0] for request in client._peek()}:
            client.answer(client.take(Op.ACQUIRE), *refusal)
        client.wait(100_000)
    client.answer(client.take(Op.CANCEL), Status.CANCELLED, 0, 0, 0)

    assert isinstance(wanted.result, AcquireResult)
    assert (wanted.result.status, wanted.result.why) == (Status.TIMEOUT, why)


def test_a_frame_of_slow_answers_moves_each_timer_once() -> None:
    """A gateway has a thousand attempts in flight. Quadratic work would itself keep their answers slow."""
    count, calls = 100, calls_at_zero()
    calls.tick(ATTEMPT_TIMEOUT_US)
    for number in range(count):
        call = Call(build=lambda i: (12, i, "x", False), on_answer=lambda *_: True)
        calls.start(call, ATTEMPT_TIMEOUT_US + number)

    with patch.object(Timers, "schedule", autospec=True, side_effect=Timers.schedule) as schedule:
        for request in calls.outbox[2:]:
            calls.answer([request[1], int(Status.UNKNOWN), False], 2 * ATTEMPT_TIMEOUT_US)
        next_us = calls.next_deadline_us()

    assert schedule.call_count == 1
    assert next_us == ATTEMPT_TIMEOUT_US + calls.attempt_timeout_us
