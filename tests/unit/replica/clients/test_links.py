"""A gateway's link: who may open one, and that each request is treated as its stated sender's."""

import itertools

import pytest

from raftlock_wire.codec import pack, unpack
from raftlock_wire.link import Sender, wrap
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.replica.access.test_access import KEYS, Guarded, written
from tests.unit.replica.kit import ACQUIRE, RELEASE, Nodes, renew

RULES = """
[keys]
billing = "sha256:{billing}"
gateway = "sha256:{ops}"

[[allow]]
who = ["gateway"]
may = ["gateway"]

[[allow]]
who = ["billing", "ann"]
may = ["lock", "members"]
locks = ["billing/"]

[[allow]]
who = ["bob"]
may = ["lock"]

[[quota]]
who = ["ann"]
locks = 2
"""
ANN, BOB = Sender("ann", "10.0.0.1:1"), Sender("bob", "10.0.0.2:2")


class Link:
    def __init__(self, nodes, node, key=None, *, authenticates=True, trusted=False):
        self.nodes, self._ids, self._slots = nodes, itertools.count(2), itertools.count()
        self.conn = nodes.connect(node, greet=False, gateway=trusted)
        self.welcome = nodes.ask(self.conn, (int(Op.LINK), 1, 1, 1, None, key, "", authenticates))
        self.events = []

    def ask(self, *stated):
        """Send (sender, code, *fields) in one frame, and return the answers without their ids."""
        requests = [(int(code), next(self._ids), *fields) for _, code, *fields in stated]
        self.nodes.send_bytes(self.conn, wrap([one[0] for one in stated], pack(requests)))
        self.nodes.run(30)
        messages = self.nodes.took(self.conn)
        self.events += [message for message in messages if not message[0]]
        answers = {message[0]: message[1:] for message in messages}
        return [answers[request[1]] for request in requests]

    def open(self):
        ((_, _, self.session, *_),) = self.ask((None, Op.OPEN_SESSION, bytes(16), 10_000))
        return self

    def acquire(self, sender, name, wait_ms=0):
        return sender, ACQUIRE, self.session, next(self._slots), 1, name, "me", 5_000, wait_ms, None


@pytest.fixture
def guarded(tmp_path):
    guarded = Guarded(tmp_path, count=3)
    written(tmp_path, RULES)
    guarded.allow()
    return guarded


@pytest.fixture(params=["the leader", "a follower", "a follower of the previous release's leader"])
def link(guarded, request):
    nodes = guarded.nodes
    node = guarded.leader if request.param == "the leader" else nodes.follower()
    if "previous" in request.param:
        nodes.replicas[node].link_made(guarded.leader, 11)
    return Link(nodes, node, KEYS["ops"]).open()


@pytest.mark.parametrize(
    ("key", "authenticates", "why"),
    [
        (None, True, "needs a credential"),
        ("billing", True, "a rule"),
        ("ops", False, "need one too"),
    ],
)
def test_link_is_refused_without_the_right_or_an_access_file(guarded, key, authenticates, why):
    link = Link(guarded.nodes, guarded.leader, KEYS.get(key), authenticates=authenticates)
    assert link.welcome[1] == Status.FORBIDDEN
    assert why in link.welcome[3]
    assert link.conn in guarded.nodes.closed


def test_cluster_without_rules_accepts_only_trusted_links():
    nodes = Nodes(1)
    assert Link(nodes, nodes.lead()).welcome[1] == Status.FORBIDDEN
    assert Link(nodes, nodes.lead(), trusted=True).welcome[1] == Status.OK


def test_link_is_closed_when_its_right_is_withdrawn(guarded, tmp_path):
    link = Link(guarded.nodes, guarded.leader, KEYS["ops"])
    written(tmp_path, RULES.replace('may = ["gateway"]', 'may = ["read"]'))
    guarded.allow()
    guarded.nodes.run(5)
    assert link.conn in guarded.nodes.closed


def test_one_frame_is_logged_and_granted_under_each_sender(link):
    answers = link.ask(link.acquire(ANN, "billing/1"), link.acquire(BOB, "b"))
    assert [answer[0] for answer in answers] == [Status.OK, Status.OK]
    table = link.nodes.table()
    holders = [table.lookup(name) for name in ("billing/1", "b")]
    assert [(grant.principal, grant.address) for grant in holders] == [ANN, BOB]
    assert [group[:2] for group in unpack(link.nodes.logged()[-1])] == [ANN, BOB]


def test_rules_and_quotas_apply_to_each_sender(link):
    names = ["billing/1", "billing/2", "billing/3", "other"]
    stated = [link.acquire(who, name) for name in names for who in (ANN, BOB)]
    statuses = [answer[0] for answer in link.ask(*stated)]
    assert statuses[0::2] == [Status.OK, Status.OK, Status.QUOTA_EXCEEDED, Status.FORBIDDEN]
    assert statuses[1::2] == [Status.HELD, Status.HELD, Status.OK, Status.OK]


def test_sender_cannot_use_or_see_the_lock_of_another_on_the_same_link(link):
    ((_, _, _, token, _),) = link.ask(link.acquire(BOB, "secret"))
    _, _, leases = renew(0, ("secret", token))
    theirs, released, own = link.ask(
        (ANN, Op.RENEW, leases), (ANN, RELEASE, "secret", token), (BOB, Op.RENEW, leases)
    )
    assert theirs[2] == ((Status.NOT_HELD, 0),)
    assert released == (Status.NOT_HELD, True, 0)
    assert own[2][0][0] == Status.OK
    for replica in link.nodes.replicas.values():
        for origin in (*replica.clients.local.values(), *replica.clients.remote.values()):
            assert not origin.senders
            assert not origin.concealed


def test_waiter_hears_of_its_grant_on_the_link(link):
    (_, _, _, token, _), queued = link.ask(link.acquire(BOB, "b"), link.acquire(BOB, "b", 9_000))
    assert queued[0] == Status.QUEUED
    link.ask((BOB._replace(address="elsewhere:1"), RELEASE, "b", token))
    assert [event[1] for event in link.events] == [Event.OFFERED]


def test_link_cannot_administer_the_cluster(link):
    for sender in (ANN, None):
        (answer,) = link.ask((sender, Op.REMOVE_MEMBER, 3, f"{3:032x}"))
        assert answer[0] == Status.FORBIDDEN


def test_watch_ends_when_its_sender_loses_the_right(link, guarded, tmp_path):
    link.ask((ANN, Op.WATCH, 1, True, "billing/", None), (BOB, Op.WATCH, 2, True, "", None))
    written(tmp_path, RULES.replace('["billing", "ann"]', '["billing"]'))
    guarded.allow()
    link.ask((None, Op.NODE_STATUS))
    assert [event[2] for event in link.events if event[1] == Event.WATCH_ENDED] == [1]


def test_malformed_request_fails_alone(link):
    bad, good = link.ask(link.acquire(BOB, "x" * 600), link.acquire(BOB, "b"))
    assert (bad[0], good[0]) == (Status.BAD_REQUEST, Status.OK)


@pytest.mark.parametrize(
    "payload",
    [
        pack([(int(Op.NODE_STATUS), 2)]),
        wrap([], pack([(int(Op.NODE_STATUS), 2)])),
        wrap([ANN, BOB], pack([(int(Op.NODE_STATUS), 2)] * 2)),
    ],
    ids=["no senders", "too few senders", "one id twice"],
)
def test_link_is_closed_unless_each_request_has_one_sender(guarded, payload):
    link = Link(guarded.nodes, guarded.leader, KEYS["ops"])
    guarded.nodes.send_bytes(link.conn, payload)
    guarded.nodes.run(5)
    assert link.conn in guarded.nodes.closed


def test_client_cannot_state_a_sender(guarded):
    conn = guarded.client(KEYS["billing"])
    guarded.nodes.send_bytes(conn, wrap([BOB], pack([(int(Op.GET), 2, "secret", False)])))
    guarded.nodes.run(30)
    assert {answer[1] for answer in guarded.nodes.took(conn)} == {Status.BAD_REQUEST}
