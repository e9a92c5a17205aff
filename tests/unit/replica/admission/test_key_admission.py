"""Requests about keys: who may send them, what the rules allow, and what is refused in a shortage."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.msgpack import encode

from raftlock.replica.access.authorization import Rights, denied
from raftlock.replica.clients import outbox
from raftlock.replica.clients.frames import Frame
from raftlock.replica.replica import Replica
from raftlock_wire import limits
from raftlock_wire.codec import unpack
from raftlock_wire.keys import (
    NO_END,
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    Put,
    Range,
    Txn,
    in_range,
)
from raftlock_wire.messages import Op
from raftlock_wire.requests import (
    CompactKeys,
    GrantLease,
    KeepLease,
    ListLeases,
    ReadKeys,
    ReadLease,
    RevokeLease,
    WatchKeys,
    WriteKeys,
)
from raftlock_wire.status import Status
from tests.unit.replica import kit
from tests.unit.replica.access.test_access import FILE, KEYS, NOTHING, Guarded, written
from tests.unit.replica.key_kit import Gateway
from tests.unit.replica.kit import Nodes, renew

RIGHTS = Rights(lock=("w/",), read=("w/", "r/"), force=(), members=False)


def compare(key, range_end=b"", value=b""):
    return Compare(key, range_end, CompareTarget.VALUE, CompareResult.EQUAL, value=value)


@pytest.fixture
def nodes():
    nodes = Nodes()
    nodes.lead()
    nodes.run(100)
    return nodes


@pytest.fixture(params=[Nodes.leader, Nodes.follower])
def node_of(request):
    return request.param


def test_to_other_clients_a_key_request_has_an_unknown_code(nodes, node_of):
    conn = nodes.connect(node_of(nodes))
    nodes.send_bytes(conn, encode([WriteKeys(5, Put(b"a")), (int(Op.GET), 6, "r", False)]))
    nodes.run(10)
    refused, other = nodes.took(conn)

    assert refused[:4] == nodes.ask(conn, (99, 5))[:4] == (5, Status.BAD_REQUEST, False, "code")
    assert other[:2] == (6, Status.OK)
    assert nodes.table().keys.size == 0


# Access rules


@pytest.mark.parametrize(
    ("operation", "is_allowed"),
    [
        (Put(b"w/1", prev_kv=True), True),
        (Put(b"r/1"), False),
        (Put(b"w"), False),
        (Delete(b"w/", b"w0", prev_kv=True), True),
        (Delete(b"w/", b"w0\0"), False),
        (Delete(b"w/", NO_END), False),
        (Delete(b"r/1"), False),
        (Range(b"r/\xff", b"r0"), True),
        (Range(b"r/", b"w0"), False),
        (Range(b"x"), False),
        (compare(b"r/", b"r0"), True),
        (compare(b"r/", NO_END), False),
        (compare(b"x"), False),
    ],
)
def test_every_part_of_a_transaction_needs_its_right(operation, is_allowed):
    if isinstance(operation, Compare):
        forms = [Txn((operation,), ())]
    else:
        forms = [operation, Txn((), (Put(b"w/2"), operation)), Txn((), (), (operation,))]
    forms += [Txn((), (), (form,)) for form in forms]

    assert {not denied(WriteKeys(1, form), RIGHTS, ()) for form in forms} == {is_allowed}


names = st.lists(st.sampled_from(b"\0ab\xc3\xa4\xa5\xff"), max_size=3).map(bytes)


@given(st.sampled_from(["", "a", "ab", "ä"]), names, names, names)
def test_an_allowed_range_holds_no_key_outside_the_prefix(prefix, key, range_end, other):
    rights = NOTHING._replace(read=(prefix,))
    may_read = not denied(ReadKeys(1, Range(key, range_end), stale=False), rights, ())

    assert may_read == (not denied(WatchKeys(1, 1, key, range_end, 0, False), rights, ()))
    for name in (other, key + other):
        if may_read and in_range(name, key, range_end):
            assert name.startswith(prefix.encode())


def test_a_compaction_needs_the_right_to_lock_everything():
    assert denied(CompactKeys(1, 5), RIGHTS._replace(read=("",), force=("",)), ())
    assert not denied(CompactKeys(1, 5), RIGHTS._replace(lock=("",)), ())


@pytest.mark.parametrize(
    "request_", [KeepLease(1, 7), RevokeLease(1, 7), ReadLease(1, 7, True), ListLeases(1)]
)
def test_only_a_client_without_a_name_needs_a_rule_for_its_leases(request_):
    assert not denied(request_, NOTHING, (), named=True)
    assert denied(request_, NOTHING, (), named=False)
    assert not denied(request_, RIGHTS, (), named=False)


def test_a_reload_ends_the_watches_and_writes_that_it_forbids(tmp_path, node_of):
    guarded = Guarded(tmp_path, count=3)
    nodes = guarded.nodes
    nodes.run(100)
    billing = Gateway(nodes, conn=guarded.client(KEYS["billing"], node_of(nodes), gateway=True))
    lease = billing.ask(GrantLease, 0, 5_000)[4]
    lost, kept = billing.watch(b"billing/", b"billing0"), billing.watch(b"billing/new/1")
    assert billing.ask(WatchKeys, 1, b"billing", b"", 0, False)[1] == Status.FORBIDDEN
    written(tmp_path, FILE.replace('["billing/"]', '["billing/new/"]'))
    guarded.allow()

    event = billing.event()
    assert (event.watch, event.end) == (lost, "forbidden")
    assert billing.ask(WriteKeys, Put(b"billing/1"))[1] == Status.FORBIDDEN
    assert billing.ask(ReadKeys, Range(b"billing/1"), True)[1] == Status.FORBIDDEN
    billing.write(Put(b"billing/new/1", lease=lease))
    assert billing.event().watch == kept


# Shortages


def fill_audit(nodes, _monkeypatch):
    nodes.replicas[nodes.leader()].recorder.full = True
    return "audit"


def fill_disk(nodes, _monkeypatch):
    nodes.no_room = {nodes.leader()}
    Gateway(nodes).delete(b"absent")
    nodes.run(5)
    return "disk"


def fill_queue(_nodes, monkeypatch):
    monkeypatch.setattr(limits, "ORDINARY_REQUESTS_MAX", 0)
    return "queue"


@pytest.mark.parametrize("fill", [fill_audit, fill_disk, fill_queue])
def test_a_shortage_refuses_growth_and_never_an_unlock(fill, monkeypatch):
    nodes = Nodes(1)
    gateway = Gateway(nodes, nodes.lead())
    lease, longest = gateway.ask(GrantLease, 0, 5_000)[4], bytes(limits.KEY_SIZE_MAX)
    for key in (b"a", longest):
        gateway.put(key)
    reason = fill(nodes, monkeypatch)

    refused = [
        gateway.ask(GrantLease, 0, 5_000),
        gateway.ask(WriteKeys, Put(b"b")),
        gateway.ask(WriteKeys, Txn((), (Delete(b"a"),), (Put(b"b"),))),
    ]
    accepted = [
        gateway.ask(KeepLease, lease),
        gateway.ask(WriteKeys, Delete(b"a")),
        gateway.ask(WriteKeys, Txn((compare(longest),) * 2, (Delete(longest),))),
        gateway.ask(RevokeLease, lease),
    ]

    assert [(answer[1], answer[4]) for answer in refused] == [(Status.OVERLOADED, reason)] * 3
    assert [answer[1] for answer in accepted] == [Status.OK] * 4
    assert nodes.table().keys.size == 0


@pytest.mark.parametrize(
    "large",
    [
        Put(b"a", bytes(100 << 10)),
        Txn((compare(b"a", value=bytes(100 << 10)),), (Delete(b"a"),)),
        Txn((), (Delete(b"a"),) * 400),
    ],
    ids=["value", "compare", "parts"],
)
def test_a_large_write_takes_the_room_of_many(large, nodes, monkeypatch):
    monkeypatch.setattr(limits, "ORDINARY_REQUESTS_MAX", 100)
    gateway = Gateway(nodes)
    requests = [WriteKeys(1, large), WriteKeys(2, Put(b"b"))]

    nodes.send_bytes(gateway.conn, encode(requests))
    nodes.run(10)

    assert Frame(b"", requests[:1]).sheddable == 101
    assert [answer[0] for answer in nodes.took(gateway.conn) if answer[1] == Status.OVERLOADED] == [
        2
    ]


# Answers


def test_answers_through_a_follower_are_those_of_the_leader(tmp_path):
    """Also while the follower screens a connection's answers for sessions and hidden locks."""
    guarded = Guarded(tmp_path, count=3)
    nodes = guarded.nodes
    direct, relayed = (
        Gateway(nodes, conn=guarded.client(KEYS["billing"], node, gateway=True))
        for node in (nodes.leader(), nodes.follower())
    )
    relayed.ask(GrantLease, 7, 5_000)
    relayed.write(Put(b"billing/1", b"\xff\0", lease=7))
    reads = [
        ReadKeys(1, Txn((), (Range(b"billing/", b"billing0"),)), stale=False),
        ReadLease(2, 7, with_keys=False),
        ReadLease(3, 8, with_keys=True),
        ListLeases(4),
        KeepLease(5, 8),
    ]
    screened = [(int(Op.OPEN_SESSION), 6, b"n" * 16, 5_000), renew(7, ("secret", 1))]
    seen = []
    for gateway in (direct, relayed):
        nodes.send_bytes(gateway.conn, encode(reads + screened))
        nodes.run(10)
        # The time that a lease has left differs.
        seen.append(sorted(answer[:5] for answer in nodes.took(gateway.conn) if answer[0] <= 5))

    assert seen[0] == seen[1]
    assert [answer[1] for answer in seen[1]] == [0, 0, Status.REFUSED, 0, 0]
    assert len(nodes.replicas[nodes.follower()].clients.local[relayed.conn].attached) == 1


def test_a_list_of_more_leases_than_a_frame_has_messages_is_relayed(nodes, monkeypatch):
    monkeypatch.setattr(kit, "unpack", lambda data, **_: unpack(data, array_count_max=1 << 20))
    gateway = Gateway(nodes, nodes.follower())
    count = limits.FRAME_MESSAGES_MAX // 2 + 1
    for _ in range(2):
        gateway.ask_each(GrantLease, *[(0, 5_000)] * count)

    assert len(gateway.ask(ListLeases)[4]) == 2 * count


def test_large_answers_that_would_overflow_a_connection_become_unknown(nodes, node_of):
    node = node_of(nodes)
    gateway = Gateway(nodes, node)
    gateway.put(b"large", bytes(10_000))
    nodes.replicas[node].outbox.unread_size = lambda _: outbox.GATEWAY_UNREAD_SIZE_MAX - 15_000

    answers = gateway.ask_each(
        ReadKeys, *[(Range(key), False) for key in (b"large", b"large", b"x")]
    )

    assert [answer[1] for answer in answers] == [Status.OK, Status.UNKNOWN, Status.OK]
    nodes.replicas[node].outbox.unread_size = lambda _: limits.WRITE_BUFFER_CLOSE_SIZE
    gateway.watch(b"large", start=1)
    assert len(gateway.event().events) == 1
    assert gateway.delete(b"large")


def test_tracing_logs_no_key_and_no_value(monkeypatch):
    def traced(*, config, **parts):
        return Replica(config=replace(config, trace=True), **parts)

    monkeypatch.setattr(kit, "Replica", traced)
    nodes = Nodes()
    nodes.lead()
    Gateway(nodes, nodes.follower()).put(b"secret key", b"secret value")

    assert len([notice for _, notice in nodes.notices if notice[0] == "request"]) == 2
    assert "secret" not in repr(nodes.notices)
