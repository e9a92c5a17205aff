"""Clients for the cluster of `kit`: one that takes locks of any kind, and one that watches them."""

import itertools
from typing import Any

from raftlock_wire.answers import WatchedEvent
from raftlock_wire.messages import Event, Op
from raftlock_wire.reading import read_event
from raftlock_wire.status import Status
from raftlock_wire.watching import Change, Cursor, WatchReader
from tests.unit.replica.kit import CLUSTER_ID, Message, Nodes

HOUR_MS = 3_600_000
_numbers = itertools.count(1_000)


def shared(name: str) -> tuple[str, int, int]:
    return (name, 1, 0)


class Locker:
    """A connection with a session."""

    def __init__(self, nodes: Nodes, conn: int = 0, owner: str = "ann") -> None:
        self.nodes, self.owner = nodes, owner
        self.conn = conn or nodes.connect(nodes.leader())
        self.session = nodes.open(self.conn, ttl_ms=300_000)
        self._slots = itertools.cycle(range(4_096))

    def ask(self, op: Op, *fields: Any) -> Message:
        return self.nodes.ask(self.conn, (int(op), next(_numbers), *fields))

    def request(
        self, *claims: Any, ttl_ms=HOUR_MS, wait_ms=0, metadata=None, holding=()
    ) -> Message:
        """Return an ACQUIRE_CLAIMS. A name by itself is an exclusive claim."""
        stated = tuple((claim, 1, 1) if isinstance(claim, str) else claim for claim in claims)
        key = (self.session, next(self._slots), next(_numbers))
        terms = (self.owner, ttl_ms, wait_ms, metadata, holding)
        return (int(Op.ACQUIRE_CLAIMS), next(_numbers), *key, stated, *terms)

    def acquire(self, *claims: Any, **terms: Any) -> Message:
        return self.nodes.ask(self.conn, self.request(*claims, **terms))

    def hold(self, *claims: Any, **terms: Any) -> int:
        """Return the token of a new grant."""
        answer = self.acquire(*claims, **terms)
        assert answer[1] == Status.OK, answer
        return answer[4]

    def hold_each(self, claims: list[Any]) -> list[int]:
        """Acquire each claim by itself, all in one frame. Return the tokens."""
        self.nodes.took(self.conn)
        self.nodes.send(self.conn, *map(self.request, claims))
        self.nodes.until(lambda: len(self.nodes.received(self.conn)) == len(claims))
        return [answer[4] for answer in self.nodes.took(self.conn)]

    def release(self, name: str, token: int) -> None:
        assert self.ask(Op.RELEASE, name, token)[1] == Status.OK

    def cycle(self, name: str, times: int = 1) -> None:
        for _ in range(times):
            self.release(name, self.hold(name))


class Observer:
    """One watch, by the client algorithm. It reads and acknowledges only when told to."""

    def __init__(
        self, nodes: Nodes, name: str, *, prefix: bool = False, cursor: Cursor | None = None
    ) -> None:
        self.nodes, self.name, self.prefix = nodes, name, prefix
        self.reader = WatchReader(cursor)
        self.conn = self.number = 0
        self.seen: list[Change] = []
        self.events: list[WatchedEvent] = []
        self.ended = ""

    def open(self, node: int = 0, *, conn: int = 0) -> Message:
        """Watch on a new connection, or on this one. Return the answer."""
        if self.conn:
            self.nodes.disconnect(self.conn)
        self.conn = conn or self.nodes.connect(node or self.nodes.leader())
        self.number, self.ended = next(_numbers), ""
        fields = (self.number, self.prefix, self.name, self.reader.resume())
        return self.nodes.ask(self.conn, (int(Op.WATCH), next(_numbers), *fields))

    def read(self, *, acknowledge: bool = True) -> bool:
        """Take what has arrived. Return whether there were changes."""
        has_changes = False
        for message in self.nodes.took(self.conn):
            if message[:3] == (0, Event.WATCHED, self.number):
                event = read_event(message)
                self.events.append(event)
                self.seen += self.reader.read(event, CLUSTER_ID)
                has_changes |= bool(event.changes)
            elif message[:3] == (0, Event.WATCH_ENDED, self.number):
                self.ended = message[3]
        if has_changes and acknowledge:
            self.acknowledge()
        return has_changes

    def acknowledge(self, *, more: bool = True) -> None:
        self.nodes.send(self.conn, (int(Op.WATCH_ACK), next(_numbers), self.number, more))

    def drain(self) -> list[Change]:
        """Read until nothing more comes. Return what the caller was given since the last call."""
        self.nodes.run(60)
        while self.read():
            self.nodes.run(5)
        seen, self.seen = self.seen, []
        return seen


def watching(nodes: Nodes, name: str, node: int = 0, *, prefix: bool = False) -> Observer:
    """Return an open watch that has had its holders."""
    observer = Observer(nodes, name, prefix=prefix)
    assert observer.open(node)[1] == Status.OK
    assert observer.drain()[-1].kind == "synced"
    return observer


def told(changes: list[Change]) -> list[str]:
    """Return each change in a few words."""
    return [" ".join(filter(None, (one.kind, one.resource, one.cause))) for one in changes]
