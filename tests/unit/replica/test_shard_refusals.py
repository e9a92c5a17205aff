"""What a shard's nodes refuse (S2 to S4)."""

import itertools

import pytest

from raftlock.replica.peer_messages import CONFIRMED_SINCE, encode_confirmed
from raftlock_wire.codec import pack
from raftlock_wire.messages import Op
from raftlock_wire.reading import read_answer
from raftlock_wire.status import Status
from tests.unit.wire.served import Served, messages

OWN, FOREIGN = "b", "a"
SESSION = 1


def requests(name):
    return [
        (Op.ACQUIRE, 3, SESSION, 0, 1, name, "me", 1_000, 0, None),
        (Op.ACQUIRE_CLAIMS, 4, SESSION, 1, 1, [(name, 1, 0)], "me", 1_000, 0, None, ()),
        (Op.RELEASE, 5, name, 1),
        (Op.CHANGE_TTL, 6, name, 1, 1_000, 1),
        (Op.CHANGE_METADATA, 7, name, 1, 1, None),
        (Op.FORCE_RELEASE, 8, name, 1, "why", True),
        (Op.CHECK, 9, name, 1),
        (Op.GET, 10, name, False),
        (Op.GET, 11, name, True),
        (Op.DESCRIBE, 12, name, "", 1, True),
        (Op.WATCH, 13, 1, False, name, None),
    ]


def shard_zero(*, joined, on_leader=True, confirmed=True):
    """Return three nodes, a connection with a session, and the answer to its hello."""
    served = Served(3, shard=0)
    leader = served.until_served()
    for replica, peer in itertools.permutations(served.replicas.values(), 2):
        replica.link_made(peer.config.node_id, peer.versions.version_max)
    if joined:
        ids = (served.replicas[1].config.cluster_id, "other")
        served.command(
            (Op.SET_SHARDS, 0, "set", [(i, 0, 0, ("p:1",), ("c:1",)) for i in ids]), leader
        )
        if confirmed:
            served.replicas[leader].confirmation.give("the test")
    served.advance(200)
    connection = served.connect(leader if on_leader else leader % 3 + 1)
    hello = served.ask(connection, Op.HELLO, 1, 1, 1, None, None, "")
    served.ask(connection, Op.OPEN_SESSION, 2, bytes(16), 10_000)
    return served, connection, hello


@pytest.mark.parametrize("on_leader", [True, False])
def test_every_request_for_a_foreign_name_is_refused(on_leader):
    served, connection, _ = shard_zero(joined=True, on_leader=on_leader)

    foreign = [served.ask(connection, *request)[1:4] for request in requests(FOREIGN)]
    own = [served.ask(connection, *request)[1] for request in requests(OWN)]

    assert set(foreign) == {(Status.BAD_REQUEST, False, "resource")}
    assert set(own) == {Status.OK, Status.HELD, Status.NOT_HELD}
    assert {replica.table.lookup(FOREIGN) for replica in served.replicas.values()} == {None}


def test_a_foreign_name_cannot_hide_behind_an_own_one():
    served, connection, _ = shard_zero(joined=True)
    claims = [(OWN, 1, 1), (FOREIGN, 1, 1)]
    same_id = [
        (Op.ACQUIRE, 4, SESSION, n, 1, name, "me", 1_000, 0, None)
        for n, name in enumerate((OWN, FOREIGN))
    ]

    both = served.ask(
        connection, Op.ACQUIRE_CLAIMS, 3, SESSION, 0, 1, claims, "me", 1_000, 0, None, ()
    )
    twice = messages(served.send(connection, pack(same_id)))

    assert both[1:4] == (Status.BAD_REQUEST, False, "claims")
    assert [answer[1] for answer in twice] == [Status.BAD_REQUEST, Status.OK]
    assert {replica.table.lookup(FOREIGN) for replica in served.replicas.values()} == {None}


def test_no_name_is_served_before_the_shard_has_joined():
    served, connection, hello = shard_zero(joined=False)
    asked = [*requests(OWN), (Op.LIST, 14, 0, "", "", 1, True)]

    answers = {served.ask(connection, *request)[1::3] for request in asked}

    assert answers == {(Status.OVERLOADED, "shards")}
    assert (
        read_answer(Op.HELLO, hello).shards.set_id,
        len(read_answer(Op.HELLO, hello).shards.routes),
    ) == ("", 2)


@pytest.mark.parametrize("on_leader", [True, False])
def test_an_unconfirmed_shard_grants_and_prolongs_nothing_until_it_is_confirmed(on_leader):
    served, connection, _ = shard_zero(joined=True, on_leader=on_leader, confirmed=False)
    asked = [
        *requests(OWN),
        (Op.RENEW, 14, [(OWN, 1)]),
        (Op.OPEN_SESSION, 15, bytes(16), 10_000),
        (Op.ATTACH, 16, SESSION, bytes(16)),
    ]

    before = {served.ask(connection, *request)[1::3] for request in asked}
    other = served.connect()
    served.ask(other, Op.HELLO, 1, 1, 1, None, None, "")
    assert served.ask(other, Op.KEEP_ALIVE, 2, SESSION)[1:4] == (
        Status.BAD_REQUEST,
        False,
        "session",
    )
    assert served.ask(connection, Op.NODE_STATUS, 17)[3]["unconfirmed"]
    assert served.ask(connection, Op.CONFIRM_SHARD, 18, "power loss")[1] == Status.OK
    after = {served.ask(connection, *request)[1] for request in asked}

    assert before == {(Status.OVERLOADED, "unconfirmed")}
    assert after == {Status.OK, Status.HELD, Status.NOT_HELD}
    assert not any(replica.is_unconfirmed for replica in served.replicas.values())


def test_a_shard_cannot_be_confirmed_before_it_has_joined():
    served, connection, _ = shard_zero(joined=False)

    assert served.ask(connection, Op.CONFIRM_SHARD, 3, "why")[1:4] == (
        Status.REFUSED,
        True,
        "no_set",
    )


@pytest.mark.parametrize(
    ("peer_is_confirmed", "peer_version", "expected"),
    [
        (True, CONFIRMED_SINCE, True),
        (False, CONFIRMED_SINCE, False),
        (False, CONFIRMED_SINCE - 1, True),
    ],
)
def test_restarted_node_is_confirmed_by_a_confirmed_or_older_member(
    peer_is_confirmed, peer_version, expected
):
    served, _, _ = shard_zero(joined=True, confirmed=False)
    restarted, peer = served.replicas[1], served.replicas[2]
    peer.confirmation.is_confirmed = peer_is_confirmed

    restarted.link_made(2, peer_version)
    peer.link_made(1, CONFIRMED_SINCE)
    served.settle()

    assert restarted.is_unconfirmed is not expected


@pytest.mark.parametrize(("version", "told"), [(CONFIRMED_SINCE - 1, []), (CONFIRMED_SINCE, [3])])
def test_an_older_member_is_not_sent_a_message_that_would_close_its_link(version, told):
    """Node 3's hello arrives after the confirmation, but before the turn's frames are sent."""
    served, _, _ = shard_zero(joined=True, confirmed=False)
    served.replicas[1].versions.lost(3)
    served.replicas[1].link_made(2, CONFIRMED_SINCE - 1)
    served.replicas[1].link_made(3, version)

    effects = served.replicas[1].turn(served.now_us, 0)

    assert [peer for peer, frame in effects.peer_frames if frame == encode_confirmed()] == told


def test_a_leader_refuses_names_before_its_first_command_is_applied():
    served = Served(1, shard=0)
    connection, replica = served.connect(), served.replicas[1]
    replica.client_frame(connection, pack([(Op.HELLO, 1, 1, 1, None, None, "")]))
    replica.client_frame(connection, pack([(Op.GET, 2, FOREIGN, True)]))
    assert not replica.table.initialised

    served.until_served()

    hello, get = messages(served.frames[connection])
    assert (read_answer(Op.HELLO, hello).shards.shard, get[1]) == (0, Status.OVERLOADED)


def test_a_client_behind_a_proxy_is_told_no_addresses():
    served, _, direct = shard_zero(joined=True)
    connection = served.connect()
    served.replicas[1].clients.local[connection].proxied = True

    proxied = served.ask(connection, Op.HELLO, 1, 1, 1, None, None, "")

    assert read_answer(Op.HELLO, direct).shards.routes[1] == ("other", 0, ("c:1",))
    assert read_answer(Op.HELLO, proxied).shards.routes[1] == ("other", 0, ())
