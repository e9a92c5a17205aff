"""A driver is a small program that works one client library by JSON lines. This module runs one.

A driver first prints `{"protocol": "native"}` or `{"protocol": "http"}`. It then reads a command from each line of its
input, and exits when that ends. It runs all commands concurrently, and answers each with one line:

    > {"id": 1, "op": "connect", "endpoints": ["127.0.0.1:7401"], "owner": "ann", "timeout_ms": 5000}
    < {"id": 1}
    > {"id": 2, "op": "acquire", "client": 1, "claims": [{"name": "a"}], "ttl_ms": 10000, "wait_ms": 0}
    < {"id": 2, "token": 1795611757318539}
    > {"id": 3, "op": "acquire", "client": 1, "claims": [{"name": "a"}], "ttl_ms": 10000, "wait_ms": 0}
    < {"id": 3, "error": "refused", "message": "held by 'ann'"}
    < {"id": 2, "event": "lost"}

A client, a lock or a call is named by the `id` of the command that made it.

    op        fields                           answer
    connect   endpoints, owner, timeout_ms     Endpoints are HOST:PORT, without TLS. The timeout is how long the client
                                               retries a request, in addition to its wait.
    close     client
    acquire   client, claims, ttl_ms, wait_ms  token. A claim has a name, and may have shared, or limit and weight.
    try       client, claims, ttl_ms           token, null if someone else holds the lock
    campaign  client, name, value, ttl_ms      token, once elected. The result is a lock.
    cancel    call                             Abandons an acquire, campaign, watch or observe, the language's usual way.
                                               An acquire or campaign still gives its own answer.
    held      lock                             held: what the library tells its caller at this moment
    release   lock
    proclaim  lock, value
    check     client, name, token              held: what the cluster says
    leader    client, name                     value and token, both null if nobody leads
    watch     client, prefix                   No answer unless it fails. Each change is an event: its kind ("reset",
                                               "holder", "synced", "granted", "ended"), with its name and token if any.
    observe   client, name                     No answer unless it fails. Events "leader", with value and token as above.

When the library signals that a lock is lost (by a callback, a cancelled context, an interrupt), the driver prints the
event "lost" with the lock's id, and keeps the lock until `release`. After a `release` or `close`, that event is ignored.

A command that fails is answered with a `message` and one of these as `error`:

    refused      The lock is taken, or the wait timed out.
    cancelled    The call was abandoned by `cancel`.
    lost         The lock is no longer held.
    unknown      The request may have taken effect.
    unavailable  No node took the request.
    other        Anything else.

Only a native driver gets a `ttl_ms` of 0, which binds the lock to a session that lasts at least 10 s.
Fields that are not listed here are ignored, and a field that is null may be left out.
"""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import threading
import time
from collections import defaultdict
from queue import Empty, SimpleQueue

PATIENCE_S = 40
"""Ends a hang. It is shorter than the minute after which a gateway cleans up behind a client."""


class Driver:
    """A driver's process."""

    def __init__(self, command: list[str]) -> None:
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            encoding="utf-8",
            process_group=0,
        )
        self._ids = itertools.count(1)
        self._lines: dict[tuple[int, bool], SimpleQueue] = defaultdict(SimpleQueue)
        self._mutex = threading.Lock()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        try:
            self.protocol = self.answer(0)["protocol"]
        except AssertionError:
            self.stop()
            raise

    def send(self, op: str, **fields) -> int:
        """Send a command, and return its id."""
        with self._mutex:
            call = next(self._ids)
            print(
                json.dumps({"id": call, "op": op, **fields}), file=self._process.stdin, flush=True
            )
        return call

    def answer(self, call: int) -> dict:
        """Wait for a command's answer. Its `at` is when it arrived, by `time.monotonic`."""
        return self._next(call, is_event=False)

    def event(self, call: int) -> dict:
        """Wait for the next event of a lock or a watch. It has an `at` too."""
        return self._next(call, is_event=True)

    def has_answer(self, call: int) -> bool:
        """Return whether `answer` would return at once."""
        return not self._queue(call, is_event=False).empty()

    def has_event(self, call: int) -> bool:
        """Return whether `event` would return at once."""
        return not self._queue(call, is_event=True).empty()

    @contextlib.contextmanager
    def paused(self):
        """Stop the process during the block."""
        os.killpg(self._process.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.killpg(self._process.pid, signal.SIGCONT)

    def stop(self) -> None:
        """End the process."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._reader.join()
        with contextlib.suppress(BrokenPipeError), self._process:
            pass

    def _queue(self, call: int, *, is_event: bool) -> SimpleQueue:
        with self._mutex:
            return self._lines[call, is_event]

    def _next(self, call: int, *, is_event: bool) -> dict:
        queue = self._queue(call, is_event=is_event)
        for _ in range(PATIENCE_S):
            with contextlib.suppress(Empty):
                return queue.get(timeout=1)
            assert self._reader.is_alive(), "the driver has exited, or printed what is not JSON"
        raise AssertionError(f"no {'event' if is_event else 'answer'} for command {call}")

    def _read(self) -> None:
        for line in self._process.stdout:
            message = {**json.loads(line), "at": time.monotonic()}
            self._queue(message.get("id", 0), is_event="event" in message).put(message)
