"""Admission of describes, of acquires with many names, and of commands that the cluster lacks."""

from raftlock.locks import CLAIMS_SINCE, VERSIONS
from raftlock_wire import limits
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import ACQUIRE, Nodes, commands_of
from tests.unit.replica.watch_kit import Locker, shared


def describe(request_id: int, name: str, *, stale: bool = False) -> tuple:
    return (int(Op.DESCRIBE), request_id, name, "", limits.LIST_PAGE_MAX, stale)


def answers_to(nodes: Nodes, conn: int, requests: list) -> list:
    nodes.send(conn, *requests)
    nodes.run(50)
    return sorted(nodes.took(conn))


def test_many_small_describes_are_answered_and_large_ones_are_shed():
    nodes = Nodes()
    nodes.lead()
    ann = Locker(nodes)
    ann.hold_each(["one", *[shared("many")] * 1_000])

    small = answers_to(nodes, ann.conn, [describe(i, "one") for i in range(1, 501)])
    large = answers_to(nodes, ann.conn, [describe(i, "many") for i in range(1, 7)])

    assert {(answer[1], len(answer[8]), answer[9]) for answer in small} == {(Status.OK, 1, "")}
    assert [answer[1] for answer in large] == [Status.OK] * 4 + [Status.OVERLOADED] * 2
    assert nodes.replicas[nodes.leader()].leadership.pages == 0


def test_a_stale_describe_needs_no_leader():
    nodes = Nodes()
    nodes.lead()
    token = Locker(nodes).hold(shared("r"))
    nodes.run(60)
    node = nodes.follower()
    nodes.isolate(node)
    nodes.run(1_000)

    answer = nodes.ask(nodes.connect(node), describe(5, "r", stale=True))
    assert (answer[1], answer[3] >= 1_000, answer[8][0][2]) == (Status.OK, True, token)


def test_each_name_of_an_acquire_counts_towards_overload(monkeypatch):
    monkeypatch.setattr(limits, "ORDINARY_REQUESTS_MAX", 100)
    nodes = Nodes()
    nodes.lead()
    ann = Locker(nodes)
    requests = [ann.request(*[f"{i}/{k}" for k in range(50)]) for i in range(3)]

    statuses = [answer[1] for answer in answers_to(nodes, ann.conn, requests)]
    assert statuses == [Status.OK, Status.OK, Status.OVERLOADED]
    assert nodes.replicas[nodes.leader()].leadership.sheddable == 0


def test_a_command_that_the_version_in_force_lacks_is_never_logged():
    nodes = Nodes(versions={v: VERSIONS[v] for v in VERSIONS if v < CLAIMS_SINCE})
    leader = nodes.lead()
    for node in (leader, nodes.follower()):
        ann = Locker(nodes, nodes.connect(node))
        plain = (ACQUIRE, 1, ann.session, 9, 1, f"plain{node}", "ann", 0, 0, None)
        change = (int(Op.CHANGE_METADATA), 2, "r", 1, 1, None)
        granted, *refused = answers_to(nodes, ann.conn, [plain, change, ann.request(shared("r"))])

        assert granted[1] == Status.OK
        assert [(a[1], a[2], a[4]) for a in refused] == [(Status.OVERLOADED, False, "version")] * 2
        assert nodes.ask(ann.conn, describe(5, f"plain{node}"))[1] == Status.OK
    logged = {command[0] for data in nodes.logged() for command in commands_of(data)}
    assert logged.isdisjoint({Op.ACQUIRE_CLAIMS, Op.CHANGE_METADATA})


def test_one_frame_logs_a_bounded_number_of_names():
    nodes = Nodes()
    nodes.lead()
    ann = Locker(nodes)
    requests = [ann.request(*[f"{i}/{k}" for k in range(64)]) for i in range(66)]

    statuses = [answer[1] for answer in answers_to(nodes, ann.conn, requests)]
    assert statuses == [Status.OK] * 64 + [Status.OVERLOADED] * 2
