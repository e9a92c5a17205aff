"""A progress line on stderr, shown only on a terminal and only after one second."""

import os
import sys
import threading
import time
from types import TracebackType

from raftlock.cli.output import printable

SHOW_AFTER_S = 1.0
DRAW_EVERY_S = 0.2


class Progress:
    """A context manager that shows the elapsed time, and erases the line on exit.

    It draws from a thread, so it works around both blocking and asyncio code.
    """

    def __init__(self, what: str, *, of_s: float | None = None) -> None:
        """`what` describes the activity, and `of_s` is its expected duration, if known."""
        self._what = what
        self._of_s = of_s
        self.detail = ""
        """Shown after the time. May be set at any moment."""
        self._done = threading.Event()
        self._thread: threading.Thread | None = None

    def __enter__(self) -> Progress:
        if sys.stderr.isatty() and os.environ.get("TERM") != "dumb":
            self._thread = threading.Thread(target=self._draw, daemon=True)
            self._thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._done.set()
        if self._thread is not None:
            self._thread.join()

    def line(self, took_s: float) -> str:
        """Return the line to show. The expected duration is omitted once it is exceeded."""
        open_end = self._of_s is None or took_s > self._of_s
        took = f"{took_s:.0f} s" if open_end else f"{took_s:.0f} of {self._of_s:g} s"
        return printable(f"{self._what} ({took}{'; ' if self.detail else ''}{self.detail})")

    def _draw(self) -> None:
        began = time.monotonic()
        if self._done.wait(SHOW_AFTER_S):
            return
        while not self._done.wait(DRAW_EVERY_S):
            sys.stderr.write(f"\r\x1b[K{self.line(time.monotonic() - began)}")
            sys.stderr.flush()
        sys.stderr.write("\r\x1b[K")
        sys.stderr.flush()
