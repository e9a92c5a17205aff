"""A gateway's link: who may open one, and that each request is treated as its stated sender's."""

import itertools

import pytest
from msgspec import convert

from raftlock.replica import replica as replica_module
from raftlock.replica.admission.refusal_counts import EVERY_US
from raftlock.replica.jobs.queries import RecordsRunner
from raftlock.telemetry.metrics import CLIENT_REASONS
from raftlock_wire.codec import pack, unpack
from raftlock_wire.cycles import HIDDEN
from raftlock_wire.keys import KeysWatched, KeyWatchEnd, Put
from raftlock_wire.link import Sender, wrap
from raftlock_wire.messages import Event, ListBy, Op
from raftlock_wire.own import pack_own
from raftlock_wire.status import Status
from tests.unit.replica.access.test_access import KEYS, Guarded, written
from tests.unit.replica.audit.test_refusal_counts import logged
from tests.unit.replica.kit import ACQUIRE, MS, RELEASE, Nodes, fail_over, renew
from tests.unit.replica.test_shard_refusals import SESSION, shard_zero
from tests.unit.wire.served import messages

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
        self.replica = nodes.replicas[node]
        self.welcome = nodes.ask(self.conn, (int(Op.LINK), 1, 1, 1, None, key, "", authenticates))
        self.events = []

    def send(self, *stated):
        """Send (sender, code, *fields) in one frame, and return the requests."""
        requests = [(int(code), next(self._ids), *fields) for _, code, *fields in stated]
        self.nodes.send_bytes(self.conn, wrap([one[0] for one in stated], pack_own(requests)))
        return requests

    def ask(self, *stated):
        """Send a frame, and return the answers without their ids."""
        requests = self.send(*stated)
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

    def claim(self, sender, name, holding):
        terms = ("me", 5_000, 9_000, None, [holding])
        return sender, Op.ACQUIRE_CLAIMS, self.session, next(self._slots), 1, [(name, 1, 1)], *terms


def remembered(nodes):
    """Return the ids of the requests whose sender or concealment any node still stores."""
    return [
        request_id
        for replica in nodes.replicas.values()
        for origin in (*replica.clients.local.values(), *replica.clients.remote.values())
        for request_id in (*origin.senders, *origin.concealed)
    ]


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


def test_cluster_without_rules_refuses_a_separate_gateway_that_has_some():
    """Its operator would believe that anonymous callers are kept out."""
    nodes = Nodes(1)
    conn = nodes.connect(nodes.lead(), greet=False)
    nodes.replicas[nodes.lead()].clients.local[conn].may_link = True

    _, status, _, why = nodes.ask(conn, (int(Op.LINK), 1, 1, 1, None, None, "", True))

    assert (status, "has no access file" in why) == (Status.FORBIDDEN, True)


def test_link_is_closed_when_its_right_is_withdrawn(guarded, tmp_path):
    link = Link(guarded.nodes, guarded.leader, KEYS["ops"])
    written(tmp_path, RULES.replace('may = ["gateway"]', 'may = ["read"]'))
    guarded.allow()
    guarded.nodes.run(5)
    assert link.conn in guarded.nodes.closed
    assert 'may = ["gateway"]' in guarded.nodes.took(link.conn)[-1][-1]


def test_revoked_link_is_closed_before_other_revoked_clients(guarded, tmp_path, monkeypatch):
    """Until it is closed, it can state any sender."""
    monkeypatch.setattr(replica_module, "CLOSED_AT_ONCE", 1)
    guarded.client(KEYS["billing"])
    link = Link(guarded.nodes, guarded.leader, KEYS["ops"]).open()
    link.replica.client_frame(
        link.conn, wrap([BOB], pack([(ACQUIRE, 9, *link.acquire(BOB, "b")[2:])]))
    )
    written(tmp_path, RULES.replace("{billing}", "{old}").replace("{ops}", "{gone}"))
    guarded.allow()
    guarded.nodes.run(30)
    assert guarded.nodes.closed == [link.conn]
    assert guarded.nodes.table().lookup("b") is None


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
    assert remembered(link.nodes) == []


def test_sender_that_equals_the_gateways_own_is_still_subject_to_the_rules(link):
    own = link.replica.clients.local[link.conn].sender
    answers = link.ask(link.acquire(None, "a"), link.acquire(own, "b"), link.acquire(None, "c"))
    assert [answer[0] for answer in answers] == [Status.OK, Status.FORBIDDEN, Status.OK]


def test_sender_cannot_list_the_session_that_all_callers_share(link):
    link.ask(link.acquire(BOB, "secret"), link.acquire(BOB, "secret", 9_000))
    listing = (Op.LIST, int(ListBy.SESSION), link.session, "", 10, False)
    theirs, own = link.ask((ANN, *listing), (None, *listing))
    assert (theirs[0], own[0]) == (Status.FORBIDDEN, Status.OK)


def test_longest_queues_are_only_those_that_the_sender_may_read(link):
    link.ask(link.acquire(BOB, "secret"), link.acquire(BOB, "secret", 9_000))
    link.nodes.run(100)
    shown = [link.ask((sender, Op.NODE_DETAILS, ()))[0][2] for sender in (ANN, BOB)]
    assert [[summary[0] for summary in summaries] for summaries in shown] == [[], ["secret"]]


def test_deadlock_answer_hides_what_its_sender_may_not_read(link):
    names = {"billing/1": ANN, "secret": BOB}
    mine, secret = [(name, link.ask(link.acquire(names[name], name))[0][3]) for name in names]
    ((_, _, _, token, _),) = link.ask(link.acquire(BOB, "billing/3"))
    link.ask(link.claim(BOB, "billing/1", secret), link.claim(BOB, "secret", ("billing/3", token)))
    victim = link.claim(ANN, "billing/3", mine)
    link.ask(victim)
    link.nodes.run(200)
    ((status, *_, cycle),) = link.ask(victim)
    assert (status, cycle[1]) == (Status.DEADLOCK, HIDDEN)


def test_refusals_are_audited_under_their_senders(link):
    ((_, _, _, token, _),) = link.ask(link.acquire(BOB, "billing/1"))
    stranger = Sender("", "10.0.0.3:3")
    link.ask(
        link.acquire(ANN, "other"),
        link.acquire(BOB, ""),
        (ANN, Op.RENEW, [("billing/1", token)]),
        (stranger, Op.REPORT_REFUSAL, "access_key", "unknown"),
    )
    link.nodes.run(EVERY_US // MS + 100)
    counted = [item for _, _, items in logged(link.nodes) for item in items]
    assert sorted((status, principal, host) for status, _, principal, host, _ in counted) == sorted(
        [
            (Status.FORBIDDEN, "ann", "10.0.0.1"),
            (Status.FORBIDDEN, "ann", "10.0.0.1"),
            (Status.BAD_REQUEST, "bob", "10.0.0.2"),
            (Status.UNAUTHENTICATED, "", "10.0.0.3"),
        ]
    )


def test_status_shows_fingerprints_only_with_the_right_members(link):
    def status(sender):
        ((_, _, values),) = link.ask((sender, Op.NODE_STATUS))
        return values["access"], list(map(tuple, values["gateways"]))

    other = Link(link.nodes, link.replica.config.node_id, KEYS["ops"])
    other.ask((None, Op.REPORT_ACCESS, "edge:7420", "abc", True))
    own = link.replica.clients.access.fingerprint
    assert status(ANN) == (own, [("edge:7420", "abc", True)])
    assert status(BOB) == status(Sender("", "h:1")) == ("hidden", [("edge:7420", "hidden", True)])

    link.replica.client_closed(max(link.replica.clients.local))
    assert status(ANN) == (own, [])


def test_every_refusal_has_a_reason_that_the_metrics_know(guarded):
    """The server counts these notices in a table of fixed keys."""
    Link(guarded.nodes, guarded.leader)
    link = Link(guarded.nodes, guarded.leader, KEYS["ops"])
    link.ask(*[(ANN, Op.REPORT_REFUSAL, reason, "") for reason in ("token_key", "newer")])
    notices = [fields for _, (event, fields) in guarded.nodes.notices if event == "client_refused"]
    reasons = [fields["reason"] for fields in notices]
    assert reasons == ["link", "token_key", "gateway"]
    assert set(reasons) <= set(CLIENT_REASONS)


def test_audit_page_is_read_with_its_senders_rights(link):
    query = (Op.AUDIT_READ, 1, 0, "billing/1", *[None] * 6, 10)
    link.send((ANN, *query), (BOB, *query))
    shown = []
    for _ in range(2):
        link.nodes.until(lambda: link.nodes.record_jobs)
        job = link.nodes.record_jobs.pop()
        shown.append(job.cycles)
        link.replica.audit_queries.done(RecordsRunner(None).run(job))
    link.nodes.run(5)
    assert (shown, remembered(link.nodes)) == ([False, True], [])


def test_key_watch_ends_when_its_sender_loses_the_right(link, guarded, tmp_path):
    watch = (b"billing/1", b"", 0, False)
    link.ask((ANN, Op.WATCH_KEYS, 1, *watch), (BOB, Op.WATCH_KEYS, 2, *watch))
    written(tmp_path, RULES.replace('["billing", "ann"]', '["billing"]'))
    guarded.allow()
    link.ask((None, Op.NODE_STATUS))
    events = [convert(event, KeysWatched) for event in link.events]
    assert [(event.watch, event.end) for event in events] == [(1, KeyWatchEnd.FORBIDDEN)]


def test_senders_are_forgotten_when_the_leader_is_lost(link):
    nodes, old = link.nodes, link.nodes.leader()
    nodes.slow_disks = set(nodes.replicas)
    link.send(link.acquire(BOB, "b"), (ANN, RELEASE, "secret", 1))
    nodes.run(10)
    assert remembered(nodes)
    for node in nodes.replicas:
        nodes.disk_goes_on(node)
    nodes.isolate(old)
    fail_over(nodes)
    nodes.frozen.clear()
    nodes.cut.clear()
    nodes.run(500)
    assert remembered(nodes) == []


@pytest.mark.parametrize("leader_version", [None, 12, 11], ids=["leader", "follower", "old leader"])
def test_unconfirmed_shard_refuses_keep_alives_on_a_link(leader_version):
    """A link need not attach a session, which is what S4 refuses to other clients."""
    served, operator, _ = shard_zero(joined=True, confirmed=False)
    leader = served.until_served()
    node = leader if leader_version is None else leader % 3 + 1
    if leader_version is not None:
        served.replicas[node].link_made(leader, leader_version)
        # A cluster's version in force is never above what its leader supports.
        served.replicas[node].table.set_version(leader_version)
    conn = served.connect(node, may_link=True)
    served.ask(conn, Op.LINK, 1, 1, 1, None, None, "", False)
    keep_alive = wrap([None], pack([(Op.KEEP_ALIVE, 2, SESSION)]))

    (before,) = messages(served.send(conn, keep_alive))
    served.ask(operator, Op.CONFIRM_SHARD, 3, "power loss")
    (after,) = messages(served.send(conn, keep_alive))

    assert (before[1::3], after[1]) == ((Status.OVERLOADED, "unconfirmed"), Status.OK)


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
    answers = link.ask(
        link.acquire(BOB, "x" * 600),
        (BOB, Op.WRITE_KEYS, "no operation"),
        link.acquire(BOB, "b"),
        (BOB, Op.WRITE_KEYS, Put(b"key")),
    )
    assert [answer[0] for answer in answers] == [Status.BAD_REQUEST] * 2 + [Status.OK] * 2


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


@pytest.mark.parametrize("key", ["billing", "ops"])
def test_client_cannot_state_a_sender_after_an_ordinary_hello(guarded, key):
    conn = guarded.client(KEYS[key])
    guarded.nodes.send(
        conn, (Op.LINK, 3, 1, 1, None, KEYS["ops"], "", True), (Op.REPORT_REFUSAL, 4, "why", "")
    )
    guarded.nodes.send_bytes(conn, wrap([BOB], pack([(int(Op.GET), 2, "secret", False)])))
    guarded.nodes.run(30)
    assert {answer[1] for answer in guarded.nodes.took(conn)} == {Status.BAD_REQUEST}
