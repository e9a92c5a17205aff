"""Files of a node that are read again when they change, without a restart. It must not know what they hold."""

import time
from collections.abc import Callable, Iterable
from pathlib import Path

LOOK_EVERY_S = 10.0
"""New files are taken after so long."""


class WatchedFiles:
    """Looks at files now and then, when it is asked."""

    def __init__(
        self, paths: Iterable[str], *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """Create it before the files are read: what comes while they are is new."""
        self.paths = tuple(paths)
        self._clock = clock
        self._looked_s = clock()
        self._taken = self._seen = self._stamps()

    def changed(self) -> bool:
        """Return whether there are others than were taken; False where the last look was a moment ago."""
        now_s = self._clock()
        if now_s - self._looked_s < LOOK_EVERY_S:
            return False
        self._looked_s = now_s
        self._seen = self._stamps()
        return self.is_stale

    @property
    def is_stale(self) -> bool:
        """Return whether the last check found other files than those in use."""
        return self._seen != self._taken

    def take(self) -> None:
        """Learn that what was there at the last look is in use. Until then it is new at each look."""
        self._taken = self._seen

    def _stamps(self) -> list[tuple[int, int, int]]:
        found = []
        for path in self.paths:
            try:
                at = Path(path).stat()
                # The size, too: what is written within one tick of the file system's clock has the same time.
                found.append((at.st_ino, at.st_mtime_ns, at.st_size))
            except OSError:
                found.append((0, 0, 0))
        return found
