"""Lists by owner and principal show a reader of some prefixes only those names, also in cursors."""

import pytest

from raftlock_wire.messages import ListBy, Op
from raftlock_wire.status import Status
from tests.unit.replica.access.test_access import written
from tests.unit.replica.access.test_concealing import RULES, Scene, through_any_node
from tests.unit.replica.kit import ACQUIRE

PREFIXES = ["billing/", "billing/1", *(f"team{n}/" for n in range(9))]
READABLE = ["billing/", "billing/1", "billing/2", "team3/x", "team8/", "billing/shared"]


def pages(scene, client, by, what, stale, limit):
    found, cursor = [], ""
    while cursor or not found:
        answer = scene.nodes.ask(client, (int(Op.LIST), 9, int(by), what, cursor, limit, stale))
        assert answer[1] == Status.OK
        found.append(answer)
        cursor = answer[5]
    return found


def names(found):
    return [info[0] for page in found for info in page[4]]


@through_any_node
@pytest.mark.parametrize(("stale", "limit"), [(False, 1), (True, 100)])
def test_reader_of_prefixes_gets_only_their_names(tmp_path, through, stale, limit):
    scene = Scene(tmp_path, through, ttl_ms=60_000)
    written(tmp_path, RULES.replace('["billing/"]', str(PREFIXES)))
    scene.guarded.allow()
    nodes, session = scene.nodes, scene.nodes.open(scene.ops)
    held = ["a-secret", "billing/", "billing/2", "team3/x", "team3secret", "team8/", "z-secret"]
    for slot, name in enumerate([*held, "billing/1", "secret"]):
        nodes.ask(scene.ops, (ACQUIRE, 3, session, slot, 1, name, "me", 60_000, 60_000, None))
    both = (("shared-secret", 1, 0), ("billing/shared", 1, 0))
    nodes.ask(scene.ops, (int(Op.ACQUIRE_CLAIMS), 3, session, 20, 1, both, "me", 0, 0, None, ()))
    nodes.run(100)

    for by, what, expected, hidden in [
        (ListBy.OWNER, "me", READABLE, 5),
        (ListBy.HOLDERS_BY_PRINCIPAL, "ops", READABLE, 5),
        (ListBy.HOLDERS_BY_PRINCIPAL, "me", [], 0),
        (ListBy.WAITERS_BY_OWNER, "me", ["billing/1"], 1),
        (ListBy.WAITERS_BY_PRINCIPAL, "ops", ["billing/1"], 1),
    ]:
        found = pages(scene, scene.billing, by, what, stale, limit)
        assert names(found) == expected
        assert "secret" not in repr(found)
        assert len(names(pages(scene, scene.ops, by, what, stale, limit))) == len(expected) + hidden


def test_client_cannot_state_its_own_prefixes(tmp_path):
    scene = Scene(tmp_path, "a follower")
    request = (int(Op.LIST_WITHIN), 9, int(ListBy.OWNER), "me", "", 9, False, ("",))
    assert scene.nodes.ask(scene.billing, request)[1] == Status.BAD_REQUEST
