"""A deadlock that outlives the leader under which it formed."""

from tests.unit.replica.kit import Nodes, fail_over
from tests.unit.replica.watch_kit import Locker


def test_a_new_leader_ends_a_cycle_that_it_inherits():
    nodes = Nodes()
    nodes.lead()
    ann, bob = (Locker(nodes, nodes.connect(nodes.follower()), name) for name in ("ann", "bob"))
    x, y = ann.hold("x"), bob.hold("y")
    ann.acquire("y", wait_ms=9_000, holding=(("x", x),))
    bob.acquire("x", wait_ms=9_000, holding=(("y", y),))

    table = nodes.table(fail_over(nodes))
    inherited = table.waiter_count
    nodes.run(2_000)

    assert (inherited, table.waiter_count) == (2, 1)
