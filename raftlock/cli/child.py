"""Runs a command while a lock is held, and ends it in time when the lock is lost (guarantee 10).

The command has a process group of its own: what it started is ended with it. When this process dies, however it dies,
the command is ended too: by the kernel at once on Linux, and its whole group by a small guard on every POSIX system.
Windows has neither groups nor parent-death signals: there the command alone is ended, and only by this process.
"""

import asyncio
import contextlib
import ctypes
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import Any

from raftlock.cli.signals import on_signal

PR_SET_PDEATHSIG = 1
GRACE_MAX_S = 5.0
GUARD_END_S = 1.0
EXIT_COMMAND_NOT_FOUND = 127
EXIT_COMMAND_NOT_RUN = 126
PASSED_ON = tuple(
    getattr(signal, name)
    for name in ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2")
    if hasattr(signal, name)
)
_TERMINAL_STOPS = tuple(
    getattr(signal, name) for name in ("SIGTTIN", "SIGTTOU") if hasattr(signal, name)
)
"""Sent to everybody in a pipeline when one of them touches the terminal from the background."""
_GUARD = 'trap "" HUP INT QUIT USR1 USR2 TERM TSTP TTIN TTOU; echo; read -r ended || kill -s KILL 0'
"""A line says that the command has ended; the end of the pipe without one says that this process has died."""


def die_with_parent(parent: int) -> Callable[[], None] | None:
    """Return what a child runs before its program to be killed when its parent is gone; None where that cannot be."""
    if sys.platform != "linux":
        return None
    libc = ctypes.CDLL(None, use_errno=True)

    def prepare() -> None:
        libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:
            os._exit(1)

    return prepare


def spawn_options(group: int) -> dict[str, Any]:
    """Return how a command is started on this system: in a group (0: a new one), dying with its parent."""
    if not hasattr(os, "killpg"):
        return {"creationflags": getattr(subprocess, "CREATE_NEW_PROCESS_GROUP", 0)}
    # What this process was given is for the command: `diff <(…) <(…)`, `3>file`. What it opened itself is not inherited.
    return {
        "process_group": group,
        "preexec_fn": die_with_parent(os.getpid()),
        "close_fds": False,
    }


def grace_s(ttl_s: float) -> float:
    """Return how long before the deadline a command is asked to end: a fifth of the ttl, at most 5 s."""
    return min(GRACE_MAX_S, ttl_s / 5)


class Child:
    """One command in a process group of its own."""

    def __init__(self, command: Sequence[str], environment: dict[str, str]) -> None:
        self._command = command
        self._environment = environment
        self._process: asyncio.subprocess.Process | None = None
        self._guard: subprocess.Popen[bytes] | None = None
        self._group = 0
        self._early: list[int] = []
        self.asked_to_end = False
        """Its lock was about to be lost. However it ends now, it has not done its work under the lock."""

    async def start(self) -> None:
        """Start it. Raise OSError if it cannot be run."""
        # Before the first await: a signal that comes from now on is for the command, though it is not there yet.
        for number in PASSED_ON:
            on_signal(number, lambda number=number: self._pass_on(number))  # type: ignore[misc]
        if hasattr(signal, "SIGTSTP"):
            # Ctrl-Z would stop the renewals, and not the command, which is in another group.
            on_signal(signal.SIGTSTP, lambda: None)
        for number in _TERMINAL_STOPS:
            # These too. Caught, not ignored: the command would inherit that, and must be stopped by them (see `resume`).
            signal.signal(number, lambda *_: None)
        # The guard first: from its first moment on the command is in a group that somebody watches.
        self._guard = _start_guard()
        group = self._group = 0 if self._guard is None else self._guard.pid
        try:
            self._process = await asyncio.create_subprocess_exec(
                *self._command, env={**os.environ, **self._environment}, **spawn_options(group)
            )
        except OSError:
            self.take_terminal_back()
            self.dismiss_guard()
            raise
        finally:
            for number in _TERMINAL_STOPS:
                # Who only catches them cannot write to a terminal from the background, where that is forbidden (tostop).
                signal.signal(number, signal.SIG_IGN)
        self._group = group or self._process.pid
        for number in self._early:
            self.signal(number)

    def _pass_on(self, number: int) -> None:
        if self._process is None:
            self._early.append(number)
        else:
            self.signal(number)

    @property
    def process(self) -> asyncio.subprocess.Process:
        """Return the running process."""
        assert self._process is not None
        return self._process

    def signal(self, number: int) -> None:
        """Send a signal to the whole group, if it is still there, and to the command, which may have left it: a shell does."""
        gone = contextlib.suppress(ProcessLookupError, PermissionError)
        if hasattr(os, "killpg"):
            # A group of which only the dead are left answers EPERM on macOS.
            with gone:
                os.killpg(self._group, number)
            with gone:
                if self.process.returncode is None and os.getpgid(self.process.pid) != self._group:
                    os.kill(self.process.pid, number)
            return
        with gone:
            if number == signal.SIGTERM:
                self.process.terminate()
            else:
                self.process.send_signal(getattr(signal, "CTRL_BREAK_EVENT", number))

    def resume(self) -> None:
        """Let the command go on if it was stopped for using the terminal, which it gets now, or by Ctrl-Z.

        Not before it is asked for: others in a pipeline may be reading the terminal, and Ctrl-C is for a whole script.
        """
        if not hasattr(os, "waitid"):
            return
        try:
            # Its stop stays to be seen until it goes on: a command in the background waits for `fg`.
            how = os.WSTOPPED | os.WNOHANG | os.WNOWAIT
            stop = os.waitid(os.P_PID, self.process.pid, how)
        except ChildProcessError:
            return
        if stop is None:
            return
        wants_terminal = stop.si_status in (signal.SIGTTIN, signal.SIGTTOU)
        if stop.si_status == signal.SIGTSTP or (
            wants_terminal and self._give_terminal(self._group)
        ):
            self.signal(signal.SIGCONT)

    def take_terminal_back(self) -> None:
        """Let who comes after the command in a script read, and be ended with Ctrl-C."""
        if hasattr(os, "getpgrp"):
            self._give_terminal(os.getpgrp())

    def _give_terminal(self, group: int) -> bool:
        """Give the terminal to a group, if this process or the command has it. Return whether that was so."""
        if not hasattr(os, "tcgetpgrp"):
            return False
        try:
            terminal = os.open("/dev/tty", os.O_RDWR)
        except OSError:
            return False
        try:
            if os.tcgetpgrp(terminal) not in (os.getpgrp(), self._group):
                return False
            signal.signal(signal.SIGTTOU, signal.SIG_IGN)
            os.tcsetpgrp(terminal, group)
        except OSError:
            return False
        finally:
            os.close(terminal)
        return True

    def ask_to_end(self) -> None:
        """Ask it to end, since its lock will."""
        self.asked_to_end = True
        self.signal(signal.SIGTERM)

    def kill(self) -> None:
        """End it, whatever it does, and what it left behind in its group."""
        if hasattr(os, "killpg"):
            self.signal(signal.SIGKILL)
        else:
            with contextlib.suppress(ProcessLookupError):
                self.process.kill()

    async def wait(self) -> int:
        """Wait for its end. Return its exit code, 128 + the signal if one ended it, as a shell does."""
        code = await self.process.wait()
        return code if code >= 0 else 128 - code

    def dismiss_guard(self) -> None:
        """Tell the guard that the command has ended."""
        if self._guard is None or self._guard.stdin is None:
            return
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            self._guard.stdin.write(b"ended\n")
            self._guard.stdin.close()
            self._guard.wait(GUARD_END_S)


def _start_guard() -> subprocess.Popen[bytes] | None:
    """Start the leader of a process group, which kills the group when this process is gone. None without a shell."""
    if not hasattr(os, "killpg"):
        return None
    try:
        guard = subprocess.Popen(
            ["/bin/sh", "-c", _GUARD],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            process_group=0,
        )
    except OSError:
        return None
    # Once it has said something it ignores the signals that the group will get.
    assert guard.stdout is not None
    with guard.stdout:
        ready = guard.stdout.readline()
    return guard if ready else None
