"""A gateway's connection for the cluster of `kit`."""

import itertools

from msgspec import convert
from msgspec.msgpack import encode

from raftlock_wire.keys import Delete, KeysWatched, Put
from raftlock_wire.requests import AckKeyEvents, WatchKeys, WriteKeys
from raftlock_wire.status import Status
from tests.unit.replica.kit import Message, Nodes

_numbers = itertools.count(1_000)


class Gateway:
    """It sends typed requests. An answer is an array, and an event a `KeysWatched`."""

    def __init__(self, nodes: Nodes, node: int = 0, *, conn: int = 0) -> None:
        self.nodes = nodes
        self.conn = conn or nodes.connect(node or nodes.leader(), gateway=True)
        self._events: list[KeysWatched] = []

    def ask_each(self, kind, *calls) -> list[Message]:
        """Send one frame with a request for each tuple of fields. Return the answers in order."""
        requests = [kind(next(_numbers), *fields) for fields in calls]
        self.nodes.send_bytes(self.conn, encode(requests))
        answers = {}

        def is_answered() -> bool:
            answers.update(self._read())
            return len(answers) == len(requests)

        self.nodes.until(is_answered)
        return [answers[request.id] for request in requests]

    def ask(self, kind, *fields) -> Message:
        return self.ask_each(kind, fields)[0]

    def _read(self) -> dict[int, Message]:
        messages = self.nodes.took(self.conn)
        self._events += [convert(message, KeysWatched) for message in messages if not message[0]]
        return {message[0]: message for message in messages if message[0]}

    def write(self, operation) -> int:
        """Return the revision after a write."""
        answer = self.ask(WriteKeys, operation)
        assert answer[1] == Status.OK, answer
        return answer[3]

    def put(self, key: bytes, value: bytes = b"") -> int:
        return self.write(Put(key, value))

    def delete(self, key: bytes, range_end: bytes = b"") -> int:
        return self.write(Delete(key, range_end))

    def watch(self, key, range_end=b"", *, start=0, prev_kv=False) -> int:
        """Open a watch, and return its id."""
        watch = next(_numbers)
        answer = self.ask(WatchKeys, watch, key, range_end, start, prev_kv)
        assert answer[1] == Status.OK, answer
        return watch

    def events(self, ms: int = 10) -> list[KeysWatched]:
        """Let time pass, and return the events since the last call."""
        self.nodes.run(ms)
        self._read()
        events, self._events = self._events, []
        return events

    def event(self, ms: int = 10) -> KeysWatched:
        (event,) = self.events(ms)
        return event

    def follow(self, key, range_end, *, start) -> list[KeysWatched]:
        """Watch again after each event, until none comes."""
        found = []
        while True:
            self.watch(key, range_end, start=start)
            if not (events := self.events()):
                return found
            found += events
            start = events[0].next_start
            if events[0].wants_ack:
                self.ask(AckKeyEvents)


def changes(*events: KeysWatched) -> list[tuple[bytes, int]]:
    """Return the key and the revision of each change."""
    return [(one.kv.key, one.kv.mod_revision) for event in events for one in event.events]
