"""Lending the controlling terminal to a job that runs in a process group of its own."""

import contextlib
import os
from collections.abc import Iterator


class Terminal:
    """The controlling terminal, if there is one. The caller must block or ignore SIGTTOU."""

    def __init__(self, owner: int, job: int, *, lent: bool = False) -> None:
        """Take the process groups of `raftlock lock` and of its job, and whether the job may have the terminal already."""
        self._owner, self._job = owner, job
        self._lent = lent

    def lend(self, group: int) -> bool:
        """Put a group of the job in the foreground. Return False while `raftlock lock` is in the background."""
        with contextlib.suppress(OSError), _opened() as terminal:
            if os.tcgetpgrp(terminal) in (self._owner, self._job, group):
                os.tcsetpgrp(terminal, group)
                self._lent = True
                return True
        return False

    def reclaim(self) -> bool:
        """Take the terminal back from the job, which has ended. Return whether the job had it."""
        with contextlib.suppress(OSError), _opened() as terminal:
            group = os.tcgetpgrp(terminal)
            # A shell with job control passes the terminal on to groups of its own, and cannot return it when killed.
            if group == self._job or (self._lent and not _exists(group)):
                os.tcsetpgrp(terminal, self._owner)
                return True
        return False


@contextlib.contextmanager
def _opened() -> Iterator[int]:
    terminal = os.open("/dev/tty", os.O_RDWR)
    try:
        yield terminal
    finally:
        os.close(terminal)


def _exists(group: int) -> bool:
    try:
        os.killpg(group, 0)
    except ProcessLookupError:
        return False
    return True
