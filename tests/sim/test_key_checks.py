"""The simulator's checks of etcd's locks and watches: each accepts what is right and nothing else."""

import pytest
from msgspec.structs import replace

from raftlock.locks import KEYS_SINCE, LockTable
from raftlock_wire.keys import NO_END, KeysWatched, KeyWatchEnd, Put, Txn
from raftlock_wire.requests import (
    CompactKeys,
    Genesis,
    GrantLease,
    RevokeLease,
    SetVersion,
    WatchKeys,
    WriteKeys,
)
from tests.verification.checks.invariants import Violation
from tests.verification.checks.key_watches import KeyWatchChecks
from tests.verification.checks.keys import KeyChecks, Reliance
from tests.verification.checks.model import ModelChecks, plain
from tests.verification.sim.world.world import World

SECOND_US = 1_000_000


class Run:
    """A table with the leases 1 and 2, the keys a and b at revision 103, and a again at 104."""

    def __init__(self):
        self.world, self.table, self.models = World(0), LockTable(), ModelChecks()
        self.keys = KeyChecks(self.world, self.models)
        self.watches = KeyWatchChecks(self.world, self.models)
        self.apply(Genesis(0, 100, 60_000), SetVersion(0, KEYS_SINCE))
        self.apply(GrantLease(1, 1, 1_000), GrantLease(2, 2, 1_000))
        self.apply(WriteKeys(3, Txn((), (Put(b"a"), Put(b"b")))), WriteKeys(4, Put(b"a")))

    def apply(self, *requests):
        groups = [("", "host", *requests)]
        applied = self.table.apply(self.table.applied_index + 1, 0, 0, groups)
        self.models.applied(self.table, groups, applied)
        self.watches.applied(self.models.model.key_changes)
        self.keys.check_leases()

    def reliance(self, lease):
        reliance = Reliance(f"client {lease}", 1_000)
        self.keys.relies(lease, reliance, self.world.now_us)
        return reliance

    def watch(self, key, range_end, start):
        request = plain(WatchKeys(9, 1, key, range_end, start, True))
        where = (self.table, self.table.applied_index)
        self.watches.opened("host", request, self.table.keys.revision, *where)

    def tell(self, **fields):
        """Send the event that is right for a watch of all keys from 103 on, with some fields changed."""
        ring = self.table.keys.ring
        right = KeysWatched(
            watch=1, events=ring.copy(), revision=104, next_start=105, end=None, floor=ring.floor, wants_ack=False
        )  # fmt: skip
        self.watches.watched("host", plain(replace(right, **fields)), self.table)


def test_a_lease_may_end_only_after_its_client_has_given_it_up():
    run = Run()
    run.reliance(1)
    run.world.run(SECOND_US // 2)
    run.reliance(2)
    run.world.run(SECOND_US)
    run.apply(RevokeLease(5, 1))

    with pytest.raises(Violation, match="never early: key lease 2"):
        run.apply(RevokeLease(6, 2))


def test_an_etcd_lock_is_not_held_without_its_key():
    run = Run()

    with pytest.raises(Violation, match="never early: b'gone' was deleted"):
        run.keys.holds(b"a", 103, run.reliance(1), b"gone")


def test_an_etcd_lock_has_one_holder_at_a_time_and_its_revision_grows():
    run = Run()
    first, second = run.reliance(1), run.reliance(2)
    run.keys.holds(b"a", 103, first)

    with pytest.raises(Violation, match="one holder"):
        run.keys.holds(b"a", 104, second)
    run.keys.releases(b"a", first)
    with pytest.raises(Violation, match="revisions grow"):
        run.keys.holds(b"a", 103, second)
    run.keys.holds(b"a", 104, second)


@pytest.mark.parametrize(
    ("positions", "fields"),
    [
        ((1, 2), {}),
        ((1, 0, 2), {}),
        ((0, 1, 2, 2), {}),
        ((0,), {"revision": 103, "next_start": 104}),
        ((0, 1), {"next_start": 104}),
        ((0, 1, 2), {"revision": 103}),
        ((0, 1, 2), {"next_start": 106}),
        ((), {"end": KeyWatchEnd.COMPACTED, "floor": 104}),
    ],
)
def test_a_watch_of_keys_gets_each_event_once_in_order_and_in_whole_revisions(positions, fields):
    run = Run()
    events = run.table.keys.ring.copy()
    run.watch(b"a", NO_END, 103)
    run.tell()
    run.watch(b"a", NO_END, 103)

    with pytest.raises(Violation, match="key watches are exact"):
        run.tell(events=[events[at] for at in positions], **fields)


def test_only_a_watch_that_may_have_missed_an_event_is_compacted():
    run = Run()
    run.watch(b"c", b"", 103)
    run.apply(CompactKeys(5, 104))

    with pytest.raises(Violation, match="it has missed nothing"):
        run.tell(events=[], end=KeyWatchEnd.COMPACTED)
    run.watch(b"a", NO_END, 103)
    run.tell(events=[], end=KeyWatchEnd.COMPACTED)
