"""The process between `raftlock lock` and its command, which ends the whole job when the lock ends.

    raftlock lock         renews the lock, and sends each new deadline and each signal here
      supervisor          a subreaper, in a process group of its own
        guard             a shell that leads the job's process group, and kills it if the supervisor dies
        command ...       the job: the command and all its descendants

It is a separate program so that it still meets the deadline when `raftlock lock` is stopped or killed, whether by pid, by
process group or by name. It starts once per lock, so it imports only the standard library.

The two talk in lines of JSON over a socket. `raftlock lock` sends a `Plan`, then ["deadline", time] and ["signal", number].
The supervisor answers with one `Outcome`.
"""

import contextlib
import json
import math
import os
import select
import signal
import subprocess
import time
from collections.abc import Sequence
from typing import Any, NamedTuple

from raftlock.cli.supervise.child import (
    SHELL,
    adopt_orphans,
    die_with_parent,
    spawn,
    why_not_started,
)
from raftlock.cli.supervise.process_tree import Process, ProcessTree, send
from raftlock.cli.supervise.terminal import Terminal

POLL_S = 0.05
IDLE_POLL_S = 0.25
"""Timeouts do not count the time that a machine is suspended, so the clock is read at least this often."""
KILL_AHEAD = 0.1
"""SIGKILL precedes the deadline by this fraction of the grace period, as killing a tree takes time.
"""
_READ_SIZE = 1 << 16
_GUARD = """trap "" HUP INT QUIT USR1 USR2 TERM TSTP TTIN TTOU; echo
read -r command && { read -r _; kill -s KILL -- "-$command"; }; kill -s KILL 0"""
"""Reads the command's pid and waits for the end of its input. Then kills the command's group, if it made one, and its own."""


class Plan(NamedTuple):
    """What to run."""

    command: Sequence[str]
    variables: dict[str, str]
    grace_s: float
    deadline: float
    """On the clock of `now`."""
    caller_group: int


class Outcome(NamedTuple):
    """How a job ended."""

    code: int = 0
    """The command's exit code, or the negated signal that ended it."""
    lost: bool = False
    """The job was told to end because its lock was ending, so its exit code says nothing about its work."""
    error: str = ""
    """Why the command did not start, or was not supervised to its end."""
    ended: Sequence[str] = ()
    """Processes that outlived the command by more than the grace period."""
    survivors: Sequence[str] = ()
    """Processes that could not be killed."""
    from_keyboard: bool = False
    """The signal in `code` came from the terminal while only the job was in the foreground."""


def now() -> float:
    """Return seconds on a clock that all processes share and that counts suspended time."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def encode(message: Sequence[Any]) -> bytes:
    """Return a message as one line."""
    return json.dumps(message).encode() + b"\n"


class _Channel:
    """The socket to `raftlock lock`."""

    def __init__(self, descriptor: int) -> None:
        os.set_inheritable(descriptor, False)
        self._descriptor = descriptor
        self._buffer = b""
        self.closed = False
        self._wakeup, writer = os.pipe()
        os.set_blocking(writer, False)
        signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        self._poll = select.poll()
        for readable in (descriptor, self._wakeup):
            self._poll.register(readable, select.POLLIN)

    def receive(self, timeout_s: float) -> list[Any]:
        """Wait for messages, a change in a child's state, or the timeout."""
        ready = dict(self._poll.poll(max(0.0, timeout_s) * 1_000))
        if self._wakeup in ready:
            os.read(self._wakeup, _READ_SIZE)
        if self._descriptor in ready:
            try:
                data = os.read(self._descriptor, _READ_SIZE)
            except ConnectionError:
                data = b""
            self.closed = not data
            self._buffer += data
        *lines, self._buffer = self._buffer.split(b"\n")
        return [json.loads(line) for line in lines]

    def answer(self, outcome: Outcome) -> None:
        """Send the outcome, if anybody still listens."""
        with contextlib.suppress(ConnectionError), os.fdopen(self._descriptor, "wb") as stream:
            stream.write(encode(outcome))


class _Supervisor:
    """One job, from its start until nothing is left of it."""

    def __init__(self, plan: Plan, channel: _Channel, signal_mask: set[int]) -> None:
        """Start the command with the given signals blocked. Raise OSError."""
        self._channel = channel
        self._grace_s, self._deadline = plan.grace_s, plan.deadline
        self._tree = ProcessTree(self._on_exit)
        self._code: int | None = None
        self._lost = False
        self._passed_on: set[int] = set()
        self._terminated = False
        """The job has had its SIGTERM. A second one would interrupt its clean-up."""
        self._grace_ends = math.inf
        """Until when processes that outlive the command may run."""
        self._ended: list[Process] = []

        self._guard = _start_guard()
        if self._guard is not None:
            self._tree.group = self._guard.pid
            self._tree.excluded.add(self._guard.pid)
        bind = die_with_parent(os.getpid())

        def prepare() -> None:
            if bind is not None:
                bind()
            signal.pthread_sigmask(signal.SIG_SETMASK, signal_mask)

        # Inherited descriptors are meant for the command: `diff <(…) <(…)`, `3>file`.
        try:
            self._command = spawn(
                plan.command,
                env=os.environ | plan.variables,
                process_group=self._tree.group,
                preexec_fn=prepare,
                close_fds=False,
            )
        except OSError:
            if self._guard is not None:
                self._guard.communicate()
            raise
        if self._guard is not None and self._guard.stdin is not None:
            with contextlib.suppress(BrokenPipeError):
                self._guard.stdin.write(b"%d\n" % self._command.pid)
        self._terminal = Terminal(plan.caller_group, self._tree.group or self._command.pid)

    def run(self, messages: list[Any]) -> Outcome:
        """Supervise the job, beginning with the messages that came along with the plan."""
        try:
            self._watch(messages)
        except BaseException:
            self._tree.kill()
            raise
        if self._code is None:
            self._signal_command(signal.SIGKILL)
        survivors = self._tree.kill(self._spared)
        code = -signal.SIGKILL if self._code is None else self._code
        typed = -code in {signal.SIGINT, signal.SIGQUIT} - self._passed_on
        return Outcome(
            code=code,
            lost=self._lost,
            ended=[str(process) for process in self._ended if process not in survivors],
            survivors=[str(process) for process in survivors],
            from_keyboard=self._terminal.reclaim() and typed,
        )

    def _watch(self, messages: list[Any]) -> None:
        """Return when the job is over or must be killed."""
        while True:
            for kind, value in messages:
                if kind == "deadline":
                    self._deadline = value
                else:
                    self._pass_on(value)
            self._tree.reap()
            terminate_at = self._deadline - self._grace_s
            kill_at = self._deadline - self._grace_s * KILL_AHEAD
            if self._channel.closed or now() >= kill_at:
                self._lost = True
                return
            if self._code is not None and self._leftovers_are_done():
                return
            if now() >= terminate_at and not self._lost:
                self._lost = True
                if not self._terminated:
                    self._terminate()
            busy = self._code is not None or self._resume()
            due = min(kill_at if self._lost else terminate_at, self._grace_ends)
            messages = self._channel.receive(min(due - now(), POLL_S if busy else IDLE_POLL_S))

    def _on_exit(self, pid: int, status: int) -> None:
        if pid == self._command.pid and self._code is None:
            self._code = os.waitstatus_to_exitcode(status)
            self._grace_ends = now() + self._grace_s

    def _spared(self, process: Process) -> bool:
        """Return whether a process is a daemon that may stay, which it may only if the command exited of its own accord."""
        interrupted = self._passed_on & {signal.SIGINT, signal.SIGQUIT, signal.SIGTERM}
        if self._code is None or self._code < 0 or self._lost or interrupted:
            return False
        # An unreaped child may have forked before it left the session.
        return process.session != os.getsid(0) and not process.zombie

    def _members(self) -> list[Process]:
        return [process for process in self._tree.members() if not self._spared(process)]

    def _leftovers_are_done(self) -> bool:
        """Give leftover processes a grace period, then SIGTERM and another. Return whether to stop."""
        left = self._members()
        if not left:
            return True
        if now() < self._grace_ends:
            return False
        self._ended = self._ended or [process for process in left if not process.zombie]
        if self._terminated:
            return True
        self._terminate()
        self._grace_ends = now() + self._grace_s
        return False

    def _terminate(self) -> None:
        """Send SIGTERM to the whole job, and wake its stopped processes so that they can react."""
        self._terminated = True
        members = self._members()
        self._tree.signal(signal.SIGTERM, members)
        self._tree.signal(signal.SIGCONT, members)

    def _pass_on(self, number: int) -> None:
        self._passed_on.add(number)
        if number == signal.SIGTERM:
            self._terminate()
        else:
            self._signal_command(number)

    def _signal_command(self, number: int) -> None:
        """Signal the job's process group as a terminal would, and the command's if it has made its own."""
        self._tree.signal(number, [])
        if self._command_group() == self._command.pid:
            send(-self._command.pid, number)

    def _command_group(self) -> int:
        with contextlib.suppress(ProcessLookupError):
            if self._code is None:
                return os.getpgid(self._command.pid)
        return 0

    def _resume(self) -> bool:
        """Continue a command that Ctrl-Z or its use of the terminal has stopped. Return whether it must wait for `fg`.

        It gets the terminal only on demand: others in a pipeline may be reading it, and Ctrl-C is meant for a whole script.
        """
        try:
            stop = os.waitid(os.P_PID, self._command.pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return False
        if stop is None or stop.si_status == signal.SIGSTOP:
            return False
        if stop.si_status != signal.SIGTSTP and not self._terminal.lend(self._command_group()):
            return True
        self._signal_command(signal.SIGCONT)
        return False


def _start_guard() -> subprocess.Popen[bytes] | None:
    """Start the leader of the job's process group; None without a shell.

    The command must not lead the group itself: setsid(1) would then fork and exit, and its job would pass for a daemon.
    """
    try:
        guard = subprocess.Popen(
            [SHELL, "-c", _GUARD],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            process_group=0,
        )
    except OSError:
        return None
    # Once it has written a line, it ignores the signals that its group will get.
    assert guard.stdout is not None
    return guard if guard.stdout.readline() else None


def main(descriptor: int) -> None:
    """Run the job that comes over a socket, and exit."""
    # Blocked, not ignored: the command would inherit that, and could not tell it from what nohup ignores.
    inherited = signal.pthread_sigmask(
        signal.SIG_SETMASK, signal.valid_signals() - {signal.SIGCHLD}
    )
    adopt_orphans()
    channel = _Channel(descriptor)
    while not (messages := channel.receive(IDLE_POLL_S)):
        if channel.closed:
            return
    plan = Plan(*messages[0])
    if now() >= dict(messages[1:]).get("deadline", plan.deadline):
        channel.answer(Outcome(lost=True))
        return
    try:
        supervisor = _Supervisor(plan, channel, set(inherited))
    except OSError as error:
        code, why = why_not_started(plan.command[0], error)
        channel.answer(Outcome(code=code, error=why))
    else:
        channel.answer(supervisor.run(messages[1:]))
    os._exit(0)
