"""A client of a set, in simulated time. The fake shards issue the same tokens and session IDs."""

import asyncio
from itertools import count as numbers

import pytest

from raftlock.client import AsyncClient, Unauthenticated, Unavailable
from raftlock.client.net import credential, reconnect
from raftlock.client.sharding import shard_set
from raftlock_wire.messages import TOKEN_EXPIRES_IN, Op
from raftlock_wire.shards import shard_of
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FarNode, _Network
from tests.unit.replica.simulated import run

pytestmark = pytest.mark.usefixtures("loop_time")


class Shard(FarNode):
    def __init__(self, number, endpoint="", set_id="set"):
        super().__init__(0.001, endpoint or f"shard-{number}:7401")
        self.number, self.set_id, self.cluster_id = number, set_id, f"{set_id}-{number}"
        self.routes, self.requests, self.bounds = [], [], {}

    def answer(self, request):
        self.requests.append(request)
        if request[0] == Op.LIST:
            return (int(Status.OK), True, 0, (), "")
        if request[0] == Op.ACQUIRE_CLAIMS:
            request = (int(Op.ACQUIRE), *request[1:10])
        answer = super().answer(request)
        if request[0] == Op.HELLO and answer[0] == Status.OK:
            return (*answer[:-1], self.bounds, (self.set_id, self.number, self.routes))
        return answer

    def sent(self, op):
        return [request for request in self.requests if request[0] == op]

    def stop(self):
        self.up = False
        self.hang_up()


@pytest.fixture
def network(monkeypatch):
    network = _Network([])
    for module in (reconnect, shard_set):
        monkeypatch.setattr(module, "Dialer", lambda: network)
    return network


def set_of(network, count, *, set_id="set", hidden=False):
    shards = [Shard(number, set_id=set_id) for number in range(count)]
    for shard in shards:
        shard.routes = [(s.cluster_id, 0, () if hidden else (s.endpoint,)) for s in shards]
        network._nodes[shard.endpoint] = shard
    return shards


def name_on(number, count=2):
    return next(name for n in numbers() if shard_of(name := f"x{n}", count) == number)


def test_equal_tokens_of_two_shards_are_not_confused(network):
    shards = set_of(network, 2)

    async def main():
        async with AsyncClient(shards[0].endpoint) as client:
            first, second = [await client.acquire(name_on(n), ttl=10) for n in (0, 1)]
            assert first.token == second.token
            await client.release_token(second.resource, second.token)
            await asyncio.sleep(30)
            assert (first.held, second.held) == (True, False)
            assert [len(shard.sent(Op.RELEASE)) for shard in shards] == [0, 1]

    run(main)


def test_a_waiter_names_only_its_grants_on_the_same_shard(network):
    shards = set_of(network, 2)
    inner = "{" + name_on(1) + "}:inner"

    async def main():
        async with (
            AsyncClient(shards[0].endpoint) as client,
            client.lock(name_on(0)),
            client.lock(name_on(1), wait=1) as outer,
            client.lock(inner, wait=1),
        ):
            return outer.token

    token = run(main)
    assert [r[10] for r in shards[1].sent(Op.ACQUIRE_CLAIMS)] == [((name_on(1), token),)]


def test_only_shards_in_use_stay_connected(network):
    shards = set_of(network, 8)

    async def main():
        async with AsyncClient(shards[0].endpoint) as client:
            await client.acquire(name_on(5, 8))
            await client.list(prefix="{" + name_on(3, 8) + "}:")
            await asyncio.sleep(60)
            return [sum(not line.is_closing() for line in shard._lines) for shard in shards]

    assert run(main) == [0, 0, 0, 1, 0, 1, 0, 0]
    assert [n for n, shard in enumerate(shards) if shard.called_at] == [0, 3, 5]


def test_behind_load_balancers_each_shard_is_found_quickly_among_the_endpoints(network):
    shards = set_of(network, 64, hidden=True)

    async def main():
        async with AsyncClient([s.endpoint for s in shards], request_timeout=1) as client:
            locks = [await client.acquire(name_on(n, 64), ttl=3) for n in range(0, 64, 9)]
            calls = sum(len(shard.called_at) for shard in shards)
            shards[9].hang_up()
            await asyncio.sleep(10)
            assert all(lock.held for lock in locks)
            assert sum(len(shard.called_at) for shard in shards) == calls + 1

    run(main)


def test_a_dead_shard_does_not_make_its_clients_flood_the_others(network):
    shards = set_of(network, 2)

    async def main():
        async with AsyncClient(shards[0].endpoint, request_timeout=100) as client:
            shards[1].stop()
            with pytest.raises(Unavailable, match=r"^shard 1: .*shard-1:7401"):
                await client.acquire(name_on(1))
            await asyncio.sleep(5)
            while_needed = len(shards[0].called_at)
            await asyncio.sleep(100)
            assert 10 < while_needed == len(shards[0].called_at) < 60

    run(main)


@pytest.mark.parametrize("is_configured", [False, True])
def test_another_set_at_one_shards_address_is_not_used(network, is_configured):
    ours = set_of(network, 2)
    endpoints = [shard.endpoint for shard in ours[: 1 + is_configured]]

    async def main():
        async with AsyncClient(endpoints) as client:
            lock = await client.acquire(name_on(0))
            ours[1].stop()
            strangers = set_of(network, 2, set_id="other")
            network._nodes[ours[0].endpoint] = ours[0]
            with pytest.raises(Unavailable, match=r"^shard 1"):
                await client.acquire(name_on(1))
            assert (lock.held, set(strangers[1].asked)) == (True, {Op.HELLO})

    run(main)


def test_only_a_configured_endpoint_leads_to_a_new_set_where_waiting_calls_are_routed_anew(network):
    old = set_of(network, 2)

    async def main():
        async with AsyncClient(old[0].endpoint, request_timeout=60, session_ttl=300) as client:
            lock = await client.acquire(name_on(1), ttl=3_600)
            for shard in old:
                shard.stop()
            new = set_of(network, 3, set_id="new")
            new[0].up = False
            await asyncio.sleep(0.1)
            name = name_on(2, 3)
            calls = asyncio.gather(client.acquire(name), client.check(name, 1), client.list())
            await asyncio.sleep(30)
            assert (lock.held, calls.done()) == (True, False)

            new[0].up = True
            await calls
            assert [len(s.sent(Op.ACQUIRE) + s.sent(Op.CHECK)) for s in new] == [0, 0, 2]
            assert [len(s.sent(Op.LIST)) for s in new] == [1, 1, 1]
            assert "another number of shards" in lock.why_lost
            await lock.release()

    run(main)


def test_a_replaced_shard_is_left_and_a_stale_map_does_not_bring_it_back(network):
    first, old = set_of(network, 2)
    new = network._nodes["new:7401"] = Shard(1, "new:7401")
    new.cluster_id, stale = "new", first.routes

    async def main():
        async with AsyncClient(first.endpoint) as client:
            kept, lost = [await client.acquire(name_on(n)) for n in (0, 1)]
            first.routes = new.routes = [stale[0], ("new", 1, (new.endpoint,))]
            for routes in (first.routes, stale):
                first.routes = routes
                await asyncio.sleep(2)
                assert (await client.shards()).shards[1].cluster_id == "new"
                await client.acquire(name_on(1))
            assert (kept.held, lost.held) == (True, False)

    run(main)
    assert (len(old.sent(Op.ACQUIRE)), len(new.sent(Op.ACQUIRE))) == (1, 2)


def test_a_minimum_hold_is_lost_once_its_shard_is_known_to_be_replaced(network):
    """Even if this client cannot reach the new shard, which others can."""
    first, _ = set_of(network, 2)
    new = network._nodes["new:7401"] = Shard(1, "new:7401")
    new.stop()

    async def main():
        async with AsyncClient(first.endpoint) as client:
            locks = [await client.acquire(name_on(n), min_hold=600) for n in (0, 1)]
            first.routes = [first.routes[0], ("new", 1, (new.endpoint,))]
            await asyncio.sleep(2)
            await client.shards()
            return [lock.held for lock in locks]

    assert run(main) == [True, False]


def test_a_client_that_came_before_the_set_formed_learns_it(network):
    shards = set_of(network, 2)
    formed = shards[0].routes
    shards[0].set_id, shards[0].routes = "", [(shards[0].cluster_id, 0, ()), ("", 0, ())]

    async def main():
        async with AsyncClient(shards[0].endpoint) as client:
            acquiring = asyncio.create_task(client.acquire(name_on(1)))
            await asyncio.sleep(2)
            assert (await client.shards()).set_id == ""
            shards[0].set_id, shards[0].routes = "set", formed
            await acquiring

    run(main)
    assert [len(shard.sent(Op.ACQUIRE)) for shard in shards] == [0, 1]


def test_each_shards_connection_gets_new_tokens(network, monkeypatch):
    async def call(work, _name):
        return work()

    monkeypatch.setattr(credential, "in_thread", call)
    monkeypatch.setattr(credential, "_now_s", lambda: asyncio.get_running_loop().time())
    shards, tokens = set_of(network, 2), map(str, numbers())
    for shard in shards:
        shard.bounds = {TOKEN_EXPIRES_IN: 80_000}

    async def main():
        async with AsyncClient(shards[0].endpoint, access_key=lambda: next(tokens)) as client:
            locks = [await client.acquire(name_on(n), ttl=3) for n in (0, 1)]
            await asyncio.sleep(100)
            assert all(lock.held for lock in locks)

    run(main)
    for shard in shards:
        keys = [hello[5] for hello in shard.sent(Op.HELLO)]
        assert (keys[0], len(set(keys))) == ("0", 3)


def test_a_shard_that_rejects_the_key_fails_only_its_own_calls(network):
    shards = set_of(network, 2)
    shards[1].refuses_hello = (int(Status.UNAUTHENTICATED), False, "unknown key")

    async def main():
        async with AsyncClient(shards[0].endpoint, access_key="key") as client:
            with pytest.raises(Unauthenticated):
                await client.acquire(name_on(1))
            assert await client.acquire(name_on(0))

    run(main)
