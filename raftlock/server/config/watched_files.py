"""Detects changes to files by polling their metadata."""

import time
from collections.abc import Callable, Iterable
from pathlib import Path

LOOK_EVERY_S = 10.0


class WatchedFiles:
    """Checks a set of files for changes, at most once per `LOOK_EVERY_S`."""

    def __init__(
        self, paths: Iterable[str], *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """Create this before reading the files, so that a change during the read is detected."""
        self.paths = tuple(paths)
        self._clock = clock
        self._checked_s = clock()
        self._in_use = self._seen = self._stamps()

    def changed(self) -> bool:
        """Return whether the files differ from those in use. Return False if the last check was too recent."""
        now_s = self._clock()
        if now_s - self._checked_s < LOOK_EVERY_S:
            return False
        self._checked_s = now_s
        self._seen = self._stamps()
        return self.is_stale

    @property
    def is_stale(self) -> bool:
        """Return whether the last check found other files than those in use."""
        return self._seen != self._in_use

    def mark_in_use(self) -> None:
        """Record that the files of the last check are in use. Until then every check reports a change."""
        self._in_use = self._seen

    def _stamps(self) -> list[tuple[int, int, int]]:
        found = []
        for path in self.paths:
            try:
                at = Path(path).stat()
                # The size catches two writes within one tick of the file system's clock.
                found.append((at.st_ino, at.st_mtime_ns, at.st_size))
            except OSError:
                found.append((0, 0, 0))
        return found
