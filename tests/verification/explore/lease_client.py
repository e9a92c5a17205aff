"""A client in the lease worlds: the production client core, driven by a scripted application."""

from typing import Any, NamedTuple

from raftlock.client.core.acquire import Acquire, AcquireResult
from raftlock.client.core.core import ClientSession
from raftlock.client.core.handles import Claims, Handle, HandleState
from raftlock.client.core.leases import Leases
from raftlock.client.core.retry import Calls
from raftlock.client.core.slots import Slots
from raftlock.client.errors import RaftlockError
from raftlock.client.net.connection import check_hello
from raftlock_wire.codec import pack, unpack
from raftlock_wire.messages import Op
from raftlock_wire.reading import read_answer
from tests.verification.explore.parts import Input
from tests.verification.explore.picture import Way, draw, without

LIMIT_US = 3_600_000_000
WAYS: dict[type, Way] = {
    Calls: without("now_us", "_due"),
    Leases: without("_of_token", "_living", "_deadlines", "_renewals"),
    Slots: without("_free"),
}
"""State left out of fingerprints: the time, which every call passes in, and derived indexes."""


class Act(NamedTuple):
    """One step of an application's script. Steps run in order, at any time."""

    verb: str
    """acquire, give_up, release, look (a GET), end_softly (force-release the current holder at
    expiry), or break (the connection breaks).
    """
    resource: str = "r"
    ttl_ms: int = 0
    wait_ms: int = 0
    claims: Claims = ()
    """What an acquire asks for, if not `resource` exclusively."""


class Belief(NamedTuple):
    """One claim of a handle that its client considers held."""

    resource: str
    weight: int
    limit: int
    token: int
    deadline_us: int


class ClientFacts(NamedTuple):
    """The parts of a client's state that properties and choices depend on."""

    beliefs: tuple[Belief, ...]
    next_us: int
    """When its next timer is due, or a time that never comes."""
    session: int
    wants: int
    """The number of pending acquires."""
    busy: bool
    """Whether any request is pending."""


class _NoJitter:
    """Removes jitter: the world already explores every delay, by choosing when the client acts."""

    def random(self) -> float:
        return 0.5


class LeaseClient:
    """A client as a function from inputs to frames."""

    def __init__(self, built_of: Input) -> None:
        """Start disconnected. `built_of` is (client number, session TTL in milliseconds)."""
        self._number, session_ttl_ms = built_of
        self._nonces = 0
        self._core = ClientSession(
            rng=_NoJitter(), nonces=self._nonce, session_ttl_ms=session_ttl_ms
        )
        self._wanted: list[Acquire] = []
        self._lost: list[Handle] = []

    def _nonce(self) -> bytes:
        self._nonces += 1
        return b"%08d%08d" % (self._number, self._nonces)

    def take(self, given: Input) -> tuple[Any, ...]:
        """Handle an input, whose first element is its kind and last is the time.

        Return the frames to send.
        """
        core, now_us = self._core, given[-1]
        match given:
            case ("connected", payload, _):
                _, answer = unpack(payload)
                core.connected(check_hello(read_answer(Op.HELLO, answer)), now_us)
            case ("disconnected", _):
                core.disconnected(now_us)
            case ("frame", payload, _):
                leader_id, *messages = unpack(payload, array_count_max=1 << 20)
                core.received(leader_id, messages, now_us)
            case ("tick", _):
                core.tick(now_us)
            case ("do", act, token, _):
                self._do(act, token, now_us)
            case _:
                raise ValueError(f"{given[0]!r} is not an input of a client")
        while self._lost:
            # The application stops as soon as its lock is lost, and releases it (L11).
            core.release(self._lost.pop(), now_us)
        outbox = core.calls.outbox
        frames = (pack(list(outbox)),) if outbox else ()
        outbox.clear()
        return frames

    def _do(self, act: Act, token: int, now_us: int) -> None:
        core = self._core
        if act.verb == "acquire":
            wanted = Acquire(
                resource=act.resource, claims=act.claims, owner=f"c{self._number}",
                ttl_ms=act.ttl_ms, wait_ms=act.wait_ms, metadata=None, limit_us=now_us + LIMIT_US,
                on_done=self._done,
            )  # fmt: skip
            self._wanted.append(wanted)
            core.acquire(wanted, now_us)
        elif act.verb == "give_up":
            for wanted in list(self._wanted):
                wanted.give_up(now_us)
        elif act.verb == "release":
            for handle in core.handles:
                core.release(handle, now_us)
        elif act.verb == "end_softly":
            self._request(Op.FORCE_RELEASE, act.resource, token, "because", False, now_us=now_us)
        elif act.verb == "look":
            self._request(Op.GET, act.resource, False, now_us=now_us)

    def _request(self, op: Op, *fields: Any, now_us: int) -> None:
        self._core.request(
            lambda i: (int(op), i, *fields), now_us, now_us + LIMIT_US, lambda _: None
        )

    def _done(self, result: AcquireResult | RaftlockError) -> None:
        # The callback does not say which acquire finished, so the list is filtered by state.
        if isinstance(result, AcquireResult) and result.handle is not None:
            result.handle.on_lost = self._lost.append
        self._wanted = [w for w in self._wanted if w._state.name != "DONE"]

    # Inspection

    def facts(self) -> ClientFacts:
        """Return what properties and choices depend on."""
        core = self._core
        next_us = core.next_deadline_us()
        session = core._sessions.current
        return ClientFacts(
            beliefs=tuple(
                Belief(*claim, h.token, core.deadline_us(h))
                for h in core.handles
                if h.state is HandleState.HELD
                for claim in h.claims
            ),
            next_us=1 << 62 if next_us is None else next_us,
            session=0 if session is None else session.session_id,
            wants=len(self._wanted),
            busy=core.busy,
        )

    def picture(self) -> object:
        """Return all state that affects future behaviour."""
        return (draw(self._core, WAYS), len(self._wanted))
