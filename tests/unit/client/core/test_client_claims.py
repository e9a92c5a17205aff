"""The core's side of claims: requests, deadlocks, orphans among many holders, metadata, forcings."""

import pytest

from raftlock.client.core.results import check_taken
from raftlock.client.errors import Deadlock, Unavailable
from raftlock_wire.messages import Event, GrantState, Op
from raftlock_wire.status import Status
from tests.unit.client.scripted import SECOND, SESSION, Scripted, info

SHARED = (("r", 1, 0),)
CYCLE = (("y", "me", "you", 9), ("x", "you", "me", 5))
FORCING = (100, "me", "alice", "10.0.0.9:5", "stuck", 1_700_000_000_000_000)
NOT_UPGRADED = (Status.OVERLOADED, 100, "version")


def asking(**fields):
    client = Scripted()
    wanted = client.want(**fields)
    client.open()
    return client, wanted


@pytest.mark.parametrize(
    ("fields", "op"),
    [
        ({"claims": (("r", 1, 1),)}, Op.ACQUIRE),
        ({"holding": (("x", 5),)}, Op.ACQUIRE),
        ({"holding": (("x", 5),), "wait_ms": 1}, Op.ACQUIRE_CLAIMS),
        ({"claims": SHARED}, Op.ACQUIRE_CLAIMS),
        ({"claims": (("r", 2, 2),)}, Op.ACQUIRE_CLAIMS),
        ({"claims": (("r", 1, 1), ("s", 1, 1))}, Op.ACQUIRE_CLAIMS),
    ],
)
def test_the_plain_request_is_used_whenever_it_says_everything(fields, op):
    client, _ = asking(**fields)

    assert client.ops() == [op]


def test_nested_acquire_is_retried_until_the_cluster_has_upgraded():
    client, wanted = asking(holding=(("x", 5),), wait_ms=1_000)
    first = client.take(Op.ACQUIRE_CLAIMS)
    client.answer(first, *NOT_UPGRADED, final=False)
    client.wait(SECOND // 2)
    second = client.take(Op.ACQUIRE_CLAIMS)
    client.answer(second, Status.OK, 0, 100, 1)

    assert (second[2:], wanted.handle.token) == (first[2:], 100)


def test_a_shared_lock_on_an_older_cluster_says_what_is_missing():
    client, wanted = asking(claims=SHARED, limit_us=51 * SECOND)
    client.answer(client.take(Op.ACQUIRE_CLAIMS), *NOT_UPGRADED, final=False)
    client.wait(SECOND)
    client.answer(client.take(Op.CANCEL), Status.CANCELLED, 0, 0, 0)

    assert Op.ACQUIRE not in client.ops()
    with pytest.raises(Unavailable, match="all of its nodes are upgraded"):
        check_taken(wanted.result)


@pytest.mark.parametrize("event_arrives", [True, False])
def test_a_deadlock_is_learnt_from_its_event_or_from_a_retry(event_arrives):
    client, wanted = asking(resource="y", holding=(("x", 5),), wait_ms=60_000)
    client.answer(client.take(Op.ACQUIRE_CLAIMS), Status.QUEUED, 0, 1)
    if event_arrives:
        client.event(Event.DEADLOCK, SESSION, 1, 0, 1, CYCLE)
    client.wait(4 * SECOND)
    client.keep_alive(count=1)
    if not event_arrives:
        client.answer(client.take(Op.LIST), Status.OK, 0, (), "")
        client.answer(client.take(Op.ACQUIRE_CLAIMS), Status.DEADLOCK, 1, CYCLE)

    assert client.ops() == []
    with pytest.raises(Deadlock, match="me waits for 'y', which you holds; you waits for 'x'"):
        check_taken(wanted.result)


def expired(claims):
    client, wanted = asking(claims=claims, ttl_ms=30_000)
    client.answer(client.take(Op.ACQUIRE_CLAIMS), Status.SESSION_EXPIRED)
    return client, wanted


def page(client, infos, cursor):
    request = client.take(Op.DESCRIBE)
    client.answer(request, Status.OK, 0, 3, 3, 0, 0, infos, cursor, ())
    return request[3]


def test_an_orphan_is_found_behind_older_holders():
    client, wanted = expired(SHARED)
    cursors = [
        page(client, (info(token=98, key=(3, 0, 1)),), "a"),
        page(client, (), "b"),
        page(client, (info(token=99, key=(4, 0, 1)), info(token=100)), "c"),
    ]
    release = client.take(Op.RELEASE)
    assert wanted.result is None
    client.answer(release, Status.OK)

    assert (cursors, release[2:]) == (["", "a", "b"], ("r", 100))
    assert wanted.status is Status.SESSION_EXPIRED


def test_the_search_for_an_orphan_stops_at_the_queue():
    client, wanted = expired(SHARED)
    page(client, (info(token=98, key=(3, 0, 1)), info(token=0, state=GrantState.WAITING)), "more")

    assert (client.ops(), wanted.status) == ([], Status.SESSION_EXPIRED)


def test_an_orphan_is_looked_for_under_its_exclusive_name():
    client, _ = expired((*SHARED, ("only", 1, 1)))

    assert client.take(Op.GET)[2] == "only"


def change(client, handle, value):
    results = []
    until_us = client.now_us + SECOND
    client.core.change_metadata(handle, {"v": value}, client.now_us, until_us, results.append)
    return results


def test_a_change_of_metadata_never_undoes_a_later_one():
    client = Scripted()
    handle = client.hold()
    earlier, _ = change(client, handle, "1"), change(client, handle, "2")
    first, second = client.sent()
    client.answer(second, Status.OK, 2)
    client.answer(first, Status.HELD, 2)
    client.wait(SECOND // 2)

    assert (first[4], second[4], len(earlier), client.ops()) == (1, 2, 1, [])


def test_a_serial_that_another_process_used_is_skipped():
    client = Scripted()
    results = change(client, client.hold(), "1")
    client.answer(client.take(Op.CHANGE_METADATA), Status.HELD, 7)
    client.wait(SECOND // 10)

    assert (client.take(Op.CHANGE_METADATA)[4], results) == (8, [])


@pytest.mark.parametrize(
    "item", [(Status.NOT_HELD, 0, FORCING), (Status.ENDING, None, 2, 3_000, 900, FORCING)]
)
def test_a_renewal_tells_who_forced_the_holder_out(item):
    client = Scripted()
    handle = client.hold(ttl_ms=3_000)
    client.wait(SECOND)
    client.answer(client.take(Op.RENEW), Status.OK, (item,))

    assert str(handle.forcing) == "force-released by 'alice' at 10.0.0.9:5: 'stuck'"


def test_missed_force_release_event_is_fetched():
    client = Scripted()
    forced, kept = client.hold(100), client.hold(101, resource="s")
    client.wait(4 * SECOND)
    client.keep_alive(count=1)
    client.answer(client.take(Op.LIST), Status.OK, 0, (info("s", token=101),), "")
    assert [token for token, _ in client.lost] == [100]
    question = client.take(Op.RENEW)
    client.answer(question, Status.OK, ((Status.NOT_HELD, 0, FORCING),))

    assert (list(question[2]), forced.forcing.reason, kept.forcing) == ([("r", 100)], "stuck", None)
