"""The batcher: one batch a turn, in order, with the clients' own bytes, within its bounds."""

from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.locks import LockTable
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.leader.batcher import (
    BATCH_COMMANDS_MAX,
    BATCH_SIZE_MAX,
    ENTRIES_ALONE,
    HEAVY_COMMANDS_MAX,
    Batch,
    Batcher,
)
from raftlock_wire.codec import pack, unpack
from raftlock_wire.ids import NodeId
from raftlock_wire.limits import LIGHT_REQUESTS_MAX
from raftlock_wire.messages import Op
from raftlock_wire.requests import ExpireLock, LoggedRenew, Release, SweepSession, from_fields
from tests.properties import examples


def origin(number: int = 1, *, principal: str = "ops") -> ClientConnection:
    """Return a connection."""
    return ClientConnection(
        node=NodeId(0), conn_id=number, principal=principal, address=f"host:{number}"
    )


def add(batcher: Batcher, of: ClientConnection, *requests: tuple[object, ...]) -> None:
    """Add requests with their bytes."""
    body = b"".join(map(pack, requests))
    batcher.add(of, [from_fields(r) for r in requests], body, sheddable=len(requests))


def test_an_entry_holds_the_clients_own_bytes_behind_an_envelope() -> None:
    """No request is encoded anew: an encoding that nobody else would choose is logged unchanged."""
    batcher, of = Batcher(), origin()
    # Integers wider than they need to be.
    body = b"\x94\x0a\xcd\x00\x07\xa1r\xcf\x00\x00\x00\x00\x00\x00\x00\x09"
    batcher.add(of, [Release(7, "r", 9)], body, sheddable=0)

    batch = batcher.take()

    assert batch.data == b"\x91\x93" + pack("ops") + pack("host:1") + body
    assert (unpack(batch.data), bool(batcher)) == ((("ops", "host:1", (10, 7, "r", 9)),), False)


requests_of = st.lists(
    st.tuples(
        st.just(int(Op.RELEASE)),
        st.integers(1, 99),
        st.text(min_size=1, max_size=5),
        st.integers(1, 9),
    ),
    min_size=1,
    max_size=20,
)


@settings(max_examples=examples(200))
@given(groups=st.lists(requests_of, max_size=6), own=st.integers(0, 20))
def test_decoded_entry_equals_the_leaders_in_memory_batch(
    groups: list[list[tuple[object, ...]]], own: int
) -> None:
    """A follower that decodes the entry applies what the leader applies from memory, hooks beside."""
    batcher = Batcher()
    for number in range(own):
        batcher.command(SweepSession(0, number), f"hook {number}")
    for number, requests in enumerate(groups):
        add(batcher, origin(number), *requests)

    batch = batcher.take()

    assert [tuple(g) for g in LockTable().decode(batch.data)] == batch.contents
    assert [g.hooks for g in batch.groups if g.origin is None] == (
        [tuple(f"hook {n}" for n in range(own))] if own else []
    )
    assert all(len(g.hooks) == (0 if g.origin else len(g.requests)) for g in batch.groups)


def test_the_leaders_own_commands_go_first() -> None:
    """Expiries of a turn are before its requests: a lease that is due is over for who asks now (L3)."""
    batcher = Batcher()
    add(batcher, origin(), (10, 1, "r", 9))
    batcher.command(ExpireLock(0, "r", 9, 3))

    assert [g.origin is None for g in batcher.take().groups] == [True, False]


def test_a_batch_ends_with_the_group_that_reaches_its_size() -> None:
    """What does not fit waits for the next entry, in order."""
    batcher = Batcher()
    for number in range(5):
        add(batcher, origin(number), (10, 1, "r" * (BATCH_SIZE_MAX // 3), 9))
    taken = []
    while batcher:
        taken.append([g.origin.conn_id for g in batcher.take().groups if g.origin])

    assert taken == [[0, 1, 2, 3][:3], [3, 4]]


@given(st.integers(0, BATCH_COMMANDS_MAX))
def test_a_batch_is_bounded_in_commands(clients: int) -> None:
    """Apply must not stall a turn. Own commands leave clients what they need, up to half of each entry."""
    batcher = Batcher()
    batcher.commands([SweepSession(0, number) for number in range(2 * BATCH_COMMANDS_MAX)], None)
    for number in range(clients):
        add(batcher, origin(number), (10, 1, "r", 9))

    first, second = ([len(g.requests) for g in batcher.take().groups] for _ in range(2))

    share = min(clients, BATCH_COMMANDS_MAX // 2)
    assert (first, second[1:]) == (
        [BATCH_COMMANDS_MAX - share] + [1] * share,
        [1] * (clients - share),
    )


def test_leader_commands_leave_half_an_entry_for_heavy_clients() -> None:
    """Those requests are taken whatever else the entry has: together they would be a longer turn."""
    batcher, busy = Batcher(), origin()
    busy.in_flight = LIGHT_REQUESTS_MAX + 1
    batcher.commands([SweepSession(0, number) for number in range(BATCH_COMMANDS_MAX)], None)
    add(batcher, busy, (10, 1, "r", 9))

    assert [len(g.requests) for g in batcher.take().groups] == [BATCH_COMMANDS_MAX // 2, 1]


def test_each_connection_has_its_share_of_the_next_batch() -> None:
    """Who asks for one lock is in it, whatever a neighbour has sent before."""
    batcher, flood = Batcher(), origin(1)
    frame = [(10, number, "r", 9) for number in range(1, 513)]
    for _ in range(20):
        add(batcher, flood, *frame)
    add(batcher, origin(2), (10, 1, "q", 9))
    batches = []
    while batcher:
        batches.append([g.origin.conn_id for g in batcher.take().groups if g.origin])

    assert batches == [[1, 2, 1], *[[1, 1]] * 9]


def heavy(number: int) -> ClientConnection:
    """Return a connection that asks for much at a time."""
    of = origin(number)
    of.in_flight = LIGHT_REQUESTS_MAX + 1
    return of


def numbers(batch: Batch) -> list[int]:
    """Return whose groups a batch holds, in order."""
    return [group.origin.conn_id for group in batch.groups if group.origin]


def test_heavy_client_gets_a_small_share_under_contention() -> None:
    """What is in the log goes before what comes next: without a bound a lone request waits for a whole flood."""
    batcher = Batcher()
    frame = [(10, number, "r", 9) for number in range(1, HEAVY_COMMANDS_MAX // 2 + 1)]
    floods = [heavy(1), heavy(2)]
    for of in floods * 3:
        add(batcher, of, *frame)
    add(batcher, origin(3), (10, 1, "q", 9))
    first = batcher.take()
    more = bool(batcher)
    add(batcher, origin(3), (10, 1, "q", 9))
    second = batcher.take()
    batcher.applied(first)

    assert (numbers(first), more, numbers(second)) == ([1, 2, 3], False, [3])
    assert numbers(batcher.take()) == [1, 2]


def test_heavy_client_gets_the_whole_log_without_contention() -> None:
    """A batch job on an idle cluster is as fast as the cluster is."""
    batcher, flood = Batcher(), heavy(1)
    frame = [(10, number, "r", 9) for number in range(1, HEAVY_COMMANDS_MAX + 1)]
    for _ in range(100):
        add(batcher, flood, *frame)
    sizes = []
    while batcher:
        batch = batcher.take()
        batcher.applied(batch)
        sizes.append(batch.heavy)

    bounded = [HEAVY_COMMANDS_MAX] * (ENTRIES_ALONE - 1)
    assert sizes == [*bounded, *[BATCH_COMMANDS_MAX] * 34, HEAVY_COMMANDS_MAX]


def test_requests_of_a_connection_stay_in_order() -> None:
    """It asked for much and then for little: what it asked first is in the log first."""
    batcher, of = Batcher(), heavy(1)
    frame = [(10, number, "r", 9) for number in range(1, HEAVY_COMMANDS_MAX + 1)]
    add(batcher, of, *frame)
    add(batcher, of, (10, 1, "second", 9))
    of.in_flight = 1
    add(batcher, of, (10, 1, "third", 9))
    found = []
    while batcher:
        batch = batcher.take()
        batcher.applied(batch)
        found += [group.requests[-1].resource for group in batch.groups]

    assert found == ["r", "second", "third"]


def test_an_empty_batcher_is_false() -> None:
    """A turn without requests appends nothing."""
    batcher = Batcher()
    before = bool(batcher)
    batcher.command(SweepSession(0, 1))

    assert (before, bool(batcher)) == (False, True)


def test_drain_gives_back_everything() -> None:
    """When leadership is lost each request and each own command gets its end (R4)."""
    batcher, of = Batcher(), origin()
    batcher.command(LoggedRenew(0, "r", 9), "hook")
    add(batcher, of, (10, 1, "r", 9))

    groups = batcher.drain()

    assert [(g.origin, list(g.requests), g.hooks) for g in groups] == [
        (of, [Release(1, "r", 9)], ()),
        (None, [LoggedRenew(0, "r", 9)], ("hook",)),
    ]
    assert (bool(batcher), batcher.drain()) == (False, [])


def test_leader_commands_have_no_principal() -> None:
    """Its commands are nobody's: they act by token and rev alone (L2)."""
    batcher = Batcher()
    batcher.command(SweepSession(0, 1))

    assert unpack(batcher.take().data) == (("", "", (35, 0, 1)),)


def test_renewal_counts_are_attached_to_commands_on_their_leases() -> None:
    """They precede them once, in the leader's own group. The clients' bytes are unchanged."""
    batcher, of = Batcher(), origin()
    expire = (int(Op.EXPIRE_LOCK), 0, "e", 4, 1)
    batcher.command(from_fields(expire), "hook")
    requests = ((int(Op.RELEASE), 7, "r", 9), (int(Op.CHANGE_TTL), 8, "s", 5, 100, 1))
    add(batcher, of, *requests)
    add(batcher, of, (int(Op.RELEASE), 9, "r", 9))
    renewals = {9: 3, 5: 1, 4: 2, 8: 6}

    batch = batcher.take(renewals)

    own = (int(Op.RENEWALS), 0, ((4, 2), (9, 3), (5, 1)))
    assert unpack(batch.data) == (
        ("", "", own, expire),
        ("ops", "host:1", *requests),
        ("ops", "host:1", (int(Op.RELEASE), 9, "r", 9)),
    )
    assert ([group.hooks for group in batch.groups], renewals) == ([(None, "hook"), (), ()], {8: 6})


def test_entry_without_lease_commands_has_no_renewal_counts() -> None:
    """An acquire names no lease yet, whatever its slot and n are."""
    batcher, of = Batcher(), origin()
    add(batcher, of, (int(Op.ACQUIRE), 1, 9, 9, 9, "r", "o", 1_000, 0, None))
    renewals = {9: 3}

    assert (len(batcher.take(renewals).groups), renewals) == (1, {9: 3})
