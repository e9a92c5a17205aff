"""The worlds by name, each with the bounds within which its search is exhaustive."""

from collections.abc import Callable

from raftlock_wire.entry import HardState
from raftlock_wire.ids import NodeId, Term
from tests.verification.explore.lease_client import Act
from tests.verification.explore.lease_state import LeaseBounds
from tests.verification.explore.lease_world import LeaseWorld
from tests.verification.explore.raft_world import RaftBounds, RaftWorld, entry, members
from tests.verification.explore.search import World

STEP_US = 40_000
"""The time step for 100 ms leases.

An unrenewed lease ends at its holder after two steps, and at the leader after three.
"""
SESSION_STEP_US = 400_000
"""The corresponding time step for sessions of about a second."""
ENTRY_WALL_US = 1_500_000
"""For worlds that serve waiters without a step of time: only a wait of one entry is short."""

_OWN = Act("acquire", "r", 100)
_WAIT = Act("acquire", "r", 100, 60_000)
_IN_SESSION = Act("acquire", "r")
_WAIT_IN_SESSION = Act("acquire", "r", 0, 60_000)
_RELEASE = Act("release")
_GIVE_UP = Act("give_up")
_BREAK = Act("break")
_END_SOFTLY = Act("end_softly", "r")
_READ = Act("acquire", wait_ms=60_000, claims=(("r", 1, 0),))
_WRITE_SOON = Act("acquire", "r", 0, STEP_US // 1_000)
"""A writer whose wait times out in the first step of time, unless it gives up before."""
_A_AND_B = Act("acquire", wait_ms=60_000, claims=(("a", 1, 1), ("b", 1, 2)))
_B_AND_A = Act("acquire", wait_ms=60_000, claims=(("b", 2, 4), ("a", 1, 0)))
_ONLY_B = Act("acquire", wait_ms=60_000, claims=(("b", 2, 4),))
"""It fits beside `_B_AND_A`, but not beside `_A_AND_B`, and may overtake neither."""


def _vote(term: int, voted_for: int = 0) -> HardState:
    return HardState(Term(term), NodeId(voted_for))


def _uncommitted(name: str, bounds: RaftBounds) -> RaftWorld:
    """Figure 8 of the Raft paper: two members have conflicting uncommitted entries from consecutive terms."""
    nodes = [
        (_vote(2, 3), (entry(1, 1, b"one"),)),
        (_vote(2, 3), ()),
        (_vote(2, 3), (entry(1, 2, b"two"),)),
    ]
    return RaftWorld(name, nodes=nodes, first=members(1, 2, 3), bounds=bounds, led=True)


def _fresh(name: str, bounds: RaftBounds) -> RaftWorld:
    """Three identical members with empty logs."""
    return RaftWorld(name, nodes=[(_vote(0), ())] * 3, first=members(1, 2, 3), bounds=bounds)


def _membership(name: str, bounds: RaftBounds) -> RaftWorld:
    """A fourth member joins and one leaves, in either order and under any leader."""
    nodes = [(_vote(1), (entry(1, 1),))] * 3 + [(_vote(0), ())]
    changes = [members(1, 2, 3, 4), members(1, 2)]
    return RaftWorld(
        name,
        nodes=nodes,
        first=members(1, 2, 3),
        bounds=bounds,
        changes=changes,
        symmetric=False,
        campaigners=(0, 1),
        led=True,
    )


def _shrinking(name: str, bounds: RaftBounds) -> RaftWorld:
    """Three members shrink to two, and then to one."""
    return RaftWorld(
        name,
        nodes=[(_vote(1), (entry(1, 1),))] * 3,
        first=members(1, 2, 3),
        bounds=bounds,
        changes=[members(1, 2), members(1)],
        symmetric=False,
        led=True,
    )


def _leases(name: str, scripts: list[list[Act]], bounds: LeaseBounds) -> LeaseWorld:
    return LeaseWorld(name, scripts=scripts, bounds=bounds)


WORLDS: dict[str, Callable[[str], World]] = {
    "lease": lambda name: _leases(
        name, [[_OWN], [_WAIT]], LeaseBounds(step_us=STEP_US, steps=4, slow=1)
    ),
    "lease-failover": lambda name: _leases(
        name, [[_OWN]], LeaseBounds(step_us=STEP_US, steps=3, elections=1, moves=1)
    ),
    "lease-failover-two": lambda name: _leases(
        name, [[_OWN], [_WAIT]], LeaseBounds(step_us=STEP_US, steps=4, elections=1, moves=2)
    ),
    "cancel": lambda name: _leases(
        name,
        [[_OWN, _GIVE_UP], [_WAIT]],
        LeaseBounds(step_us=STEP_US, steps=2, moves=1, entry_wall_us=STEP_US // 2),
    ),
    "cancel-failover": lambda name: _leases(
        name, [[_OWN, _GIVE_UP]], LeaseBounds(step_us=STEP_US, steps=2, elections=1, moves=1)
    ),
    "offer": lambda name: _leases(
        name, [[_OWN, _RELEASE], [_WAIT]], LeaseBounds(step_us=STEP_US, steps=5, slow=1)
    ),
    "offer-late": lambda name: _leases(
        name, [[_OWN, _RELEASE], [_WAIT]], LeaseBounds(step_us=60_000, steps=3, slow=2)
    ),
    "offer-failover": lambda name: _leases(
        name,
        [[_OWN, _RELEASE], [_WAIT]],
        LeaseBounds(step_us=STEP_US, steps=4, elections=1, moves=1),
    ),
    "cut": lambda name: _leases(
        name,
        [[_IN_SESSION], [_END_SOFTLY, _WAIT_IN_SESSION]],
        LeaseBounds(step_us=SESSION_STEP_US, steps=3, session_ttl_ms=1_200),
    ),
    "cut-failover": lambda name: _leases(
        name,
        [[_IN_SESSION], [_END_SOFTLY, _WAIT_IN_SESSION]],
        LeaseBounds(step_us=SESSION_STEP_US, steps=3, elections=1, moves=1, session_ttl_ms=1_200),
    ),
    "writer-gives-up": lambda name: _leases(
        name,
        [[_READ, _RELEASE], [_WRITE_SOON, _GIVE_UP], [_READ]],
        LeaseBounds(step_us=STEP_US, steps=1, entry_wall_us=ENTRY_WALL_US),
    ),
    "names-cancel": lambda name: _leases(
        name,
        [[_B_AND_A, _RELEASE], [_A_AND_B, _BREAK, _GIVE_UP], [_ONLY_B]],
        LeaseBounds(step_us=STEP_US, steps=0, entry_wall_us=ENTRY_WALL_US),
    ),
    "election": lambda name: _fresh(name, RaftBounds(timeouts=2)),
    "election-uncommitted": lambda name: _uncommitted(name, RaftBounds(timeouts=1)),
    "election-crash": lambda name: _fresh(name, RaftBounds(timeouts=2, crashes=1, slow_disks=True)),
    "membership": lambda name: _membership(name, RaftBounds(timeouts=1, changes=2)),
    "membership-shrinks": lambda name: _shrinking(name, RaftBounds(timeouts=1, changes=2)),
}


def world(name: str) -> World:
    """Return a world by name. Raise KeyError if there is none."""
    return WORLDS[name](name)
