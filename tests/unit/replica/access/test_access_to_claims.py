"""Access rules apply to every name of a lock, and to watches; and no answer or event leaks another."""

import pytest

from raftlock_wire.cycles import HIDDEN
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.replica.access.test_access import KEYS, Guarded, written
from tests.unit.replica.watch_kit import Locker, Observer, shared, told

RULES = """
[keys]
billing = "sha256:{billing}"
ops = "sha256:{ops}"

[[allow]]
who = ["billing"]
may = ["lock", "force"]
locks = ["billing/"]

[[allow]]
who = ["ops"]
may = ["lock", "force"]
"""


class Scene:
    """`billing` has rights to its own prefix, and `ops` to everything."""

    def __init__(self, folder, through: str) -> None:
        self.folder, self.guarded = folder, Guarded(folder, count=3)
        self.nodes = nodes = self.guarded.nodes
        self.give_billing("billing/")
        self.node = nodes.leader() if through == "the leader" else nodes.follower()
        self.billing, self.ops = self.locker("billing"), self.locker("ops")

    def locker(self, name: str) -> Locker:
        return Locker(self.nodes, self.guarded.client(KEYS[name], self.node), name)

    def give_billing(self, prefix: str) -> None:
        written(self.folder, RULES.replace('["billing/"]', f'["{prefix}"]'))
        self.guarded.allow()

    def events(self, locker: Locker, code: Event) -> list:
        self.nodes.run(200)
        return [message for message in self.nodes.took(locker.conn) if message[:2] == (0, code)]


@pytest.fixture(params=["the leader", "a follower"])
def scene(tmp_path, request) -> Scene:
    return Scene(tmp_path, request.param)


def test_an_acquire_needs_the_right_to_every_name(scene):
    refused = scene.billing.acquire("billing/1", shared("secret"))

    assert refused[1:3] == (Status.FORBIDDEN, False)
    assert scene.nodes.table().lock_count == 0
    assert scene.billing.hold("billing/1", shared("billing/2"))


def test_a_force_release_needs_the_right_to_every_name(scene):
    mixed = scene.ops.hold("billing/1", "secret")
    own = scene.ops.hold("billing/2", "billing/3")
    scene.nodes.run(60)

    def force(name, token):
        return scene.billing.ask(Op.FORCE_RELEASE, name, token, "why", True)[1:3]

    assert force("billing/1", mixed) == (Status.FORBIDDEN, False)
    assert force("billing/1", own) == (Status.NOT_HELD, True)
    assert force("billing/3", own) == (Status.OK, True)
    assert scene.nodes.table().lookup("secret").token == mixed


def test_a_force_release_of_a_token_that_is_not_applied_yet_is_not_logged(scene):
    """Sent right behind the acquire, it would end the grant although nobody has checked its names."""
    nodes, token = scene.nodes, scene.nodes.table().token + 1
    nodes.send(scene.ops.conn, scene.ops.request("billing/1", "secret"))
    answer = scene.billing.ask(Op.FORCE_RELEASE, "billing/1", token, "why", True)
    nodes.run(20)

    assert (answer[1], answer[4]) == (Status.OVERLOADED, "behind")
    assert nodes.table().lookup("secret").token == token


def test_a_deadlock_hides_the_steps_that_its_victim_may_not_read(scene):
    billing, ops, other = scene.billing, scene.ops, scene.locker("ops")
    mine, secret, theirs = billing.hold("billing/1"), ops.hold("secret"), other.hold("billing/2")
    ops.acquire("billing/1", wait_ms=9_000, holding=(("secret", secret),))
    other.acquire("secret", wait_ms=9_000, holding=(("billing/2", theirs),))
    request = billing.request("billing/2", wait_ms=9_000, holding=(("billing/1", mine),))
    scene.nodes.ask(billing.conn, request)

    (event,) = scene.events(billing, Event.DEADLOCK)
    retried = scene.nodes.ask(billing.conn, (*request[:-1], ()))
    cycle = (("billing/2", "billing", "ops", theirs), HIDDEN, ("billing/1", "ops", "billing", mine))
    assert (event[-1], retried[1], retried[-1]) == (cycle, Status.DEADLOCK, cycle)


@pytest.mark.parametrize("may_read", [True, False])
def test_force_release_author_is_shown_only_to_readers_of_the_lock(scene, may_read):
    billing = scene.billing
    token = billing.hold("billing/1", ttl_ms=0)
    if not may_read:
        scene.give_billing("else/")
    scene.ops.ask(Op.FORCE_RELEASE, "billing/1", token, "a private reason", False)
    said = [*scene.events(billing, Event.CUT), billing.ask(Op.RENEW, (("billing/1", token),))]
    scene.ops.ask(Op.FORCE_RELEASE, "billing/1", token, "a private reason", True)
    said += scene.events(billing, Event.LOST)
    said += [
        billing.ask(Op.RENEW, (("billing/1", token),)),
        billing.ask(Op.RELEASE, "billing/1", token),
        billing.ask(Op.CHANGE_TTL, "billing/1", token, 500, 1),
        billing.ask(Op.CHANGE_METADATA, "billing/1", token, 1, None),
    ]

    assert ["a private reason" in str(message) for message in said] == [may_read] * 7
    assert (said[0][4:6], said[1][3][0][0]) == (("billing/1", token), Status.ENDING)


def test_a_change_of_metadata_does_not_confirm_a_guessed_token(scene):
    token = scene.ops.hold("secret")

    assert scene.billing.ask(Op.CHANGE_METADATA, "secret", token, 1, None)[1:] == (
        Status.NOT_HELD,
        True,
        0,
    )


def test_a_watch_ends_when_its_right_is_withdrawn(scene):
    nodes = scene.nodes
    kept, lost, refused = (
        Observer(nodes, prefix, prefix=True) for prefix in ("billing/a", "billing/", "bill")
    )
    answers = [
        one.open(conn=scene.guarded.client(KEYS["billing"], scene.node))[1]
        for one in (kept, lost, refused)
    ]
    kept.drain()
    lost.drain()
    scene.give_billing("billing/a")
    scene.ops.hold("billing/a", "billing/b")

    assert answers == [Status.OK, Status.OK, Status.FORBIDDEN]
    assert (told(kept.drain()), kept.ended) == (["granted billing/a"], "")
    assert (lost.drain(), lost.ended) == ([], "forbidden")


@pytest.mark.parametrize(("who", "shown"), [("billing", False), ("ops", True)])
def test_the_audit_shows_cycles_only_to_those_who_may_read_everything(scene, who, shown):
    filters = (None, "billing/", None, None, None, None, None)
    scene.nodes.send(getattr(scene, who).conn, (int(Op.AUDIT_READ), 5, 1, 0, *filters, 9))
    scene.nodes.run(5)

    assert [job.cycles for job in scene.nodes.record_jobs] == [shown]
