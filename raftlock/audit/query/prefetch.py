"""Work on the next items of a sequence while the one before is used, so that a store far away is not waited for each time.

Results come in the order of the items. It must not know what the work is.
"""

from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress

THREADS = "raftlock-ahead"
"""What the names of its threads begin with: at Ctrl-C a command does not wait for them (`raftlock.cli.main`)."""
LEAVE_S = 2.0
WAIT_SLICE_S = 0.1


def result_of[Result](future: Future[Result]) -> Result:
    """Wait for another thread's work and return its result, or raise what it did. Ctrl-C ends the wait."""
    # The system may give a signal to any thread. Python then only notes it for the main one, and does not wake that.
    while not future.done():
        wait([future], WAIT_SLICE_S)
    return future.result()


class Prefetch[Item, Result]:
    """So many items at one time, each in a thread. Nothing begins before the first is taken."""

    def __init__(
        self, work: Callable[[Item], Result], items: Iterable[Item], *, width: int
    ) -> None:
        self._work, self._items, self._width = work, iter(items), width
        self._threads = ThreadPoolExecutor(width, thread_name_prefix=THREADS)
        self._begun: deque[tuple[Item, Future[Result]]] = deque()

    def take(self, wanted: Item) -> Result:
        """Return the result of an item, or raise what its work did. Those before it are passed over."""
        while True:
            self._begin()
            item, result = self._begun.popleft()
            if item == wanted:
                self._begin()
                return result_of(result)
            result.cancel()

    def _begin(self) -> None:
        with suppress(StopIteration):
            while len(self._begun) < self._width:
                item = next(self._items)
                self._begun.append((item, self._threads.submit(self._work, item)))

    def close(self) -> None:
        """Begin nothing more, and wait for what is under way; not for long, as a store may say nothing for minutes."""
        self._threads.shutdown(wait=False, cancel_futures=True)
        wait([result for _, result in self._begun], LEAVE_S)
