"""Runs a command and its descendants only for as long as a lock is held.

On POSIX systems the `supervisor` process runs the job, and this module sends it deadlines and
signals. On Windows only the command itself is killed, and only while this process lives.
"""

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
from collections.abc import Sequence
from functools import partial

from raftlock.cli.signals import on_signal
from raftlock.cli.supervise.child import EXIT_COMMAND_NOT_RUN, adopt_orphans, why_not_started
from raftlock.cli.supervise.process_tree import ProcessTree, processes
from raftlock.cli.supervise.standby import Standby
from raftlock.cli.supervise.supervisor import POLL_S, Outcome, Plan, encode, now
from raftlock.cli.supervise.terminal import Terminal
from raftlock.client import Lock

GRACE_MAX_S = 5.0
PASSED_ON = tuple(
    getattr(signal, name)
    for name in ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2")
    if hasattr(signal, name)
)
_DEADLINE_STEP_S = 0.001
"""A smaller change of the deadline is noise from reading two clocks."""


def grace_s(ttl_s: float) -> float:
    """Return the grace period between SIGTERM and the deadline: a fifth of the TTL, at most 5 s."""
    return min(GRACE_MAX_S, ttl_s / 5)


async def run_job(
    command: Sequence[str], lock: Lock, grace: float, standby: Standby, variables: dict[str, str]
) -> Outcome:
    """Run a command under a lock, and return when nothing is left of it."""
    variables = {**variables, "RAFTLOCK_TOKEN": str(lock.token), "RAFTLOCK_RESOURCE": lock.resource}
    if not hasattr(os, "killpg"):
        return await _run_alone(command, variables, lock, grace)
    try:
        supervisor, channel = standby.take()
    except OSError as error:
        return Outcome(EXIT_COMMAND_NOT_RUN, error=f"cannot start the supervisor process: {error}")
    with channel:
        # If the supervisor dies, its descendants become ours. Children from before an `exec raftlock` are not the job's.
        adopt_orphans()
        tree = ProcessTree()
        if standby.has_siblings:
            children = {p.pid for p in processes() if p.parent == os.getpid()}
            tree.excluded = children - {supervisor.pid}
        plan = Plan(command, variables, grace, _deadline(lock), os.getpgrp())
        outcome = await _follow(supervisor, channel, plan, lock)
    if outcome is not None:
        supervisor.wait()
        return outcome
    survivors = [str(process) for process in tree.kill()]
    Terminal(os.getpgrp(), 0, lent=True).reclaim()
    why = "the supervisor process died, so the command was killed"
    return Outcome(-signal.SIGKILL, error=why, survivors=survivors)


def _deadline(lock: Lock) -> float:
    # The clock is read first, so that a delay between the two readings errs on the early side.
    return now() + lock.remaining if lock.held else 0.0


async def _follow(
    supervisor: subprocess.Popen[bytes], channel: socket.socket, plan: Plan, lock: Lock
) -> Outcome | None:
    """Send the plan, deadlines and signals until the supervisor answers. Return None if it died instead."""
    # Stopping would stop the renewals but not the job. Ctrl-Z sends SIGTSTP, and the other two reach a whole pipeline when
    # one member touches the terminal from the background. The supervisor has started, so the job does not inherit this.
    for number in (signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU):
        signal.signal(number, signal.SIG_IGN)
    outbox = bytearray(encode(plan))
    channel.setblocking(False)

    def flush(message: bytes = b"") -> None:
        # Not a stream writer: its failure to write to a supervisor that has exited would discard the unread answer.
        outbox.extend(message)
        with contextlib.suppress(OSError):
            del outbox[: channel.send(outbox)]

    for number in PASSED_ON:
        on_signal(number, partial(flush, encode(("signal", number))))
    answer = asyncio.create_task(_read_line(channel))
    lost = asyncio.create_task(lock.lost.wait())
    sent = plan.deadline
    while not answer.done():
        if abs((deadline := _deadline(lock)) - sent) > _DEADLINE_STEP_S:
            sent = deadline
            outbox.extend(encode(("deadline", deadline)))
        if outbox:
            flush()
        if lock.remaining <= plan.grace_s or not lock.held:
            supervisor.send_signal(signal.SIGCONT)  # in case somebody has stopped it
        await asyncio.wait(
            {answer} if lost.done() else {answer, lost},
            timeout=min(POLL_S, plan.grace_s / 2),
            return_when=asyncio.FIRST_COMPLETED,
        )
    lost.cancel()
    return Outcome(*json.loads(line)) if (line := answer.result()) else None


async def _read_line(channel: socket.socket) -> bytes:
    """Return one line, or nothing if the socket is closed before its end."""
    line = bytearray()
    with contextlib.suppress(ConnectionError):
        while data := await asyncio.get_running_loop().sock_recv(channel, 1 << 16):
            line += data
            if line.endswith(b"\n"):
                return bytes(line)
    return b""


async def _run_alone(
    command: Sequence[str], variables: dict[str, str], lock: Lock, grace: float
) -> Outcome:
    """Run a command on Windows, which has no gentler way to end it than to kill it."""
    try:
        process = await asyncio.create_subprocess_exec(
            *command,
            env=os.environ | variables,
            creationflags=getattr(subprocess, "CREATE_NEW_PROCESS_GROUP", 0),
        )
    except OSError as error:
        code, why = why_not_started(command[0], error)
        return Outcome(code, error=why)

    def pass_on(number: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            interrupt = getattr(signal, "CTRL_BREAK_EVENT", number)
            process.send_signal(number if number == signal.SIGTERM else interrupt)

    for number in PASSED_ON:
        on_signal(number, partial(pass_on, number))
    while lock.held and lock.remaining > grace:
        with contextlib.suppress(TimeoutError):
            return Outcome(await asyncio.wait_for(process.wait(), min(POLL_S, grace / 2)))
    pass_on(signal.SIGTERM)
    return Outcome(await process.wait(), lost=True)
