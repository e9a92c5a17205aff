"""A short wait ends in a grant, and a long one in an offer (L10)."""

import pytest

from raftlock.locks.versions import SHORT_WAITS_SINCE
from raftlock_wire.messages import Event, GrantState, Transition
from raftlock_wire.status import Status
from tests.unit.locks.kit import ID, Log


def served(log, *, waited_us, ttl_ms=1_000, session_ttl_ms=10_000):
    """Let session 2 wait for `r`, and return the grant or offer that it gets."""
    log.acquire(log.open(), "r")
    log.queue(log.open(ttl_ms=session_ttl_ms), "r", ttl_ms=ttl_ms)
    # The next entry comes a millisecond later by itself.
    log.linger(waited_us - 1_000)
    log.release("r", 1_001)
    return log.table.lookup("r")


@pytest.mark.parametrize(
    ("terms", "short_us"),
    [
        ({"ttl_ms": 60_000}, 2_000_000),
        ({"ttl_ms": 900}, 300_000),
        ({"ttl_ms": 0, "session_ttl_ms": 10_000}, 2_000_000),
        ({"ttl_ms": 0, "session_ttl_ms": 1_500}, 500_000),
    ],
)
def test_a_wait_is_short_up_to_two_seconds_or_a_third_of_the_ttl(terms, short_us):
    states = [served(Log(), waited_us=us, **terms).state for us in (short_us, short_us + 1)]

    assert states == [GrantState.HELD, GrantState.OFFERED]


@pytest.mark.parametrize("ttl_ms", [0, 1_000])
def test_a_short_wait_is_reported_as_a_grant_and_its_retry_is_ok(ttl_ms):
    log = Log()
    grant = served(log, waited_us=1_000, ttl_ms=ttl_ms)

    assert log.effects["events"] == [(0, Event.OFFERED, 2, 1, 0, 1, "r", 1_002, 6, True)]
    assert log.last.transitions[-1] == (Transition.GRANTED, grant)
    assert log.queue(2, "r", ttl_ms=ttl_ms) == (ID, Status.OK, True, 1, 1_002, 6)


def test_older_versions_make_an_offer_after_any_wait():
    log = Log(version=SHORT_WAITS_SINCE - 1)

    assert served(log, waited_us=1_000).state is GrantState.OFFERED
    assert len(log.effects["events"][0]) == 9, "the event has no `held`"
