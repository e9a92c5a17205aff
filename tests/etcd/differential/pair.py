"""Sends each request to both servers."""

import contextlib
import random
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from tests.etcd.api import Client, Json, Message, Stream, revision_of
from tests.etcd.clusters import eventually
from tests.etcd.differential.equivalence import Difference, Equivalence
from tests.etcd.differential.spelling import respelled


class Streams(NamedTuple):
    reference: Stream
    subject: Stream

    def close(self) -> None:
        self.reference.close()
        self.subject.close()


class Pair:
    """One node of etcd, and the nodes of the subject. Requests and answers are in etcd's numbers."""

    def __init__(self, reference: Client, subjects: Sequence[Client], seed: int) -> None:
        self.reference = reference
        self.subjects = subjects
        self.is_json = isinstance(reference, Json)
        self.equivalence = Equivalence()
        self.sent: Counter[str] = Counter()
        """Requests whose answers were compared, by method."""
        self.errors: set[str] = set()
        self._random = random.Random(seed)
        self._node = subjects[0]
        self._streams: list[Streams] = []

    @property
    def present(self) -> int:
        return self.equivalence.present

    def call(self, path: str, request: Message, *, same_node: bool = False) -> Message:
        """Compare the answers to a request, and return etcd's. Any node of the subject may get it."""
        if not same_node:
            self._node = self._random.choice(self.subjects)
        theirs, ours = self._both(path, request)
        if "serializable" in str(request):
            self.catch_up()
        expected = self.reference.call(path, theirs)
        self.check(expected, self._node.call(path, ours), (path, theirs))
        return expected

    def open(self, path: str, request: Message) -> Streams:
        theirs, ours = self._both(path, request)
        subject = self._random.choice(self.subjects)
        self._streams.append(Streams(self.reference.open(path, theirs), subject.open(path, ours)))
        return self._streams[-1]

    def send(self, streams: Streams, path: str, request: Message) -> None:
        for stream, one in zip(streams, self._both(path, request), strict=True):
            stream.send(one)

    def next(self, streams: Streams, about: object) -> Message:
        """Compare the next message of both streams, and return etcd's."""
        expected = streams.reference.next()
        with explained(about, expected):
            actual = streams.subject.next()
        self.check(expected, actual, about)
        return expected

    def check(self, expected: Any, actual: Any, about: object) -> None:
        with explained(about, expected, actual):
            self.equivalence.check(expected, actual)
        if "message" in expected:
            self.errors.add(expected["message"])

    def catch_up(self) -> None:
        """Wait until every node has applied all writes. As in etcd, what it serves alone may lag."""
        present = self.equivalence.revisions[self.present]
        local = {"key": b"any", "serializable": True}
        for node in self.subjects:
            eventually(
                lambda node=node: revision_of(node.call("kv/range", local)) >= present,
                "a node to catch up",
            )

    def wait_for_count(self, keys: Message, count: int) -> None:
        """Wait until calls in the background have left so many keys in a range."""
        for node in (self.reference, self.subjects[0]):
            eventually(
                lambda node=node: int(node.call("kv/range", keys).get("count", 0)) == count,
                f"{count} keys in {keys}",
            )
        self.call("kv/range", keys)

    def close(self) -> None:
        for streams in self._streams:
            streams.close()

    def _both(self, path: str, request: Message) -> tuple[Message, Message]:
        self.sent[path] += 1
        both = request, self.equivalence.translate(request)
        if not self.is_json:
            return both
        seed = self._random.random()
        theirs, ours = (respelled(one, random.Random(seed)) for one in both)
        return theirs, ours


@contextlib.contextmanager
def explained(about: object, expected: object, actual: object = "nothing") -> Iterator[None]:
    """Add the request and both answers to a difference. Silence is one, too."""
    try:
        yield
    except (Difference, TimeoutError) as error:
        lines = f"request: {about}", f"etcd:    {expected}", f"subject: {actual}"
        raise Difference("\n".join([str(error), *(line[:3000] for line in lines)])) from None
