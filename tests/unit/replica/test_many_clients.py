"""No turn's work grows with the number of clients, and their number is not bounded by a constant."""

import random

import pytest

from raftlock.locks import VERSIONS, LockTable
from raftlock.locks.versions import MANY_SESSIONS_SINCE
from raftlock.replica.admission import forwarding
from raftlock.replica.admission.backlog import Backlog
from raftlock.replica.clients import connections
from raftlock_wire.messages import Event, Op
from raftlock_wire.requests import Genesis, SetSettings, SetVersion
from raftlock_wire.status import Status
from tests.unit.replica.kit import Nodes


def clients_of_a_follower(count):
    nodes = Nodes(3)
    nodes.lead()
    follower = nodes.follower()
    nodes.until(lambda: nodes.replicas[follower].ready)
    conns = [nodes.connect(follower) for _ in range(count)]
    for conn in conns:
        nodes.open(conn, ttl_ms=60_000)
        nodes.took(conn)
    return nodes, follower, conns


def test_routes_lost_reaches_every_client_a_few_at_a_time(monkeypatch):
    monkeypatch.setattr(connections, "TOLD_AT_ONCE", 2)
    nodes, follower, conns = clients_of_a_follower(20)

    def told():
        return sum(any(m[:2] == (0, Event.ROUTES_LOST) for m in nodes.received(c)) for c in conns)

    nodes.link_lost(follower, nodes.leader())
    nodes.until(told)
    at_first = told()
    nodes.run(200)

    assert at_first < told() == 20


def test_a_lost_followers_routes_are_forgotten_a_few_at_a_time(monkeypatch):
    monkeypatch.setattr(forwarding, "FORGOTTEN_AT_ONCE", 4)
    nodes, follower, _ = clients_of_a_follower(20)
    routes = nodes.replicas[nodes.leader()].leadership.routes

    nodes.link_lost(nodes.leader(), follower)
    nodes.until(lambda: len(list(routes)) < 20)
    at_first = len(list(routes))
    nodes.run(200)

    assert at_first > len(list(routes)) == 0


def test_a_backlog_knows_its_oldest_frame():
    rng, backlog = random.Random(1), Backlog()
    for step in range(2_000):
        source = rng.randrange(30)
        if rng.random() < 0.6:
            backlog.add(source, (b"", step // 7), 1, source % 2)
        elif rng.random() < 0.2:
            backlog.drop(source)
        elif backlog:
            backlog.charge(backlog.take(1)[0], 1)
        if backlog:
            assert backlog.oldest_us == min(arrived_us for _, arrived_us in backlog.heads())


@pytest.mark.parametrize(("before", "after"), [(1_000_000, 1_000_000_000), (5_000, 5_000)])
def test_the_upgrade_lifts_the_default_limit_on_sessions_but_no_chosen_one(before, after):
    table, seen = LockTable(), []
    for index, commands in enumerate(
        [
            [Genesis(0, 1, 60_000), SetVersion(0, MANY_SESSIONS_SINCE - 1)],
            [SetSettings(0, {"sessions_max": before})],
            [SetVersion(0, MANY_SESSIONS_SINCE)],
            [SetSettings(0, {"sessions_max": 1_000_000})],
            [SetVersion(0, MANY_SESSIONS_SINCE)],
        ],
        1,
    ):
        table.apply(index, 0, 0, [("", "", *commands)])
        seen.append(table.settings.sessions_max)

    assert seen == [1_000_000, before, after, 1_000_000, 1_000_000]


@pytest.mark.parametrize(
    ("version", "status"),
    [(MANY_SESSIONS_SINCE - 1, Status.REFUSED), (MANY_SESSIONS_SINCE, Status.OK)],
)
def test_more_than_a_million_sessions_wait_for_all_members(version, status):
    nodes = Nodes(versions={n: commands for n, commands in VERSIONS.items() if n <= version})
    conn = nodes.connect(nodes.lead())
    nodes.until(lambda: nodes.table().version == version)

    answer = nodes.ask(conn, (int(Op.CHANGE_SETTING), 5, "sessions_max", "2000000", "growth"))

    assert answer[1] == status
