"""Forgetting the principals that have gone idle."""

from raftlock.replica.tenants.tenants import IDLE_US, Tenants


def test_idle_principals_are_forgotten_in_bounded_steps():
    """One with unanswered requests stays, and then has no rivals."""
    tenants, left = Tenants(), []
    busy = tenants.of("busy")
    busy.requests = 1
    assert all(tenants.of(str(n)).has_rivals and busy.has_rivals for n in range(2_499))

    for _ in range(6):
        is_done = tenants.sweep() == IDLE_US
        left.append((len(tenants), is_done))

    assert left == [
        (2_500, False),
        (2_500, False),
        (2_500, True),
        (1_500, False),
        (500, False),
        (1, True),
    ]
    assert (tenants.of("busy"), busy.has_rivals) == (busy, False)
