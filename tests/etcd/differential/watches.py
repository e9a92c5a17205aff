"""Watches on both servers. Events are compared in order, however they are grouped in messages."""

import base64
import contextlib
from collections import defaultdict
from dataclasses import dataclass

from raftlock_wire.keys import in_range
from tests.etcd.api import Message, Stream, revision_of
from tests.etcd.clusters import PATIENCE_S
from tests.etcd.differential.equivalence import Difference
from tests.etcd.differential.generator import EVERYTHING
from tests.etcd.differential.pair import Pair, Streams, explained

PROGRESS_ID = -1
PROGRESS_WAIT_S = 0.05


def _revision(event: Message) -> int:
    return int(event["kv"]["mod_revision"])


class Inbox:
    """The messages of one stream, sorted by kind and by watch."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self.events: dict[int, list[Message]] = defaultdict(list)
        self._progress: list[Message] = []
        self._replies: list[Message] = []

    def read(self, timeout_s: float = PATIENCE_S) -> None:
        message = self._stream.next(timeout_s)
        watch_id = int(message.get("watch_id", 0))
        if "events" in message:
            self._add(self.events[watch_id], message)
        elif watch_id == PROGRESS_ID and "created" not in message:
            self._progress.append(message)
        else:
            self._replies.append(message)

    def _add(self, events: list[Message], message: Message) -> None:
        if message.keys() - {"watch_id"} != {"header", "events"}:
            raise Difference(f"unexpected fields in {message}")
        if revision_of(message) < _revision(message["events"][-1]):
            raise Difference(f"the header is behind the events in {message}")
        if events and _revision(events[-1]) >= _revision(message["events"][0]):
            raise Difference(f"a revision is split or repeated in {message}")
        events += message["events"]

    def reply(self) -> Message:
        while not self._replies:
            self.read()
        return self._replies.pop(0)

    def progress(self, revision: int) -> Message:
        """Ask for progress until it has reached a revision: etcd ignores it while a watch lags."""
        for _ in range(int(PATIENCE_S / PROGRESS_WAIT_S)):
            self._stream.send({"progress_request": {}})
            with contextlib.suppress(TimeoutError):
                while not self._progress or revision_of(self._progress[-1]) < revision:
                    self.read(PROGRESS_WAIT_S)
                return self._progress[-1]
        raise TimeoutError("no progress")


@dataclass(eq=False)
class Watch:
    request: Message
    streams: Streams
    inboxes: tuple[Inbox, Inbox]
    id: int
    start: int
    compared: int = 0

    def wants(self, event: Message) -> bool:
        key, range_end = self.request["key"] or b"\0", self.request.get("range_end", b"")
        return (
            _revision(event) >= self.start
            and in_range(base64.b64decode(event["kv"]["key"]), key, range_end)
            and f"NO{event.get('type', 'PUT')}" not in self.request.get("filters", ())
        )


class Watches:
    """Over gRPC they share a stream. Over JSON each has its own, since it takes only one request."""

    def __init__(self, pair: Pair, start: int) -> None:
        self._pair = pair
        self.open: list[Watch] = []
        self._all: Watch | None = None
        """Its events on etcd tell how many to wait for on the others."""
        self._all = self._create({**EVERYTHING, "start_revision": start})

    def create(self, request: Message) -> None:
        if watch := self._create(request):
            self.open.append(watch)

    def _create(self, request: Message) -> Watch | None:
        self._pair.catch_up()
        if self._pair.is_json or self._all is None:
            streams = self._pair.open("watch", {"create_request": request})
            inboxes = Inbox(streams.reference), Inbox(streams.subject)
        else:
            streams, inboxes = self._all.streams, self._all.inboxes
            self._pair.send(streams, "watch", {"create_request": request})
        created = self._reply(inboxes, request)
        if "canceled" in created:
            return None
        start = request.get("start_revision") or self._pair.present + 1
        return Watch(request, streams, inboxes, int(created.get("watch_id", 0)), start)

    def _reply(self, inboxes: tuple[Inbox, Inbox], request: Message) -> Message:
        expected = inboxes[0].reply()
        with explained(request, expected):
            actual = inboxes[1].reply()
        start = self._pair.equivalence.translate(request).get("start_revision")
        if start and "canceled" not in expected:
            # Some clients resume from the header of `created`. etcd puts the present revision there,
            # while raftlock stays before the events that it has yet to send.
            present = self._pair.equivalence.revisions[self._pair.present]
            if revision_of(actual) == min(present, start - 1):
                actual["header"]["revision"] = str(present)
        self._pair.check(expected, actual, request)
        return expected

    def compare_events(self) -> None:
        """Wait for all events up to the present revision, and compare them."""
        reference = self._all.inboxes[0]
        history = reference.events[self._all.id]
        while not history or _revision(history[-1]) < self._pair.present:
            reference.read()
        for watch in (self._all, *self.open):
            count = sum(map(watch.wants, history))
            expected, actual = (inbox.events[watch.id] for inbox in watch.inboxes)
            while len(expected) < count:
                watch.inboxes[0].read()
            with explained(watch.request, expected[watch.compared :]):
                while len(actual) < count:
                    watch.inboxes[1].read()
            self._pair.check(expected[watch.compared :], actual[watch.compared :], watch.request)
            watch.compared = count

    def cancel(self, watch: Watch) -> None:
        self.compare_events()
        self.open.remove(watch)
        if self._pair.is_json:
            watch.streams.close()
            return
        self._pair.catch_up()
        # The cancellation of an unknown watch has no answer.
        for watch_id in (9_999, watch.id):
            self._pair.send(watch.streams, "watch", {"cancel_request": {"watch_id": watch_id}})
        self._reply(watch.inboxes, {"cancel": watch.request})
        self._pair.check(*(inbox.events.pop(watch.id) for inbox in watch.inboxes), watch.request)

    def settle(self) -> None:
        """Make sure that no watch still reads history, which a compaction would cancel."""
        # A new revision tells the answers to this progress request from earlier ones.
        self._pair.call("kv/put", {"key": b"b"})
        self.compare_events()
        for watch in list(self.open):
            # etcd reports no progress while a watch of the stream starts in the future.
            if self._pair.is_json or watch.start > self._pair.present:
                self.cancel(watch)
        if not self._pair.is_json:
            theirs, ours = self._all.inboxes
            expected = theirs.progress(self._pair.present)
            with explained("progress", expected):
                actual = ours.progress(self._pair.equivalence.revisions[self._pair.present])
            self._pair.check(expected, actual, "progress")
            self.compare_events()

    def compacted(self, request: Message) -> None:
        """Compare how a watch from before the last compaction is created and then cancelled."""
        self._pair.catch_up()
        streams = self._pair.open("watch", {"create_request": request})
        inboxes = Inbox(streams.reference), Inbox(streams.subject)
        self._reply(inboxes, request)
        assert "compact_revision" in self._reply(inboxes, request)
        streams.close()
