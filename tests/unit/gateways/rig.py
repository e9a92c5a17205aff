"""A gateway's router, shard clients and cores without sockets, in front of a scripted node or of real replicas."""

import asyncio
import functools
import inspect
import itertools
import random
from types import SimpleNamespace

import pytest

from raftlock.gateways.backend import Backend
from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.router import Router
from raftlock.gateways.core.acquire import Terms
from raftlock.gateways.core.errors import NotServed, Refused
from raftlock.gateways.core.link import LinkSession
from raftlock.gateways.order import Order, State
from raftlock.server.identity.authenticator import AccessAuthenticator
from raftlock_wire.answers import Welcome
from raftlock_wire.codec import pack, unpack
from raftlock_wire.link import wrap
from raftlock_wire.messages import Event, Op
from raftlock_wire.own import pack_own
from raftlock_wire.requests import from_fields
from raftlock_wire.status import Status
from tests.unit.replica.kit import CLUSTER_ID, Nodes
from tests.unit.replica.simulated import run

SESSION, TOKEN = 7, 1_000
CALLER = Caller("", "10.0.0.9:1")
MARGIN_S = 0.105
"""Of a TTL of 10 s."""

OK = (Status.OK, True)
GRANTED = (*OK, 0, TOKEN, 5)
QUEUED = (Status.QUEUED, False, 0, 1)
OFFER = (Status.OFFERED, True, 1, TOKEN, 5)
CANCELLED = (Status.CANCELLED, True, 0, 1, 0)
EXPIRED = (Status.SESSION_EXPIRED, True)
NO_QUORUM = (Status.NO_QUORUM, False, "no leader is known")
UNKNOWN = (Status.UNKNOWN, False)
FORBIDDEN = (Status.FORBIDDEN, False, "not you")

OFFERED = (0, int(Event.OFFERED), SESSION, 1, 0, 1, "r", TOKEN, 5)
TIMED_OUT = (0, int(Event.TIMEOUT), SESSION, 1, 0, 1)
ROUTES_LOST = (0, int(Event.ROUTES_LOST))

_nonces = (number.to_bytes(16) for number in itertools.count())
_gateways = []


def terms(*claims, wait_s=0, ttl_s=10):
    """A claim may be a name, for an exclusive lock."""
    claims = tuple((one, 1, 1) if isinstance(one, str) else one for one in claims or "r")
    return Terms(claims, "me", round(ttl_s * 1_000), wait_s * 1_000, None)


def renewed(rev=5, ttl_s=10):
    return (*OK, [(Status.OK, None, rev, round(ttl_s * 1_000), round(ttl_s * 1_000))])


def info(*, session, token=TOKEN, state=0):
    since_us = 1_700_000_000_000_000
    return ("r", state, token, 5, "me", session, 0, 1, 10_000, since_us, "", "", None, 0, 900)


def described(*infos, cursor=""):
    return (*OK, 0, len(infos), len(infos), 0, 0, infos, cursor, ())


def now_s():
    return asyncio.get_running_loop().time()


def now_us():
    return round(now_s() * 1e6)


def counts_from_s(lease):
    """Return when a lease of 10 s began, for comparison with `now_s`."""
    return pytest.approx(lease.deadline_us / 1e6 - 10 + MARGIN_S, abs=1e-5)


async def until(condition):
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.005)


async def failure(awaitable):
    with pytest.raises((Refused, NotServed)) as caught:
        await awaitable
    return caught.value


def simulated(test):
    """Run a test in simulated time. Afterwards its gateways must come to rest with nothing left, and no callback has failed."""
    assert inspect.iscoroutinefunction(test)

    @functools.wraps(test)
    def wrapper(**arguments):
        async def main():
            errors = []
            asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
            _gateways.clear()
            async with asyncio.timeout(3_600):
                await test(**arguments)
            for gateway in _gateways:
                await gateway.at_rest()
            assert errors == []

        run(main)

    return wrapper


class ScriptedNode:
    """Answers each kind of request from a list: one element for each attempt, and the last one for ever.

    An element has the answer's fields after the request's ID. None stands for no answer.
    """

    def __init__(self, *, delay_s=0, **scripts):
        self.scripts = {
            "open_session": [(*OK, SESSION + more, 10_000, 0) for more in range(9)],
            "attach": [(*OK, SESSION, 10_000, 0)],
            "close_session": [OK],
            "keep_alive": [(*OK, 0)],
            "renew": [renewed()],
            "cancel": [CANCELLED],
            "release": [OK],
            "get": [(*OK, 0, None)],
            "watch_ack": [OK],
        } | {name: list(script) for name, script in scripts.items()}
        self._delay_s = delay_s
        self.asked = []
        """(sender, request)"""

    @property
    def names(self):
        """The requests that were sent on behalf of callers."""
        return [Op(request[0]).name.lower() for sender, request in self.asked if sender]

    def fields(self, op):
        return [request[2:] for _, request in self.asked if request[0] == op]

    def connect(self, receive):
        self._receive = receive

    def disconnect(self):
        self._receive = lambda _messages: None

    def send(self, senders, frame):
        for sender, request in zip(senders, unpack(frame, array_count_max=1 << 20), strict=True):
            from_fields(request).check()
            self.asked.append((sender, request))
            script = self.scripts[Op(request[0]).name.lower()]
            if answer := script.pop(0) if len(script) > 1 else script[0]:
                self.push((request[1], *answer))

    def push(self, message):
        loop, messages = asyncio.get_running_loop(), [unpack(pack(message), array_count_max=9_999)]
        if self._delay_s:
            loop.call_later(self._delay_s, self._receive, messages)
        else:
            loop.call_soon(self._receive, messages)


class Cluster(Nodes):
    """Real replicas that follow the event loop's time."""

    STEP_MS = 10

    def __init__(self, count=1, **options):
        super().__init__(count, **options)
        self.lead()
        self.run(60)
        self.receivers = {}
        self._advance()

    def _advance(self):
        asyncio.get_running_loop().call_later(self.STEP_MS / 1_000, self._advance)
        self.run(self.STEP_MS)
        for conn, receive in list(self.receivers.items()):
            if messages := self.took(conn):
                receive(messages)

    def holder(self, name="r"):
        return next(iter(self.table().holders(name)), None)

    def node(self, number=0):
        """Return a way to link to a node, by default to the leader."""
        conns = []

        def connect(receive):
            conns.append(self.connect(number or self.leader(), greet=False, gateway=True))
            assert self.ask(conns[-1], (int(Op.LINK), 1, 1, 1, None, None, "", True))[1:3] == OK
            self.receivers[conns[-1]] = receive

        def disconnect():
            del self.receivers[conns[-1]]
            self.disconnect(conns[-1])

        def send(senders, frame):
            self.send_bytes(conns[-1], wrap(senders, frame))

        return SimpleNamespace(connect=connect, disconnect=disconnect, send=send)


class Link:
    """Stands in for the client's `Link`: it carries a core's frames, and runs its timers."""

    why_unreached = "no node could be reached"

    def __init__(self, node):
        self.core = LinkSession(rng=random.Random(1), nonces=_nonces.__next__)
        self._node = node
        self._alarm = self._unread = self.wire = None
        self.connect()

    def connect(self, cluster_id=CLUSTER_ID):
        self.wire = self._node
        self._node.connect(self._received)
        welcome = Welcome(id=1, version=1, cluster_id=cluster_id, node_id=1, nodes=(), limits={})
        self.core.connected(welcome, now_us())
        self.flush_soon()

    def disconnect(self):
        if self.wire is not None:
            self.wire = self._node.disconnect()
            self.core.disconnected(now_us())
            self.flush()

    async def pause(self, seconds):
        """Stand still, as a stopped process does."""
        self.flush()
        self._unread = []
        await asyncio.sleep(seconds)
        unread, self._unread = self._unread, None
        self._received(unread)

    def _received(self, messages):
        if self._unread is not None:
            self._unread += messages
        else:
            self.core.received(1, messages, now_us())
            self.flush()

    def flush_soon(self):
        asyncio.get_running_loop().call_soon(self.flush)

    def flush(self):
        if self._unread is not None:
            return
        if outbox := self.core.calls.outbox:
            senders, requests = zip(*outbox, strict=True)
            outbox.clear()
            self._node.send(senders, pack_own(requests))
        if self._alarm is not None:
            self._alarm.cancel()
        if (due_us := self.core.next_deadline_us()) is not None:
            self._alarm = asyncio.get_running_loop().call_at(due_us / 1e6, self._tick)

    def _tick(self):
        if self._unread is None:
            self.core.tick(now_us())
            self.flush()


class Links:
    """Stands in for the client's `Router`."""

    home, set = 0, None

    def __init__(self, nodes):
        links = [Link(node) for node in nodes]
        self.channels = {n: SimpleNamespace(core=one.core, link=one) for n, one in enumerate(links)}
        self.channel, self.count = self.channels.__getitem__, len(links)

    def when_placed(self, done):
        done(None)

    async def release_all(self, timeout_s, _in_use):
        for channel in self.channels.values():
            channel.core.close(now_us())
            channel.link.flush()
        await asyncio.sleep(timeout_s)

    async def stop(self):
        for channel in self.channels.values():
            channel.link.disconnect()


class Gateway:
    """A worker with a link to each node's shard. `client`, `link` and `core` are those of the first."""

    def __init__(self, *nodes, own=0, connections_max=16_384):
        self.links, self.warnings = Links(nodes), []
        self.router = Router(
            self.links, own=own, count=len(nodes), connections_max=connections_max, warn=self._warn
        )
        self.router.now_us = now_us
        self.client, self.link = self.router.clients[0], self.links.channels[0].link
        self.core = self.link.core
        _gateways.append(self)

    def _warn(self, event, **fields):
        self.warnings.append({"event": event, **fields})

    def backend(self, report=None, **settings):
        """Return what the HTTP port needs. `report` stands in for the supervisor's reports."""
        settings = {"node_id": 1, "supervisor_fd": -1, "connections_max": 64, **settings}
        supervisor = SimpleNamespace(state=State(cluster_id=CLUSTER_ID), report=report)
        return Backend(
            Order(**settings), supervisor, self.router, AccessAuthenticator(), self._warn
        )

    def acquire(self, *claims, caller=CALLER, key=None, **more):
        """Start an acquire, and return its task."""
        return asyncio.create_task(self.client.acquire(terms(*claims, **more), caller, key))

    async def at_rest(self):
        await until(lambda: not any(client.in_progress for client in self.router.clients))
        for channel in self.links.channels.values():
            core = channel.core
            assert [*core.acquires, *core.patience, *core.keyed_waiters, *core.watches] == []
        assert self.router.withdrawals == 0
