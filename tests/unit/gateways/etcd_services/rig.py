"""The gateway's services on three real replicas, in simulated time."""

import asyncio
import functools
import inspect

import pytest

from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, Peer, RpcError
from raftlock.gateways.etcd.services import EtcdServices
from raftlock.gateways.order import GatewayMember, Order
from raftlock.transport.frames import frame
from raftlock_wire.codec import pack
from tests.unit.replica.kit import CLUSTER_ID, MS, Nodes
from tests.unit.replica.simulated import run

CALL = Call(Peer("10.0.0.9", "10.0.0.9:1"))
NEEDS_LEADER = Call(CALL.peer, requires_leader=True)
SIMULATED_S_MAX = 120
QUIET_STEP_MS = 20


class Link:
    """The transport of one connection between a gateway and its node."""

    def __init__(self, nodes, node, protocol):
        self._nodes, self._node, self._protocol = nodes, node, protocol
        self._conn = nodes.connect(node, greet=False, gateway=True)
        self.frames = []
        self.is_open = True

    def write(self, data):
        self.frames.append(data[4:])
        self._nodes.send_bytes(self._conn, data[4:])

    def set_write_buffer_limits(self, high):
        pass

    def get_write_buffer_size(self):
        return 0

    def abort(self):
        if self.is_open:
            self.is_open = False
            self._nodes.disconnect(self._conn)
            self._protocol.connection_lost(None)

    def deliver(self):
        """Pass on what the node has sent, and return whether there was anything."""
        messages = self._nodes.took(self._conn)
        data = frame(pack([self._nodes.replicas[self._node].leader_id, *messages]))
        while messages and data and self.is_open:
            buffer = self._protocol.get_buffer(-1)
            part, data = data[: len(buffer)], data[len(buffer) :]
            buffer[: len(part)] = part
            self._protocol.buffer_updated(len(part))
        if self._conn in self._nodes.closed:
            self.abort()
        return bool(messages)


class Gateway(EtcdServices):
    """One node's gateway, with short forms of frequent calls."""

    def __init__(self, nodes, node, *, access=""):
        order = Order(
            connections_max=9,
            node_id=node,
            cluster_id=CLUSTER_ID,
            host="",
            port=0,
            node_fd=-1,
            access=access,
        )
        member = GatewayMember(node, f"http://n{node}:1", f"http://n{node}:3", learner=False)
        super().__init__(order, lambda: (member,), self._dial)
        self._nodes, self.node = nodes, node
        self.links = []

    async def _dial(self, identity, make_protocol):
        protocol = make_protocol()
        self.links.append(Link(self._nodes, self.node, protocol))
        protocol.connection_made(self.links[-1])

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
            self.nodes.step(step_ms * MS)
            heard = [link.deliver() for gateway in self.gateways for link in gateway.links]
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
                await test(rig, **arguments)
                running.cancel()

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
