"""What a watch reports (P7): the holders at one index, and then every change once, in log order."""

import random

import pytest

from raftlock_wire import limits
from raftlock_wire.messages import GrantState, Op
from raftlock_wire.status import Status
from raftlock_wire.watching import Change, Cursor
from tests.unit.replica.kit import CLUSTER_ID, Nodes
from tests.unit.replica.watch_kit import Locker, Observer, shared, told, watching


@pytest.fixture
def nodes() -> Nodes:
    nodes = Nodes()
    nodes.lead()
    nodes.run(60)
    return nodes


@pytest.mark.parametrize("node_of", [Nodes.leader, Nodes.follower])
def test_a_watch_begins_with_the_holders_and_then_tells_each_change(nodes, node_of):
    ann = Locker(nodes)
    first = ann.hold(("jobs/a", 3, 8), "other", metadata={"k": "v"})
    ann.hold("jobs")
    nodes.run(60)
    observer = Observer(nodes, "jobs/", prefix=True)
    observer.open(node_of(nodes))
    reset, holder, synced = observer.drain()
    second = ann.hold("jobs/b", "else", shared("jobs/c"))
    ann.release("else", second)
    ann.release("other", first)

    assert told([reset, synced]) == ["reset start", "synced"]
    assert holder[:10] == ("holder", "jobs/a", first, "ann", "", {"k": "v"}, 3, 8, 0, False)
    changes = observer.drain()
    assert told(changes) == [
        "granted jobs/b",
        "granted jobs/c",
        "ended jobs/b released",
        "ended jobs/c released",
        "ended jobs/a released",
    ]
    assert [(one.token, one.limit, one.position) for one in changes[:2]] == [
        (second, 1, 1),
        (second, 0, 3),
    ]


def test_a_watch_of_a_name_sees_no_longer_name_and_prefixes_may_nest(nodes):
    watches = [watching(nodes, "ab")]
    watches += [watching(nodes, prefix, prefix=True) for prefix in ("abc", "ab", "b")]
    ann = Locker(nodes)
    for name in ("a", "ab", "abc", "b"):
        ann.hold(name)
    watches.append(watching(nodes, "", prefix=True))
    ann.hold("z")

    assert [[one.resource for one in watch.drain()] for watch in watches] == [
        ["ab"],
        ["abc"],
        ["ab", "abc"],
        ["b"],
        ["z"],
    ]


def test_every_kind_of_change_and_cause_is_reported(nodes):
    """An offer that was never taken up says so when it ends, so no observer takes it for a leader."""
    observer, ann, bob = watching(nodes, "r", nodes.follower()), Locker(nodes), Locker(nodes)
    token = ann.hold("r")
    bob.acquire("r", ttl_ms=100, wait_ms=60_000)
    bob.acquire("r", ttl_ms=300, wait_ms=60_000)
    nodes.run(200)
    ann.release("r", token)
    nodes.until(lambda: nodes.table().token == token + 2)
    bob.ask(Op.RENEW, (("r", token + 2),))
    bob.ask(Op.CHANGE_METADATA, "r", token + 2, 1, {"value": "here"})
    ann.ask(Op.FORCE_RELEASE, "r", token + 2, "stuck", False)
    nodes.run(400)
    request = ann.request("r")
    nodes.ask(ann.conn, request)
    ann.ask(Op.CANCEL, *request[2:5])
    bob.hold("r", ttl_ms=0)
    bob.ask(Op.CLOSE_SESSION, bob.session)

    changes = observer.drain()
    assert [(one.kind, one.cause, one.offer) for one in changes] == [
        ("granted", "", False),
        ("ended", "released", False),
        ("offered", "", True),
        ("ended", "expired", True),
        ("offered", "", True),
        ("taken_up", "", False),
        ("metadata", "", False),
        ("ending", "", False),
        ("ended", "forced", False),
        ("granted", "", False),
        ("ended", "cancelled", False),
        ("granted", "", False),
        ("ended", "session_ended", False),
    ]
    assert (changes[6].metadata, changes[7].state) == ({"value": "here"}, GrantState.ENDING)


class Churn:
    """Random grants, changes of metadata and releases, and the holders after each log index."""

    def __init__(self, nodes: Nodes, rng: random.Random) -> None:
        self.nodes, self.rng, self.ann = nodes, rng, Locker(nodes)
        self.names: dict[int, list[str]] = {}
        self.holders_at: dict[int, set[tuple[str, int, str]]] = {}
        self.serial = 0

    def step(self) -> None:
        rng, ann = self.rng, self.ann
        choice = rng.random()
        if choice < 0.6 or not self.names:
            names = rng.sample([f"{area}/{i}" for area in "abc" for i in range(8)], 3)
            names = names[: rng.choice((1, 3))]
            answer = ann.acquire(*[name if name[-1] < "4" else shared(name) for name in names])
            if answer[1] == Status.OK:
                self.names[answer[4]] = names
        elif choice < 0.75:
            token, self.serial = rng.choice(list(self.names)), self.serial + 1
            value = {"n": str(self.serial)}
            ann.ask(Op.CHANGE_METADATA, self.names[token][0], token, self.serial, value)
        else:
            token = rng.choice(list(self.names))
            ann.release(self.names.pop(token)[-1], token)
        table = self.nodes.table()
        self.holders_at[table.applied_index] = {
            (claim.resource, grant.token, str(grant.metadata))
            for token, names in self.names.items()
            for grant in [table.lookup(names[0], token)]
            for claim in grant.claims
            if claim.resource.startswith("b/")
        }


@pytest.mark.parametrize("seed", range(4))
def test_holders_that_are_read_while_they_change_are_those_of_one_index(nodes, monkeypatch, seed):
    monkeypatch.setattr(limits, "WATCH_CHANGES_MAX", 2)
    churn = Churn(nodes, random.Random(seed))
    for _ in range(120):
        churn.step()
    observer = Observer(nodes, "b/", prefix=True)
    observer.open(nodes.follower())
    while not observer.seen:
        churn.step()
        churn.step()
        observer.read()

    _, *holders, synced = observer.seen[: told(observer.seen).index("synced") + 1]
    found = {(one.resource, one.token, str(one.metadata)) for one in holders}
    assert found == churn.holders_at[synced.log_index - 1]
    meanwhile = [
        change for event in observer.events if not event.synced for change in event.changes
    ]
    assert {change[0] for change in meanwhile} > {"holder"}


@pytest.mark.parametrize("seed", range(4))
def test_a_watch_that_moves_between_nodes_loses_and_repeats_nothing(nodes, monkeypatch, seed):
    """Events of two changes end inside entries, and the followers lag by turns."""
    monkeypatch.setattr(limits, "WATCH_CHANGES_MAX", 2)
    rng = random.Random(seed)
    churn = Churn(nodes, rng)
    steady, moving = (watching(nodes, "b/", prefix=True) for _ in range(2))
    for _ in range(150):
        churn.step()
        if rng.random() < 0.4:
            moving.read()
        if rng.random() < 0.2:
            assert moving.open(rng.choice([1, 2, 3]))[1] == Status.OK

    expected = steady.drain()
    assert moving.drain() == expected
    assert len(expected) > 20


def test_a_watch_resumes_from_any_change_on_a_node_that_had_no_watch(nodes):
    observer, ann = watching(nodes, "", prefix=True), Locker(nodes)
    ann.release("a", ann.hold("a", "b", "c"))
    ann.hold_each(["d", "e"])
    changes: list[Change] = observer.drain()

    assert len(changes) == 8
    for count, change in enumerate(changes, 1):
        cursor = Cursor(CLUSTER_ID, change.log_index, change.position)
        resumed = Observer(nodes, "", prefix=True, cursor=Cursor.parse(str(cursor)))
        resumed.open(nodes.follower())
        assert resumed.drain() == changes[count:]
        nodes.disconnect(resumed.conn)


def test_a_node_that_is_behind_the_cursor_tells_only_what_follows_it(nodes):
    observer, ann, lagging = watching(nodes, "r"), Locker(nodes), nodes.follower()
    conn = nodes.connect(lagging)
    nodes.slow_disks.add(lagging)
    nodes.cut.add((nodes.leader(), lagging))
    ann.cycle("r", 2)
    assert len(observer.drain()) == 4
    assert observer.open(conn=conn)[1] == Status.OK
    observer.read()
    assert observer.reader.cursor.log_index > nodes.replicas[lagging].applied_index + 1
    ann.hold("r")
    nodes.cut.clear()
    nodes.disk_goes_on(lagging)
    nodes.run(500)

    assert told(observer.drain()) == ["granted r"]


def test_a_lock_of_an_ended_session_is_a_holder_until_its_end_is_told(nodes, monkeypatch):
    monkeypatch.setattr(limits, "STEPS_PER_COMMAND_MAX", 1)
    ann = Locker(nodes)
    for name in "abcdefgh":
        ann.hold(name, ttl_ms=0)
    observer, conn = Observer(nodes, "", prefix=True), nodes.connect(nodes.leader())
    ann.ask(Op.CLOSE_SESSION, ann.session)
    observer.open(conn=conn)

    changes = observer.drain()
    holders = [one.resource for one in changes if one.kind == "holder"]
    assert holders
    assert holders == sorted(one.resource for one in changes if one.kind == "ended")
