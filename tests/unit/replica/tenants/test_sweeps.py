"""Forgetting the principals that have gone idle."""

from raftlock.replica.tenants.tenants import IDLE_US, Tenants


def test_idle_principals_are_forgotten_in_bounded_steps():
    """One with unanswered requests stays, and then has no rivals."""
    tenants, left = Tenants(), []
    busy = tenants.of("busy")
    busy.requests = 1
    assert all(tenants.of(str(n)).has_rivals and busy.has_rivals for n in range(2_499))

    for now_us in [0] * 4 + [IDLE_US] * 3:
        tenants.sweep(now_us)
        left.append(len(tenants))

    assert left == [2_500] * 4 + [1_500, 500, 1]
    assert (tenants.of("busy"), busy.has_rivals) == (busy, False)
