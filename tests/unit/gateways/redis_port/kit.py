"""A Redis port in simulated time, on connections without sockets."""

import asyncio
from types import SimpleNamespace

from raftlock.gateways.redis.replies import ReplyError
from raftlock.gateways.redis.scripts import ScriptCache, ScriptQueue
from raftlock.gateways.redis.session import Session
from tests.unit.gateways.rig import Cluster, Gateway

RELEASE = (
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0"
)
EXTEND = """if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
return redis.call('pexpire', KEYS[1], redis.call('pttl', KEYS[1]) + ARGV[2])"""


def words(*command):
    return [one if isinstance(one, bytes) else str(one).encode() for one in command]


class Port:
    def __init__(self, *nodes):
        if not nodes:
            self.cluster = Cluster()
        self.gateway = Gateway(*nodes or [self.cluster.node()])
        self.backend = self.gateway.backend()
        self.cache, self.queue = ScriptCache(), ScriptQueue(asyncio.get_running_loop().time)

    def connect(self):
        return Client(self)


class Client:
    def __init__(self, port):
        self.is_closed = False
        transport = SimpleNamespace(is_closing=lambda: self.is_closed)
        guard = SimpleNamespace(address="10.0.0.9:1", certificate_name="", transport=transport)
        self.session = Session(port.backend, guard, port.cache, port.queue, 1)

    async def __call__(self, *command):
        """Return a command's reply, or an error's text."""
        reply = await self.session.answer(words(*command))
        return str(reply) if isinstance(reply, ReplyError) else reply
