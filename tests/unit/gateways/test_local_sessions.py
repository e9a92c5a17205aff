"""The connection and the session that are kept for a caller's next request."""

import asyncio
import secrets

import pytest
from raftlock.gateways.cluster.model import Claim, Grant
from raftlock.gateways.local.connection import LocalConnection

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core.errors import Cancelled, NotServed
from raftlock.testing.fixture.node import MemoryNode
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.gateways.local_requests import (
    GRANTED,
    NOT_ATTACHED,
    OFFERED,
    QUEUED,
    TIMED_OUT,
    order,
)
from tests.unit.replica.simulated import SESSION, TOKEN, ScriptedCore, gateway, run

SESSIONS = [(Status.OK, True, SESSION + more, 60_000, 0) for more in range(3)]
EXPIRED = (Status.SESSION_EXPIRED, True)


def staying(port=1):
    return Caller(address=f"10.0.0.9:{port}", credentials=None, stays=True)


async def acquire(client, caller, name="r", *, key=None, wait_s=0, delivered=True):
    acquired = await client.acquire(order(Claim(name), wait_s=wait_s), key=key, caller=caller)
    acquired.settle(delivered=delivered)
    return Grant(name, acquired.lease.token)


def keys(core, op=Op.ACQUIRE):
    return [request[2:5] for request in core.asked if request[0] == op]


def test_after_its_first_acquire_each_request_of_a_caller_is_one_command():
    async def main():
        core, caller = ScriptedCore(acquire=[GRANTED]), staying()
        client = gateway(core)

        await client.release(await acquire(client, caller), caller)
        await client.renew(await acquire(client, caller), caller)

        assert core.names == ["open_session", "acquire", "release", "acquire", "renew"]
        assert keys(core) == [(SESSION, 0, 1), (SESSION, 0, 2)]
        assert (client.idle_connections, core.gone) == (1, [])
        client.caller_left(caller)
        assert (client.idle_connections, core.gone) == (0, core.ports)

    run(main)


def test_nothing_is_kept_for_a_caller_that_left_during_its_request():
    async def main():
        core, caller = ScriptedCore(acquire=[GRANTED]), staying()
        client = gateway(core)

        acquired = await client.acquire(order(), key=None, caller=caller)
        client.caller_left(caller)
        acquired.settle(delivered=True)

        assert (client.idle_connections, core.gone) == (0, core.ports)

    run(main)


def test_a_session_that_may_soon_expire_is_not_used_again():
    async def main():
        core, caller = ScriptedCore(acquire=[GRANTED], open_session=[*SESSIONS]), staying()
        client = gateway(core)

        for idle_s in (0, 29, 29, 31):
            await asyncio.sleep(idle_s)
            await acquire(client, caller)

        assert keys(core) == [(7, 0, 1), (7, 0, 2), (7, 0, 3), (8, 0, 1)]

    run(main)


@pytest.mark.parametrize("answer", [EXPIRED, NOT_ATTACHED])
def test_an_expired_session_is_replaced_once(answer):
    async def main():
        core, caller = ScriptedCore(acquire=[GRANTED, answer], open_session=[*SESSIONS]), staying()
        client = gateway(core)
        await acquire(client, caller)

        with pytest.raises(Cancelled):
            await acquire(client, caller)
        core.scripts["acquire"] = [GRANTED]
        await acquire(client, caller)

        assert keys(core) == [(7, 0, 1), (7, 0, 2), (8, 0, 1), (9, 0, 1)]

    run(main)


def test_a_waiter_whose_session_expires_does_not_join_the_queue_again():
    async def main():
        core = ScriptedCore(acquire=[GRANTED, QUEUED, EXPIRED, GRANTED], keep_alive=[EXPIRED])
        client, caller = gateway(core), staying()
        await acquire(client, caller)

        with pytest.raises(Cancelled):
            await acquire(client, caller, wait_s=60)

    run(main)


@pytest.mark.parametrize("late", [OFFERED, TIMED_OUT])
def test_a_late_event_of_the_previous_acquire_does_not_end_a_wait(late):
    """Its token would renew the lock that the caller already holds, and report it as a second grant."""

    async def main():
        core, caller = ScriptedCore(acquire=[GRANTED, QUEUED]), staying()
        client = gateway(core)
        await acquire(client, caller)
        waiting = asyncio.create_task(acquire(client, caller, wait_s=30))

        for event in (late, (0, int(Event.OFFERED), SESSION, 2, 0, 2, "r", TOKEN + 1, 6)):
            await asyncio.sleep(1)
            core.push(core.ports[0], event)

        assert (await waiting).token == TOKEN + 1

    run(main)


def test_the_slot_of_an_acquire_that_is_being_withdrawn_is_not_used_again():
    """A CANCEL that arrived after the next acquire would have no effect, and nobody would release the lock (R3)."""

    async def main():
        core = ScriptedCore(acquire=[GRANTED], open_session=[*SESSIONS], cancel=[None])
        client, caller = gateway(core), staying()

        await acquire(client, caller, delivered=False)
        await acquire(client, caller)
        await client.stop()

        assert (keys(core), keys(core, Op.CANCEL)) == ([(7, 0, 1), (8, 0, 1)], [(7, 0, 1)])

    run(main)


@pytest.mark.parametrize("closed", [True, False], ids=["closed by the node", "unanswered"])
def test_a_doubtful_connection_is_replaced(closed):
    async def main():
        core, caller = ScriptedCore(acquire=[GRANTED], release=[None]), staying()
        client = gateway(core)
        grant = await acquire(client, caller)
        if closed:
            core.ports[0].close()
        else:
            with pytest.raises(NotServed):
                await client.release(grant, caller)

        await client.renew(grant, caller)

        assert (len(core.ports), core.gone, client.idle_connections) == (2, core.ports[:1], 1)

    run(main)


class Service:
    """A real replica, its gateway, and a second connection to it."""

    def __init__(self):
        self.node = MemoryNode("127.0.0.1:1")
        self.nonces = []
        self.timing = {"clock": asyncio.get_running_loop().time, "jitter": lambda: 0.5}
        self.client = ShardClient(
            lambda caller: LocalConnection(self.node, caller, **self.timing),
            name="test",
            key_namespace=b"test",
            admit=lambda _caller, _priority: None,
            cluster_id=lambda: self.node.cluster_id,
            nonces=self._nonce,
            clock=self.timing["clock"],
        )

    def _nonce(self):
        self.nonces.append(secrets.token_bytes(16))
        return self.nonces[-1]

    def connect(self):
        connection = LocalConnection(self.node, staying(99), **self.timing)
        connection.open("other")
        return connection

    def holder(self, name):
        return next(iter(self.node.replica.table.holders(name)), None)


async def started():
    service = Service()
    await service.node.ready()
    return service


async def test_locks_outlive_their_session_and_the_next_acquire_opens_another():
    service, caller = await started(), staying()
    held = [await acquire(service.client, caller, name) for name in "ab"]
    other = service.connect()
    opened = await other.call(Op.OPEN_SESSION, service.nonces[0], 60_000, until_s=None)
    (await other.call(Op.CLOSE_SESSION, opened.array[3], until_s=None)).expect(Status.OK)

    held.append(await acquire(service.client, caller, "c"))

    assert [(await service.client.check(grant, caller)).held for grant in held] == [True] * 3
    assert service.holder("a").session == service.holder("b").session != service.holder("c").session


async def test_hanging_up_withdraws_only_the_last_acquire():
    service, caller = await started(), staying()
    await acquire(service.client, caller, "told")

    await acquire(service.client, caller, "not told", delivered=False)
    service.client.caller_left(caller)
    await service.client.withdraw(within_s=20)

    assert (service.holder("told").owner, service.holder("not told")) == ("me", None)


async def test_an_idempotency_key_keeps_its_outcome_among_other_acquires():
    service, caller = await started(), staying()
    await acquire(service.client, caller, "before")
    first = await acquire(service.client, caller, key="k")
    await acquire(service.client, caller, "after")

    assert await acquire(service.client, staying(2), key="k") == first
    assert service.holder("before").session == service.holder("after").session


async def test_one_slot_is_enough_and_each_caller_has_its_own_session_and_address():
    service = await started()
    changed = await service.connect().call(Op.CHANGE_SETTING, "slots_max", "1", "t", until_s=None)
    changed.expect(Status.OK)
    callers = [staying(port) for port in range(3)]

    for name in "ab":
        await asyncio.gather(*(acquire(service.client, one, name + one.address) for one in callers))

    grants = [service.holder(name + one.address) for name in "ab" for one in callers]
    assert [grant.address for grant in grants] == [one.address for one in callers] * 2
    assert len({grant.session for grant in grants}) == 3
    assert len({(grant.session, grant.address) for grant in grants}) == 3
