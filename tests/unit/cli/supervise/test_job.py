"""`raftlock lock` ends everything that it started, and otherwise behaves like env(1).

Every process of a job inherits its stdout, so the end of that pipe proves that the whole job is dead.
"""

import asyncio
import contextlib
import os
import shlex
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from raftlock.cli.signals import on_signal
from raftlock.cli.supervise import job, process_tree
from raftlock.cli.supervise.job import grace_s, run_job
from raftlock.cli.supervise.standby import Standby
from raftlock.client import Lock
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FakeNode

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has subreapers")

type Process = subprocess.Popen[str]
type Start = Callable[..., Process]

LONG_S = 90
"""What a failing test leaves behind ends by itself after this time, which is longer than any test waits."""
STUBBORN = f"""sh -c 'trap "" TERM; echo up; exec sleep {LONG_S}'"""
ESCAPES = {
    "timeout": f"exec timeout {LONG_S} {STUBBORN}",
    "timeout in a script": f"timeout {LONG_S} {STUBBORN}; true",
    "setsid": f"exec setsid {STUBBORN}",
    "double fork": f"(setsid {STUBBORN} &); sleep {LONG_S}",
    "job control": f"exec bash -c {shlex.quote(f'set -m; {STUBBORN} & wait')}",
}


def python(program: str) -> str:
    """Return the shell command that runs a program."""
    return shlex.join([sys.executable, "-S", "-c", f"import os, signal, sys, time\n{program}"])


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that grants everything."""
    running = FakeNode()
    yield running
    running.close()


@pytest.fixture
def start(node: FakeNode) -> Iterator[Start]:
    """Start a shell script, or a list of arguments, under a lock."""
    with contextlib.ExitStack() as stack:

        def started(
            command: str | list[str], ttl: str = "60s", before: str = "", under: str = ""
        ) -> Process:
            words = ["sh", "-c", command] if isinstance(command, str) else command
            ours = ["lock", "job", "--ttl", ttl, "--endpoints", node.endpoint, "--", *words]
            line = shlex.join([sys.executable, "-m", "raftlock.cli.main", *ours])
            process = subprocess.Popen(
                ["sh", "-c", f"{before}\nexec {under} {line}"],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
                process_group=0,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        yield started


def line(process: Process) -> str:
    """Wait for the job's next line."""
    assert process.stdout is not None
    return process.stdout.readline().strip()


def end(process: Process) -> tuple[int, str, str]:
    """Wait until the whole job is dead. Return the exit code and the rest of stdout and stderr."""
    out, err = process.communicate(timeout=60)
    return process.returncode, out, err


def test_the_grace_is_a_fifth_of_the_ttl() -> None:
    """It is at most 5 s."""
    assert [grace_s(ttl) for ttl in (0.5, 10, 25, 3600)] == [0.1, 2.0, 5.0, 5.0]


@pytest.mark.parametrize("script", ESCAPES.values(), ids=ESCAPES)
def test_kill_9_of_the_wrapper_kills_every_descendant(start: Start, script: str) -> None:
    """Its whole process group is killed here, as by `kill -9 %1`."""
    process = start(script)
    line(process)
    os.killpg(process.pid, signal.SIGKILL)

    assert end(process)[:2] == (-signal.SIGKILL, "")


def test_a_lost_lock_kills_every_descendant(start: Start, node: FakeNode) -> None:
    """Whichever way they left the process group, and although they ignore SIGTERM."""
    process = start("".join(f"({script}) & " for script in ESCAPES.values()) + "wait", ttl="5s")
    assert [line(process) for _ in ESCAPES] == ["up"] * len(ESCAPES)
    node.renewals = Status.NOT_HELD
    code, _, err = end(process)

    assert (code, err.splitlines()[-1]) == (
        70,
        "raftlock: the lock 'job' was lost or about to expire: the command was terminated",
    )


def test_the_deadline_holds_while_the_wrapper_is_stopped(start: Start) -> None:
    """Nothing renews the lock then."""
    process = start(ESCAPES["setsid"], ttl="3s")
    line(process)
    process.send_signal(signal.SIGSTOP)
    # The wrapper has the pipe too, so wait for the supervisor, its only child, to exit.
    while not all(p.zombie for p in process_tree.processes() if p.parent == process.pid):
        time.sleep(0.05)
    process.send_signal(signal.SIGCONT)

    assert end(process)[0] == 70


@pytest.mark.parametrize(
    ("step", "steps"),
    [
        ("if os.fork(): os._exit(0)\n    os.setsid()", 1_000_000),
        (f"if not os.fork(): os.setsid(); time.sleep({LONG_S}); os._exit(0)\n    time.sleep(0.005)", 500),
    ],
    ids=["each process forks and exits", "one process keeps forking"],
)  # fmt: skip
def test_a_job_that_forks_while_it_is_killed_dies_too(start: Start, step: str, steps: int) -> None:
    """Each new process takes a session of its own."""
    forks = python(
        f"os.setsid(); until = time.monotonic() + {LONG_S}\n"
        f"for n in range({steps}):\n"
        "    if time.monotonic() > until: break\n"
        f"    if n == 20: print('up', flush=True)\n    {step}"
    )
    process = start(f"{forks} & sleep {LONG_S}")
    assert line(process) == "up"
    process.kill()

    assert end(process)[0] == -signal.SIGKILL


def test_the_wrapper_kills_the_job_of_a_dead_supervisor(start: Start, tmp_path: Path) -> None:
    """It leaves alone a child that it inherited from the shell that it replaced."""
    os.mkfifo(tmp_path / "go")
    neighbour = f"(read go < {tmp_path}/go; echo neighbour) &"
    process = start(f"echo $PPID; {ESCAPES['double fork']}", before=neighbour)
    supervisor, _ = int(line(process)), line(process)
    os.kill(supervisor, signal.SIGKILL)
    process.wait(60)
    go = os.open(tmp_path / "go", os.O_WRONLY | os.O_NONBLOCK)
    os.close(go)

    assert end(process) == (
        -signal.SIGKILL,
        "neighbour\n",
        "raftlock: the supervisor process died, so the command was killed\n",
    )


def waiting_supervisor(process: Process, node: FakeNode) -> int:
    """Wait until the acquire has arrived, and return the wrapper's only child."""
    node.wait_for(Op.ACQUIRE)
    (supervisor,) = (p.pid for p in process_tree.processes() if p.parent == process.pid)
    return supervisor


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_a_supervisor_that_is_hit_during_the_wait_does_not_cost_the_job(
    start: Start, node: FakeNode, number: int
) -> None:
    """It starts before the lock is granted, which can take hours."""
    node.unanswered = {Op.ACQUIRE}
    process = start("echo ran")
    supervisor = waiting_supervisor(process, node)
    os.kill(supervisor, number)
    while number == signal.SIGKILL and not any(
        p.zombie for p in process_tree.processes() if p.pid == supervisor
    ):
        time.sleep(0.01)
    node.unanswered = set()
    node.hang_up()

    assert end(process) == (0, "ran\n", "")


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_the_supervisor_does_not_outlive_a_wrapper_that_waits(
    start: Start, node: FakeNode, number: int
) -> None:
    """It has the pipe too."""
    node.unanswered = {Op.ACQUIRE}
    process = start("echo ran")
    waiting_supervisor(process, node)
    process.send_signal(number)

    assert end(process) == (-number, "", "")


@pytest.mark.parametrize("wrap", ["", "setsid"])
def test_the_group_dies_when_wrapper_and_supervisor_are_killed_together(
    start: Start, wrap: str
) -> None:
    """As by a kill that matches both by name."""
    traps = f'trap "echo passed on" USR1; (trap "" USR1; echo $0; exec sleep {LONG_S}) & wait; wait'
    process = start(f"exec {wrap} sh -c '{traps}' $PPID")
    both = (process.pid, int(line(process)))
    # The supervisor passes on signals only once it has told the guard about the command.
    process.send_signal(signal.SIGUSR1)
    assert line(process) == "passed on"
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in reversed(both):
            os.kill(pid, number)

    assert end(process)[0] == -signal.SIGKILL


@pytest.mark.parametrize("wrap", ["", "setsid"])
@pytest.mark.parametrize("cause", ["SIGTERM", "deadline"])
@pytest.mark.slow
def test_the_grace_is_for_the_whole_tree(
    start: Start, node: FakeNode, wrap: str, cause: str
) -> None:
    """The shell dies of SIGTERM at once. Its child cleans up only after that, and gets no second SIGTERM."""
    tidy = python(
        "signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM}); shell = os.getppid()\n"
        "print('up', flush=True); signal.sigwait({signal.SIGTERM})\n"
        "while os.getppid() == shell: time.sleep(0.01)\n"
        "time.sleep(0.1); print('tidied', *signal.sigpending())"
    )
    node.renewals = Status.ENDING if cause == "deadline" else Status.OK
    process = start(f"{wrap} {tidy}; echo next", ttl="8s" if cause == "deadline" else "60s")
    line(process)
    if cause == "SIGTERM":
        process.terminate()

    assert end(process)[:2] == (70 if cause == "deadline" else -signal.SIGTERM, "tidied\n")


def test_the_lock_is_kept_while_the_rest_of_the_job_finishes(start: Start, node: FakeNode) -> None:
    """A filter behind `exec > >(…)` outlives its script."""
    waits = "while kill -0 $$ 2>/dev/null; do sleep 0.01; done"
    process = start(f"exec 3<&0; ({waits}; echo alone; read go <&3; echo flushed) & exit 3")
    assert (line(process), node.seen(Op.RELEASE)) == ("alone", [])

    assert end(process) == (3, "flushed\n", "")
    assert len(node.seen(Op.RELEASE)) == 1


def test_processes_that_outlast_the_grace_are_killed_and_named(start: Start) -> None:
    """This one ignores SIGTERM. The command's exit code still counts."""
    process = start(f"trap '' TERM; sleep {LONG_S} & echo $!; exit 3", ttl="4s")
    pid = line(process)

    assert end(process) == (
        3,
        "",
        f"raftlock: terminated processes that were still running 0.8 s after the command exited: sleep (pid {pid})\n",
    )


def test_a_daemon_is_left_alone_after_a_normal_end(start: Start) -> None:
    """It answers after `raftlock lock` has exited."""
    process = start("exec 3<&0; setsid sh -c 'read go <&3; echo daemon' & exit 3")
    process.wait(60)

    assert end(process) == (3, "daemon\n", "")


def test_a_daemon_is_ended_when_the_command_is_killed(start: Start) -> None:
    """That is no normal end."""
    process = start(f"setsid sh -c 'kill -9 $0; exec sleep {LONG_S}' $$ & wait", ttl="4s")

    assert end(process)[0] == -signal.SIGKILL


@pytest.mark.skipif(
    not shutil.which("setpriv") or os.geteuid() != 0, reason="needs root and setpriv"
)
def test_a_process_of_another_user_is_not_called_ended(start: Start, node: FakeNode) -> None:
    """Without CAP_KILL, root cannot signal other users, as a user cannot signal what sudo runs."""
    other = python("os.setuid(65534); print(os.getpid(), flush=True); sys.stdin.read()")
    process = start(f"{other}; true", ttl="5s", under="setpriv --bounding-set -kill")
    pid = line(process)
    node.renewals = Status.NOT_HELD
    process.wait(60)
    code, _, err = end(process)

    assert (code, f"(pid {pid}): still running, without the lock" in err) == (70, True), err
    assert "was terminated" not in err


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL, signal.SIGPIPE, signal.SIGSEGV])
def test_it_dies_of_the_signal_that_ended_the_command(
    start: Start, node: FakeNode, number: int
) -> None:
    """It releases the lock first."""
    result = end(start(f"ulimit -c 0; kill -{number} $$"))

    assert (result, len(node.seen(Op.RELEASE))) == ((-number, "", ""), 1)


def test_the_command_starts_with_the_signals_of_its_caller(start: Start) -> None:
    """What the wrapper and the supervisor block or ignore for themselves does not reach it."""
    look = "grep -E '^Sig(Blk|Ign)' /proc/self/status"
    lines = end(start(shlex.split(look), before=look))[1].splitlines()

    assert (len(lines), lines[2:]) == (4, lines[:2])


@pytest.mark.parametrize(
    ("text", "result"),
    [
        ('echo "ran $1"', (0, "ran a b\n", "")),
        ("#!/bin/sh\r\n", (127, "", "its #! line ends with CRLF: convert the file to Unix line endings\n")),
        ("#!/no/\x1b[m\n", (127, "", "its interpreter was not found: #!/no/\\x1b[m\n")),
    ],
)  # fmt: skip
def test_a_script_runs_as_under_env(
    start: Start, tmp_path: Path, text: str, result: tuple[int, str, str]
) -> None:
    """Without a #! line the shell runs it. It is neither called missing nor passed over for a namesake later in the PATH."""
    (tmp_path / "true").write_text(text)
    (tmp_path / "true").chmod(0o755)
    code, out, err = end(start(["true", "a b"], before=f"PATH={tmp_path}:$PATH"))

    assert (code, out, err.removeprefix("raftlock: true: ")) == result


@pytest.mark.skipif(not Path("/bin/ps").exists(), reason="ps is not installed")
def test_without_proc_the_tree_comes_from_ps(monkeypatch: pytest.MonkeyPatch) -> None:
    """As on macOS."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, start_new_session=True) as child:
        monkeypatch.setattr(sys, "platform", "darwin")
        members = process_tree.ProcessTree().members()

    assert (child.pid, os.getpid(), child.pid, child.pid, False, "cat") in members


@pytest.mark.parametrize(
    ("script", "remaining", "code", "lost"),
    [("exit 7", 60.0, 7, False), (f"exec sleep {LONG_S}", 0.5, -signal.SIGTERM, True)],
)
def test_without_process_groups_the_command_is_ended_alone(
    monkeypatch: pytest.MonkeyPatch, script: str, remaining: float, code: int, lost: bool
) -> None:
    """As on Windows."""
    monkeypatch.delattr(os, "killpg")
    monkeypatch.setattr(job, "PASSED_ON", ())
    lock = SimpleNamespace(token=1, resource="job", held=True, remaining=remaining)
    outcome = asyncio.run(run_job(["sh", "-c", script], cast("Lock", lock), 1.0, Standby(), {}))

    assert (outcome.code, outcome.lost) == (code, lost)


def test_a_signal_handler_works_without_the_loops_own(monkeypatch: pytest.MonkeyPatch) -> None:
    """Where a loop has no signal handlers, Python's are used, and the function runs on the loop."""
    before = signal.getsignal(signal.SIGTERM)

    async def main() -> int:
        loop, came = asyncio.get_running_loop(), asyncio.Event()
        where: list[int] = []

        def refuse(*_: object) -> None:
            raise NotImplementedError

        def handle() -> None:
            where.append(threading.get_ident())
            came.set()

        monkeypatch.setattr(loop, "add_signal_handler", refuse)
        on_signal(signal.SIGTERM, handle)
        signal.raise_signal(signal.SIGTERM)
        await came.wait()
        return where[0]

    try:
        assert asyncio.run(main()) == threading.get_ident()
    finally:
        signal.signal(signal.SIGTERM, before)
