"""Ordered prefetching in threads, to hide the latency of an object store."""

from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress

THREADS = "raftlock-ahead"
"""Thread name prefix. `raftlock.cli.main` looks for it to exit at Ctrl-C without joining them."""
CLOSE_TIMEOUT_S = 2.0
WAIT_SLICE_S = 0.1


def result_of[Result](future: Future[Result]) -> Result:
    """Return `future.result()`, remaining interruptible by Ctrl-C."""
    # The kernel may deliver a signal to another thread, which does not wake the main one.
    while not future.done():
        wait([future], WAIT_SLICE_S)
    return future.result()


class Prefetch[Item, Result]:
    """Works on up to `width` items ahead of the consumer, starting at the first `take`."""

    def __init__(
        self, work: Callable[[Item], Result], items: Iterable[Item], *, width: int
    ) -> None:
        self._work, self._items, self._width = work, iter(items), width
        self._threads = ThreadPoolExecutor(width, thread_name_prefix=THREADS)
        self._running: deque[tuple[Item, Future[Result]]] = deque()

    def take(self, wanted: Item) -> Result:
        """Return an item's result or raise its exception. Earlier items are discarded."""
        while True:
            self._fill()
            item, result = self._running.popleft()
            if item == wanted:
                self._fill()
                return result_of(result)
            result.cancel()

    def _fill(self) -> None:
        with suppress(StopIteration):
            while len(self._running) < self._width:
                item = next(self._items)
                self._running.append((item, self._threads.submit(self._work, item)))

    def close(self) -> None:
        """Cancel queued work. Wait only briefly for running work, as a store may hang for minutes."""
        self._threads.shutdown(wait=False, cancel_futures=True)
        wait([result for _, result in self._running], CLOSE_TIMEOUT_S)
