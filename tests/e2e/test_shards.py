"""How real shards form a set and keep it, seen through the protocol alone."""

import shutil
from contextlib import closing

import pytest

from raftlock.admin.bootstrap import bootstrap
from raftlock.client import Client, Unavailable
from raftlock.client.net.connection import framed
from raftlock.transport.blocking import connect, receive
from raftlock_wire.codec import unpack
from raftlock_wire.messages import Op
from raftlock_wire.reading import read_answer, shard_map
from raftlock_wire.status import Status
from tests.e2e.node import wait_until
from tests.e2e.shard_set import ShardSet
from tests.e2e.test_cli_shards import command_line

pytestmark = pytest.mark.e2e


class Caller:
    """A client that knows nothing of shards."""

    def __init__(self, endpoint):
        self.sock = connect(endpoint, timeout_s=60, tls=None)
        self.map = shard_map(read_answer(Op.HELLO, self.ask(Op.HELLO, 1, 1, None, None, "test")))

    def ask(self, code, *fields):
        self.sock.sendall(framed([(int(code), 1, *fields)]))
        while True:
            size = int.from_bytes(receive(self.sock, 4), "big")
            for message in unpack(receive(self.sock, size))[1:]:
                if message[0]:
                    return message

    def acquire(self, name):
        session = self.ask(Op.OPEN_SESSION, name.encode().ljust(16), 300_000)[3]
        return self.ask(Op.ACQUIRE, session, 0, 1, name, "me", 60_000, 0, None)

    def close(self):
        self.sock.close()


def called(cluster, node_id=1):
    wait_until(lambda: (one := cluster.status(node_id)) and one.healthy and not one.unconfirmed)
    return closing(Caller(cluster.endpoint(node_id)))


def routes(cluster):
    with called(cluster) as caller:
        return caller.map.routes


def log_of(cluster):
    return (cluster.folder / "node-1.log").read_text()


@pytest.fixture
def shards(tmp_path):
    running = ShardSet(tmp_path, count=3)
    try:
        yield running
    finally:
        running.stop_all()


def test_a_set_grants_each_name_on_one_shard_only_also_after_a_restart(shards):
    shards.start_all()
    shards.shards[1].kill(1)
    shards.shards[1].start(1)
    name = shards.name_on(1)

    answers = []
    for shard in shards.shards:
        with called(shard) as caller:
            answers.append(caller.acquire(name))

    assert [answer[1] for answer in answers] == [Status.BAD_REQUEST, Status.OK, Status.BAD_REQUEST]
    assert "belongs to shard 1 of 3" in answers[0][4]
    expected = [(s.status(1).cluster_id, 0, tuple(s.endpoints)) for s in shards.shards]
    assert [routes(shard) for shard in shards.shards] == [expected] * 3


def test_nothing_is_granted_until_every_shard_runs(shards):
    first = shards.shards[0]
    first.start(1)
    bootstrap({1: first.peer(1)}, wait_s=60)

    with called(first) as caller:
        answer = caller.acquire(shards.name_on(0))

    assert (answer[1], answer[4], caller.map.set_id) == (Status.OVERLOADED, "shards", "")
    assert first.get(1, "/readyz")[0] == 503
    wait_until(lambda: "start every shard in shard_peers" in log_of(first))


def test_the_others_follow_a_shard_that_moved_while_one_of_them_was_down(shards):
    shards.start_all()
    first, moving, down = shards.shards
    down.kill(1)
    moving.start(2)
    with Client(moving.endpoint(1)) as whole:
        client = whole.shard(1) if hasattr(whole, "shard") else whole
        wait_until(lambda: "listening" in (moving.folder / "node-2.log").read_text())
        new = client.identify_node(moving.peer(2))
        addresses = {"peer_address": moving.peer(2), "client_address": moving.endpoint(2)}
        client.add_member(2, incarnation=new.incarnation, reason="move", **addresses)
        wait_until(lambda: all(member.behind == 0 for member in client.members().members))
        client.promote_member(2, incarnation=new.incarnation, reason="move")
        client.remove_member(1, incarnation=client.members().members[0].incarnation, reason="move")

    wait_until(lambda: routes(first)[1].addresses == (moving.endpoint(2),))
    moving.kill(1)
    first.kill(1)
    down.start(1)

    wait_until(lambda: routes(down)[1].addresses == (moving.endpoint(2),))


def test_an_empty_cluster_takes_a_shards_place_only_on_request_and_then_waits(shards):
    shards.start_all()
    first, lost, third = shards.shards
    old_id, name = lost.status(1).cluster_id, shards.name_on(1)
    lost.kill(1)
    shutil.move(lost.folder / "node-1", lost.folder / "old")
    lost.start(1)
    new_id = bootstrap({1: lost.peer(1)}, wait_s=60)
    wait_until(lambda: "raftlock shards replace 1" in log_of(lost))
    assert lost.status(1).set_id == ""

    with called(first) as caller:
        assert caller.ask(Op.REPLACE_SHARD, 1, old_id, new_id, "disk lost")[1] == Status.OK

    wait_until(lambda: routes(third)[1] == (new_id, 1, (lost.endpoint(1),)))
    with called(lost) as caller:
        answer = caller.acquire(name)
    assert (answer[1], answer[4]) == (Status.OVERLOADED, "restore")

    lost.kill(1)
    shutil.rmtree(lost.folder / "node-1")
    shutil.move(lost.folder / "old", lost.folder / "node-1")
    first.kill(1)
    third.kill(1)
    lost.start(1)
    wait_until(lambda: "raftlock shards confirm 1" in log_of(lost))
    with closing(Caller(lost.endpoint(1))) as caller:
        assert caller.acquire(name)[1::3] == (Status.OVERLOADED, "unconfirmed")
    third.start(1)
    wait_until(lambda: lost.processes[1].poll() is not None)
    assert f"cluster {new_id} has replaced this one" in log_of(lost)


@pytest.mark.slow
def test_after_a_power_loss_a_set_needs_all_its_shards_or_an_administrator(shards):
    shards.start_all()
    first, second, third = shards.shards
    raftlock, name = command_line(first.endpoint(1)), shards.name_on(0)

    def power_loss(*returning):
        for shard in shards.shards:
            shard.kill(1)
        for shard in returning:
            shard.start(1)

    power_loss(first, second, third)
    shards.wait_until_joined()

    with (
        Client(first.endpoint(1), request_timeout=5, session_ttl=300) as old,
        Client(first.endpoint(1), request_timeout=5) as new,
    ):
        old.acquire(name, wait=60).release()
        power_loss(first, second)
        wait_until(lambda: "raftlock shards confirm 0" in log_of(first))
        for client in (old, new):
            with pytest.raises(Unavailable, match="shards confirm"):
                client.acquire(name)
    status, (ready, why) = raftlock("status", "--shard", "0"), first.get(1, "/readyz")[:2]
    assert (status.exit_code, ready) == (69, 503)
    assert "shards confirm" in status.stderr
    assert "shards confirm" in str(why)

    assert raftlock("shards", "confirm", "0", "--reason", "shard 2 is away").exit_code == 0
    with called(second) as caller:
        assert caller.acquire(shards.name_on(1))[1] == Status.OK
    wait_until(
        lambda: (
            "confirm-shard: shard 2 is away"
            in raftlock("audit", "query", "--shard", "0", "--json").stdout
        )
    )


@pytest.mark.slow
def test_a_rolling_restart_needs_no_other_shard(tmp_path):
    shards = ShardSet(tmp_path, count=2, nodes=3)
    try:
        shards.start_all()
        rolled, other = shards.shards
        other.stop_all()
        for node_id in rolled.ids:
            rolled.kill(node_id)
            rolled.start(node_id)
            wait_until(
                lambda i=node_id: (
                    (one := rolled.status(i)) and one.healthy and one.set_id and not one.unconfirmed
                )
            )
        with Client(rolled.endpoints) as client:
            assert client.acquire(shards.name_on(0), wait=60).token
    finally:
        shards.stop_all()


def test_a_node_whose_settings_contradict_its_data_stops(shards):
    first = shards.shards[0]
    settings, first.environment[1] = first.environment[1], {}
    first.start_all()
    with called(first) as caller:
        assert (caller.map, caller.acquire(shards.name_on(1))[1]) == (None, Status.OK)
    first.kill(1)

    first.environment[1] = settings
    first.start(1)

    wait_until(lambda: first.processes[1].poll() is not None)
    assert "is not sharded, but by the settings" in log_of(first)
