"""The gateway's services on three real replicas, in simulated time."""

import asyncio
import functools
import inspect
import random
from types import SimpleNamespace

import pytest

from raftlock.client.net.connection import frames
from raftlock.gateways.backend import Backend
from raftlock.gateways.cluster.connector import LinkConnection
from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core.link import LinkSession
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, Peer, RpcError
from raftlock.gateways.etcd.services import EtcdServices
from raftlock.gateways.order import GatewayMember, Order, State
from raftlock.server.identity.authenticator import AccessAuthenticator
from raftlock_wire.codec import pack
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from raftlock_wire.reading import read_answer, read_frame
from raftlock_wire.requests import OpenLink
from tests.unit.replica.kit import CLUSTER_ID, MS, Nodes
from tests.unit.replica.simulated import run

CALL = Call(Peer("10.0.0.9", "10.0.0.9:1"))
NEEDS_LEADER = Call(CALL.peer, requires_leader=True)
SIMULATED_S_MAX = 120
QUIET_STEP_MS = 20


class Link:
    """The host of a shard's client. It connects the core to one node, and again when that connection is lost."""

    def __init__(self, nodes, node):
        self._nodes, self.node = nodes, node
        self.core = LinkSession(rng=random.Random(node), nonces=bytes)
        self.frames = []
        self._conn = None

    def now_us(self):
        return int(asyncio.get_running_loop().time() * 1e6)

    def link(self, _number):
        self.core.calls.now_us = self.now_us()
        return self.core

    def abort(self):
        self._nodes.disconnect(self._conn)
        self._conn = None
        self.core.disconnected(self.now_us())

    def send(self):
        outbox = self.core.calls.outbox
        if self._conn is None:
            self._conn = self._nodes.connect(self.node, greet=False, gateway=True)
            self._nodes.send_bytes(self._conn, pack_own([OpenLink(1, 1, 1, None, None, "", True)]))
        elif outbox:
            for frame in frames(outbox, functools.partial(LinkConnection.encode, None)):
                self.frames.append(frame[4:])
                self._nodes.send_bytes(self._conn, frame[4:])
            outbox.clear()

    def deliver(self):
        """Pass on what the node has sent, and return whether there was anything."""
        messages = self._nodes.took(self._conn) if self._conn else []
        if messages and not self.core.calls.connected:
            self.core.connected(read_answer(Op.LINK, messages[0]), self.now_us())
        elif messages:
            payload = pack([self._nodes.replicas[self.core.node_id].leader_id, *messages])
            self.core.received(*read_frame(payload), self.now_us())
        self.core.tick(self.now_us())
        if self._conn in self._nodes.closed or self.core.calls.silent:
            self.abort()
        return bool(messages)


class Gateway(EtcdServices):
    """A gateway that is linked to one node, with short forms of frequent calls."""

    def __init__(self, nodes, node, *, access=None, is_separate=False):
        self.node, self.link = node, Link(nodes, node)
        self.authenticator = AccessAuthenticator()
        if access is not None:
            self.authenticator.allow(access)
        order = Order(
            node_id=0 if is_separate else node,
            supervisor_fd=-1,
            connections_max=9,
            access="access.toml" if access else "",
        )
        member = GatewayMember(node, f"http://n{node}:1", f"http://n{node}:3", learner=False)
        supervisor = SimpleNamespace(state=State(CLUSTER_ID, members=(member,)))
        shard, placed = ShardClient(self.link, 0), asyncio.Event()
        placed.set()
        own = None if is_separate else 0
        router = SimpleNamespace(
            clients=[shard], home=shard, own=own, placed=placed, is_unformed=False
        )
        super().__init__(Backend(order, supervisor, router, self.authenticator, pytest.fail))

    async def put(self, key, value=b"", call=CALL, **fields):
        """Return the revision."""
        request = pb.PutRequest(key=key, value=value, **fields)
        return (await self.kv.put(call, request)).header.revision

    async def get(self, key, range_end=b"", call=CALL, **fields):
        request = pb.RangeRequest(key=key, range_end=range_end, **fields)
        return list((await self.kv.range(call, request)).kvs)

    async def delete(self, key):
        await self.kv.delete_range(CALL, pb.DeleteRangeRequest(key=key))

    async def grant(self, ttl_s=600):
        return (await self.leases.grant(CALL, pb.LeaseGrantRequest(TTL=ttl_s))).ID

    async def revoke(self, lease):
        await self.leases.revoke(CALL, pb.LeaseRevokeRequest(ID=lease))

    def lock(self, lease, call=CALL):
        return asyncio.create_task(self.locks.lock(call, pb.LockRequest(name=b"x", lease=lease)))

    async def contenders(self):
        """Return the leases in the queue of `lock`, oldest first."""
        kvs = await self.get(b"x/", b"x0", sort_target=pb.RangeRequest.CREATE)
        return [kv.lease for kv in kvs]


class Rig:
    """`leader`, `follower` and `other` are the gateways of the nodes that had these roles at first."""

    def __init__(self):
        self.nodes = Nodes()
        leader = self.nodes.lead()
        self.nodes.run(50)
        self.gateways = []
        followers = sorted(set(self.nodes.replicas) - {leader})
        self.leader, self.follower, self.other = map(self.gateway, (leader, *followers))

    def gateway(self, node, **options):
        self.gateways.append(Gateway(self.nodes, node, **options))
        return self.gateways[-1]

    async def keep_running(self):
        quiet_steps = 0
        while True:
            step_ms = QUIET_STEP_MS if quiet_steps > 20 else 1
            await asyncio.sleep(step_ms / 1_000)
            for gateway in self.gateways:
                gateway.link.send()
            self.nodes.step(step_ms * MS)
            heard = [gateway.link.deliver() for gateway in self.gateways]
            quiet_steps = 0 if any(heard) else quiet_steps + 1

    def kill_leader(self):
        self.nodes.frozen.add(self.leader.node)
        for gateway in (self.follower, self.other):
            self.nodes.link_lost(gateway.node, self.leader.node)

    async def kill_leader_before_it_answers(self):
        """Let the leader replicate the next request of `follower`, and die."""
        logged = len(self.nodes.logged(self.other.node))
        await until(lambda: len(self.nodes.logged(self.other.node)) > logged)
        self.kill_leader()

    async def cut_off(self, gateway):
        self.nodes.isolate(gateway.node)
        await asyncio.sleep(1)

    def heal(self):
        self.nodes.cut.clear()


def simulated(test):
    """Run an async test in simulated time. Its first argument is a Rig."""

    @functools.wraps(test)
    def wrapper(**arguments):
        async def main():
            rig = Rig()
            async with asyncio.timeout(SIMULATED_S_MAX), asyncio.TaskGroup() as tasks:
                running = tasks.create_task(rig.keep_running())
                await until(lambda: all(one.link.core.calls.connected for one in rig.gateways))
                await test(rig, **arguments)
                running.cancel()
            # Waiters start a withdrawal when they are cancelled, which the runner must find.
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()
            await asyncio.sleep(0.001)

        run(main)

    _, *others = inspect.signature(test).parameters.values()
    wrapper.__signature__ = inspect.Signature(others)
    del wrapper.__wrapped__
    return wrapper


async def until(condition):
    while not condition():
        await asyncio.sleep(0.0005)


async def fails(awaitable, failure):
    with pytest.raises(RpcError) as raised:
        await awaitable
    assert (raised.value.code, raised.value.text) == getattr(failure, "value", failure), (
        raised.value
    )


async def cancel(task):
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


class Client:
    """The client's end of a streaming call. It reads while `reading` is set."""

    def __init__(self, handler, *requests, call=CALL):
        self._requests = asyncio.Queue()
        self.responses = asyncio.Queue()
        self.reading = asyncio.Event()
        self.reading.set()
        self.ask(*requests)
        self.call = asyncio.create_task(handler(call, self))

    def ask(self, *requests):
        """Send requests. None half-closes the stream."""
        for request in requests:
            self._requests.put_nowait(request)

    @property
    def unread_requests(self):
        return self._requests.qsize()

    async def __aiter__(self):
        while (request := await self._requests.get()) is not None:
            yield request

    async def send(self, *responses):
        for response in responses:
            self.responses.put_nowait(response)
        await self.reading.wait()

    async def next(self):
        return await self.responses.get()

    async def rest(self, wait_s=0.3):
        await asyncio.sleep(wait_s)
        return [self.responses.get_nowait() for _ in range(self.responses.qsize())]
