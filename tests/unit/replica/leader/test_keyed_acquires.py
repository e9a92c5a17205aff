"""ACQUIRE_KEYED on replicas: who may send it, its events, its lifetime and its quotas."""

import itertools

import pytest

from raftlock.locks import VERSIONS
from raftlock.locks.store import keyed
from raftlock.server.config.access_file import access_of
from raftlock_wire import quotas
from raftlock_wire.codec import pack
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import RELEASE, Nodes, commands_of, fail_over
from tests.unit.replica.tenants.test_quotas import limit, over
from tests.unit.replica.test_shard_refusals import FOREIGN, OWN, shard_zero
from tests.unit.wire.served import messages

DAY_MS = 86_400_000
ids = itertools.count(10)


def request(key, *names, ttl_ms=DAY_MS, wait_ms=0, metadata=None):
    claims = [(name, 1, 1) for name in names or "r"]
    return (Op.ACQUIRE_KEYED, next(ids), key.to_bytes(16), claims, "me", ttl_ms, wait_ms, metadata)


class Gateway:
    def __init__(self, nodes, node=0, principal="ann"):
        self.nodes = nodes
        self.conn = nodes.connect(node or nodes.leader(), gateway=True, principal=principal)

    def ask(self, *args, **terms):
        return self.nodes.ask(self.conn, request(*args, **terms))[1:]

    def release(self, token):
        assert self.nodes.ask(self.conn, (RELEASE, next(ids), "r", token))[1] == Status.OK

    def events(self):
        self.nodes.run(10)
        return [message[1:3] for message in self.nodes.took(self.conn)]


def cluster(count=3, **options):
    nodes = Nodes(count, **options)
    nodes.lead()
    nodes.run(60)
    return nodes


def test_a_key_takes_one_command_and_is_recognised_after_a_failover():
    nodes = cluster()
    before = len(nodes.logged())
    granted = Gateway(nodes, nodes.follower()).ask(1)
    codes = [command[0] for data in nodes.logged()[before:] for command in commands_of(data)]
    fail_over(nodes)

    assert (granted[0], codes) == (Status.OK, [Op.ACQUIRE_KEYED])
    assert Gateway(nodes).ask(1) == (*granted, True)


@pytest.mark.parametrize("metadata", [None, {"k": "v"}])
def test_only_a_gateway_may_state_a_nonce(metadata):
    nodes = cluster()
    for node in (nodes.leader(), nodes.follower()):
        answer = nodes.ask(nodes.connect(node), request(1, metadata=metadata))

        assert answer[1:4] == (Status.BAD_REQUEST, False, "code")


@pytest.mark.parametrize(
    ("at", "value", "field"),
    [
        (2, b"short", "nonce"),
        (3, [("r", 1, 1)] * 2, "claims"),
        (3, [("r", 3, 2)], "weight"),
        (4, "o" * 257, "owner"),
        (5, 0, "ttl_ms"),
        (7, {"k": "v" * 2_000}, "metadata"),
    ],
)
def test_an_invalid_field_is_named_and_spares_the_rest_of_its_frame(at, value, field):
    nodes = cluster(1)
    conn, bad = Gateway(nodes).conn, list(request(1))
    bad[at] = value

    nodes.send(conn, bad, request(2))
    nodes.run(10)

    refused, granted = nodes.took(conn)
    assert (refused[1:4], granted[1]) == ((Status.BAD_REQUEST, False, field), Status.OK)


def test_a_key_is_refused_until_version_12_is_in_force():
    nodes = cluster(1, versions={number: VERSIONS[number] for number in VERSIONS if number < 12})

    assert Gateway(nodes).ask(1)[::3] == (Status.OVERLOADED, "version")


def test_every_name_of_a_keyed_acquire_needs_the_right_to_lock():
    nodes = cluster(1)
    rule = {"who": ["ann"], "may": ["lock"], "locks": ["ann/"]}
    nodes.replicas[1].allow(access_of({"allow": [rule]}, where="access.toml"))
    gateway = Gateway(nodes)

    assert gateway.ask(1, "ann/a", "bob/a")[:2] == (Status.FORBIDDEN, False)
    assert gateway.ask(1, "ann/a", "ann/b")[0] == Status.OK


@pytest.mark.parametrize(("names", "field"), [([FOREIGN], "resource"), ([OWN, FOREIGN], "claims")])
def test_a_shard_refuses_the_names_of_another(names, field):
    served, _, _ = shard_zero(joined=True)
    link = served.connect(served.until_served(), may_link=True)
    served.ask(link, Op.LINK, 1, 1, 1, None, None, "", False)

    (answer,) = messages(served.send(link, pack([[("ann", "host")], [request(1, *names)]])))

    assert answer[1:4] == (Status.BAD_REQUEST, False, field)


@pytest.mark.parametrize("repeats", [False, True])
def test_a_waiters_events_go_to_the_last_gateway_that_its_owner_used(repeats):
    nodes = cluster()
    first, second = Gateway(nodes), Gateway(nodes, nodes.follower())
    token = first.ask(1)[3]
    *_, session = first.ask(2, wait_ms=9_000)
    if repeats:
        assert second.ask(2, wait_ms=9_000) == (Status.QUEUED, False, 0, 1, session)
    assert Gateway(nodes, principal="eve").ask(2, wait_ms=9_000)[0] == Status.FORBIDDEN
    first.release(token)

    told = [(Event.OFFERED, session)]
    assert (first.events(), second.events()) == (([], told) if repeats else (told, []))


def test_each_request_keeps_a_keys_session_for_another_minute():
    nodes = cluster(1)
    gateway = Gateway(nodes)
    gateway.ask(1)
    gateway.ask(2, wait_ms=100)
    nodes.run(30_000)
    assert gateway.ask(2, wait_ms=100)[0] == Status.TIMEOUT

    nodes.run(59_900)
    assert nodes.table().session_count == 1
    nodes.run(400)
    assert nodes.table().session_count == 0


def test_an_idle_cluster_forgets_many_keys_on_time_and_then_logs_nothing(monkeypatch):
    monkeypatch.setattr(keyed, "PAGE_KEYS_MAX", 1)
    nodes = cluster(1)
    nodes.send(Gateway(nodes).conn, *(request(key, str(key), ttl_ms=100) for key in range(200)))

    nodes.run(61_000)
    assert len(nodes.table().keyed.by_nonce) == 200
    nodes.run(2_500)
    assert nodes.table().size == 0
    count = len(nodes.logged())
    nodes.run(2_000)
    assert len(nodes.logged()) == count


def test_keys_count_as_sessions_and_a_repeat_is_never_refused():
    nodes = cluster(1)
    limit(nodes, sessions=3, locks=2)
    ann = Gateway(nodes)
    asked = [(1, 0), (2, 0), (3, 9_000)]
    statuses = [ann.ask(key, wait_ms=wait_ms)[0] for key, wait_ms in asked]

    assert statuses == [Status.OK, Status.HELD, Status.QUEUED]
    assert [ann.ask(key, wait_ms=wait_ms)[0] for key, wait_ms in asked] == statuses
    assert ann.ask(4, "other") == over(quotas.LOCKS, 2)
    limit(nodes, sessions=3)
    assert ann.ask(4, "other") == over(quotas.SESSIONS, 3)
    assert Gateway(nodes, principal="bob").ask(5, "other")[0] == Status.OK


def test_a_principal_at_its_quota_can_cancel_and_unknown_keys_take_bounded_room():
    nodes = cluster(1)
    limit(nodes, sessions=2, locks=1)
    ann = Gateway(nodes)

    def cancel(key):
        return nodes.ask(ann.conn, (Op.CANCEL_KEYED, *request(key)[1:]))[1:]

    ann.ask(1)
    assert [cancel(key)[0] for key in (2, 3, 4)] == [Status.CANCELLED] * 3
    assert cancel(5) == over(quotas.SESSIONS, 2)
    assert cancel(1)[:4] == (Status.CANCELLED, True, 0, 2)
