"""Counts the work of a node's turns, on a table in which everything that can be long is long."""

import itertools
import sys
import tracemalloc
from typing import NamedTuple

from msgspec.msgpack import encode

from raftlock_wire import requests as r
from raftlock_wire.keys import Put
from raftlock_wire.messages import ListBy
from raftlock_wire.status import Status
from tests.unit.replica.kit import Nodes

HOUR_MS = 3_600_000
SHARED, EXCLUSIVE = (1, 0), (1, 1)


class Work(NamedTuple):
    """Of the longest turn."""

    lines: int
    """Lines of Python that ran."""
    size: int
    """Bytes that were needed for a moment, which shows the copies that a single line makes."""


def work_of(call) -> Work:
    """Return the work of one call."""
    monitoring, lines = sys.monitoring, itertools.count()
    tool = next(number for number in (3, 4) if monitoring.get_tool(number) is None)
    monitoring.use_tool_id(tool, "work")
    # A loop within one line shows only as jumps.
    events = monitoring.events.LINE, monitoring.events.JUMP
    for event in events:
        monitoring.register_callback(tool, event, lambda *_: next(lines))
    tracemalloc.start()
    monitoring.set_events(tool, events[0] | events[1])
    try:
        call()
    finally:
        monitoring.set_events(tool, 0)
        monitoring.free_tool_id(tool)
        kept, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
    return Work(next(lines), peak - kept)


class Node:
    """A cluster of one node, and one connection to it that may send any request."""

    def __init__(self) -> None:
        self.nodes = Nodes(1)
        self.replica = self.nodes.replicas[self.nodes.lead()]
        self.table = self.replica.table
        self.conn = self.nodes.connect(1, gateway=True)
        self.numbers = itertools.count(1)
        self._slots: dict[int, itertools.count] = {}

    def new(self, kind, *fields):
        """Return a request with a new id."""
        return kind(next(self.numbers), *fields)

    def ask(self, requests, step=None) -> list:
        """Send one frame, and return its answers."""
        self.nodes.send_bytes(self.conn, encode(requests))
        ids, answers = {request.id for request in requests}, []
        for _ in range(2_000):
            (step or self.nodes.step)()
            answers += [message for message in self.nodes.took(self.conn) if message[0] in ids]
            if len(answers) == len(requests):
                return answers
        raise AssertionError(f"{len(answers)} of {len(requests)} were answered")

    def do(self, requests) -> list:
        """Send requests that must succeed, and return their answers."""
        frames = itertools.batched(requests, 1_000, strict=False)
        answers = [answer for frame in frames for answer in self.ask(frame)]
        assert {answer[1] for answer in answers} <= {Status.OK, Status.QUEUED}, answers[-1]
        return answers

    def measure(self, requests, *, own=False, waits=True) -> tuple[Work, list]:
        """Return the work of the longest turn that requests cause, and their answers.

        With `own`, they are the leader's own commands. Without `waits`, no answer is expected.
        """
        turns, answers = [], []

        def step():
            turns.append(work_of(self.nodes.step))

        if own:
            self.replica.leadership.batcher.commands(requests, None)
        elif waits:
            answers = self.ask(requests, step)
        else:
            self.nodes.send_bytes(self.conn, encode(requests))
        for _ in range(4):
            step()
        return Work(*map(max, zip(*turns, strict=True))), answers

    def sessions(self, count: int) -> list[int]:
        nonces = [next(self.numbers).to_bytes(16) for _ in range(count)]
        opened = self.do([self.new(r.OpenSession, nonce, 300_000) for nonce in nonces])
        return [answer[3] for answer in opened]

    def claim(self, session, names, terms=EXCLUSIVE, *, ttl_ms=0, wait_ms=0, holding=(), slot=None):
        """Return an acquire of names, by default in the session's next slot."""
        if slot is None:
            slot = next(self._slots.setdefault(session, itertools.count()))
        claims = tuple(r.Claim(name, *terms) for name in names)
        key = session, slot, next(self.numbers)
        return self.new(r.AcquireClaims, *key, claims, "ann", ttl_ms, wait_ms, None, holding)


class Crowded(Node):
    """Each kind of thing that a request could go through is there `count` times."""

    def __init__(self, count: int, queues: list[str]) -> None:
        super().__init__()
        self.count, many = count, range(count)
        self.session, self.owner, self.ended, self.spare, self.unswept = self.sessions(5)
        self.others = self.sessions(count)
        self.do([self.claim(self.owner, [f"plain/{i}"]) for i in many])
        self.do([self.claim(other, ["full"], (1, count)) for other in self.others])
        self.do([self.claim(self.ended, ["orphans/first"], SHARED) for _ in many])
        self.do(
            [self.claim(other, ["orphans/first", "orphans/last"], SHARED) for other in self.others]
        )
        self.do([self.claim(self.ended, ["orphans/last"], SHARED, slot=0) for _ in many])
        self.do([self.claim(self.unswept, [f"unswept/{i}"]) for i in many])
        self.writers = {name: self._readers_behind_writer(name) for name in queues}
        """By name: the acquire that holds it, or else is first in its queue."""
        forced = self.do([self.claim(self.spare, [f"forced/{i}"]) for i in many])
        self.do(
            [self.new(r.ForceRelease, f"forced/{i}", forced[i][4], "stuck", True) for i in many]
        )
        self.do([self.new(r.GrantLease, i + 1, HOUR_MS) for i in many])
        self.ask_keys([Put(b"k/%d" % i, b"v", i + 1) for i in many])
        ending = self.sessions(count)
        self.do([self.claim(session, ["ending"], SHARED) for session in ending])
        self.do([self.new(r.CloseSession, one) for one in (self.ended, self.unswept, *ending)])
        # Each of these costs as much as there is once, and from then on only what has changed.
        crowded = "full", "orphans/first", "orphans/last", "ending"
        self.do([self.new(r.Describe, name, "1", 1, False) for name in crowded])
        assert [self.table.has_orphans(name) for name in ("full", "ending")] == [False, True]
        for by, what in (ListBy.SESSION, self.owner), (ListBy.PREFIX, ""), (ListBy.OWNER, "ann"):
            self.do([self.new(r.List, by, what, "", 1, False)])
        self.do([self.new(r.List, ListBy.HOLDERS_BY_PRINCIPAL, "", "", 1, False)])
        self.nodes.until(lambda: not self.table.index.wants_turn)
        self.nodes.run(100)

    def ask_keys(self, operations) -> None:
        for some in itertools.batched(operations, 20, strict=False):
            self.do([self.new(r.WriteKeys, operation) for operation in some])

    def _readers_behind_writer(self, name: str):
        """Queue readers behind a writer, which waits if the name says so."""
        if name.endswith("waits"):
            self.do([self.claim(self.session, [name], SHARED)])
        writer = self.claim(self.session, [name], ttl_ms=HOUR_MS, wait_ms=HOUR_MS)
        self.do([writer])
        self.do([self.claim(other, [name], SHARED, wait_ms=HOUR_MS) for other in self.others])
        return writer

    def grant(self, name: str):
        return self.table.lookup(name)

    def lease(self, name: str) -> tuple[str, int]:
        return name, self.grant(name).token

    def key(self, name: str) -> tuple[int, int, int]:
        writer = self.writers[name]
        return writer.session, writer.slot, writer.n
