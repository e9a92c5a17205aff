"""Starts the supervisor process before the lock is acquired.

Its interpreter then starts while `raftlock lock` imports the client and waits, and not while the
lock is held. So this module imports neither the client nor asyncio.
"""

import contextlib
import os
import signal
import socket
import subprocess
import sys

type Started = tuple[subprocess.Popen[bytes], socket.socket]
"""The supervisor process, and the socket to it."""

_BOOTSTRAP = "import sys; sys.path.append(sys.argv[1]); from raftlock.cli.supervise.supervisor import main; main(int(sys.argv[2]))"


class Standby:
    """A supervisor that waits for a job. It exits by itself if this process dies."""

    def __init__(self) -> None:
        """Start the process, except on Windows. If that fails, `take` tries again and reports it."""
        self._started: Started | None = None
        self.has_siblings = False
        """Whether this process has other children, from before an `exec raftlock`."""
        if hasattr(os, "killpg"):
            self.has_siblings = _has_children()
            with contextlib.suppress(OSError):
                self._started = _start()

    def take(self) -> Started:
        """Hand over the supervisor, or a new one if it was killed during the wait. Raise OSError."""
        if self._started is None or self._started[0].poll() is not None:
            self.close()
            return _start()
        started, self._started = self._started, None
        started[0].send_signal(signal.SIGCONT)  # in case somebody has stopped it
        return started

    def close(self) -> None:
        """End the supervisor, unless it was taken."""
        if self._started is not None:
            (process, channel), self._started = self._started, None
            channel.close()
            process.kill()
            process.wait()


def _has_children() -> bool:
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def _start() -> Started:
    packages = __file__.rsplit(os.sep, 4)[0]
    ours, theirs = socket.socketpair()
    with theirs:
        theirs.set_inheritable(True)
        arguments = [sys.executable, "-P", "-S", "-c", _BOOTSTRAP, packages, str(theirs.fileno())]
        try:
            return subprocess.Popen(arguments, process_group=0, close_fds=False), ours
        except OSError:
            ours.close()
            raise
