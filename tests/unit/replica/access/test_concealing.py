"""A client learns nothing about a lock that it may not read: it gets the answers that a free name would give."""

from pathlib import Path
from typing import Any

import pytest

from raftlock.replica.clients import connection as connection_module
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.access.test_access import KEYS, Guarded, written
from tests.unit.replica.kit import ACQUIRE, RELEASE, renew

CHANGE_TTL, CHECK = int(Op.CHANGE_TTL), int(Op.CHECK)
RULES = """
[keys]
billing = "sha256:{billing}"
ops = "sha256:{ops}"

[[allow]]
who = ["billing"]
may = ["lock"]
locks = ["billing/"]

[[allow]]
who = ["ops"]
may = ["lock"]
"""
through_any_node = pytest.mark.parametrize("through", ["the leader", "a follower"])


class Scene:
    """`ops` holds `secret` and `billing/1`; `billing`, who may read only the latter, is connected to some node."""

    def __init__(self, folder: Path, through: str, *, ttl_ms: int = 5_000) -> None:
        self.guarded = guarded = Guarded(folder, count=3)
        written(folder, RULES)
        guarded.allow()
        self.nodes = nodes = guarded.nodes
        self.node = guarded.leader if through == "the leader" else nodes.follower()
        self.ops = guarded.client(KEYS["ops"], self.node)
        self.billing = guarded.client(KEYS["billing"], self.node)
        session = nodes.open(self.ops)
        self.secret, self.shared = (
            nodes.ask(self.ops, (ACQUIRE, 3, session, slot, 1, name, "me", ttl_ms, 0, None))[4]
            for slot, name in enumerate(("secret", "billing/1"))
        )

    def probe(self, name: str, token: int) -> list[Any]:
        """Return what `billing` is told by each request that needs no right to the name."""
        requests = [
            (RELEASE, 4, name, token),
            (CHANGE_TTL, 5, name, token, 100, 1),
            renew(6, (name, token)),
            renew(7, *[(name, token)] * 70),
        ]
        return [self.nodes.ask(self.billing, request) for request in requests]


@through_any_node
@pytest.mark.parametrize("ttl_ms", [5_000, 0, 60_000], ids=["lease", "session", "logged"])
def test_a_held_name_is_answered_like_a_free_one(tmp_path: Path, through: str, ttl_ms: int) -> None:
    """With a wrong token, and with the right one: tokens are consecutive, so FORBIDDEN would confirm a guess."""
    scene = Scene(tmp_path, through, ttl_ms=ttl_ms)
    free = scene.probe("free", 1)

    assert [scene.probe("secret", token) for token in (1, scene.secret)] == [free, free]
    assert free[0] == (4, Status.NOT_HELD, True, 0)
    assert scene.nodes.table().lookup("secret") is not None


@through_any_node
def test_a_name_that_may_be_read_is_answered_in_full(tmp_path: Path, through: str) -> None:
    """Also beside a concealed answer, and under an id that a concealed one had before."""
    scene = Scene(tmp_path, through)
    scene.probe("secret", 1)
    scene.nodes.send(scene.billing, (RELEASE, 8, "secret", 1), (CHECK, 4, "billing/1", 1))
    scene.nodes.run(20)

    assert {m[0]: m[3] for m in scene.nodes.took(scene.billing)} == {8: 0, 4: scene.shared}
    assert scene.probe("billing/1", 1)[0] == (4, Status.NOT_HELD, True, scene.shared)
    assert scene.probe("billing/1", scene.shared)[0][1] == Status.FORBIDDEN


@through_any_node
@pytest.mark.parametrize("delay_ms", range(6))
def test_reusing_a_request_id_reveals_nothing(tmp_path: Path, through: str, delay_ms: int) -> None:
    """The answer to another request under the same id does not end the concealment."""
    scene = Scene(tmp_path, through)
    nodes = scene.nodes
    nodes.send(scene.billing, (RELEASE, 4, "secret", 1))
    for _ in range(delay_ms):
        nodes.send(scene.billing, (int(Op.NODE_STATUS), 4))
        nodes.step()
    nodes.send(scene.billing, (RELEASE, 4, "billing/free", 1))
    nodes.run(20)

    assert {m[3] for m in nodes.took(scene.billing) if m[1] == Status.NOT_HELD} == {0}


@through_any_node
def test_a_holder_that_lost_its_right_keeps_its_lock_and_not_the_next_token(
    tmp_path: Path, through: str
) -> None:
    """It can still renew and release, and is not told who holds it next."""
    scene = Scene(tmp_path, through)
    nodes = scene.nodes
    written(tmp_path, RULES.replace('who = ["ops"]', 'who = ["billing"]'))
    scene.guarded.allow()
    renewed = nodes.ask(scene.ops, renew(5, ("secret", scene.secret)))[3][0][0]
    released = nodes.ask(scene.ops, (RELEASE, 6, "secret", scene.secret))[1]
    nodes.acquire(scene.billing, nodes.open(scene.billing), "secret")

    assert (renewed, released) == (Status.OK, Status.OK)
    assert nodes.ask(scene.ops, renew(7, ("secret", scene.secret)))[3] == ((Status.NOT_HELD, 0),)


def test_the_ids_of_concealed_answers_are_bounded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A connection that never runs dry is not read from until all its requests are answered."""
    monkeypatch.setattr(connection_module, "REQUESTS_PER_CONNECTION_MAX", 10)
    scene = Scene(tmp_path, "the leader")
    nodes = scene.nodes
    origin = nodes.replicas[scene.node].clients.local[scene.billing]
    sent = 0
    while origin.wants_input and sent < 50:
        sent += 1
        nodes.send(scene.billing, (RELEASE, 10 + sent, "secret", 1))
        nodes.step()
    nodes.run(20)

    assert (sent, origin.wants_input) == (10, True)
