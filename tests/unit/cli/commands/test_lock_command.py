"""`raftlock lock` as a process, against a node that does as it is told: how it ends, and what its command gets."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import Coroutine, Iterator
from typing import Any, cast

import pytest
from click.testing import CliRunner

from raftlock.cli.commands.locks import under_lock
from raftlock.cli.commands.locks.under_lock import Ended, _release
from raftlock.cli.main import main
from raftlock.cli.supervise.supervisor import Outcome
from raftlock.client import Lock, OutcomeUnknown
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FakeNode


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that grants everything."""
    running = FakeNode()
    yield running
    running.close()


def lock(node: FakeNode, script: str, ttl: str = "60s") -> subprocess.Popen[str]:
    """Start a shell script under a lock."""
    ours = ["lock", "job", "--ttl", ttl, "--endpoints", node.endpoint, "--", "sh", "-c", script]
    return subprocess.Popen(
        [sys.executable, "-m", "raftlock.cli.main", *ours],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def test_the_exit_code_is_kept_when_nobody_answers_the_release(node: FakeNode) -> None:
    """A command that ended while the nodes are away has its own code; a signal ends the wait for the answer."""
    process = lock(node, "echo up; read go; exit 5")
    assert process.stdout is not None
    assert process.stdin is not None
    process.stdout.readline()
    node.unanswered = {Op.RELEASE}
    process.stdin.write("go\n")
    process.stdin.flush()
    node.wait_for(Op.RELEASE)
    process.send_signal(signal.SIGTERM)
    _, err = process.communicate(timeout=60)

    assert (process.returncode, err) == (5, "")


@pytest.mark.skipif(sys.platform == "win32", reason="a shell of another kind")
def test_command_runs_with_stderr_closed(node: FakeNode) -> None:
    """As a daemon may start it: the command runs under its lock, and its exit code counts."""
    ours = f"{sys.executable} -m raftlock.cli.main lock job --endpoints {node.endpoint}"
    script = f"exec {ours} -- sh -c 'echo under $RAFTLOCK_RESOURCE; exit 5' 2>&-"
    done = subprocess.run(["sh", "-c", script], stdout=subprocess.PIPE, text=True, check=False)

    assert (done.returncode, done.stdout) == (5, "under job\n")


@pytest.mark.skipif(sys.platform == "win32", reason="no descriptors to hand on")
def test_the_command_gets_the_descriptors_that_were_given(node: FakeNode) -> None:
    """As by `env` or `nohup`: a shell's `<(…)` and `3>file` work. What `raftlock lock` opened itself is not among them."""
    reader, writer = os.pipe()
    script = f"echo given >/dev/fd/{writer}; ls /dev/fd"
    ours = ["lock", "job", "--endpoints", node.endpoint, "--", "sh", "-c", script]
    command = [sys.executable, "-m", "raftlock.cli.main", *ours]
    done = subprocess.run(
        command, pass_fds=[writer], stdout=subprocess.PIPE, text=True, check=False
    )
    os.close(writer)
    given = os.read(reader, 100)
    os.close(reader)

    # One more is what `ls` reads.
    assert (done.returncode, given, len(done.stdout.split())) == (0, b"given\n", 5)


def test_unanswered_release_is_reported(capsys: pytest.CaptureFixture[str]) -> None:
    """It is no failure, but the next one may have to wait for the ttl."""

    class Unanswered:
        resource = "job"

        async def release(self) -> None:
            raise OutcomeUnknown("not answered in time")

    asyncio.run(_release(cast("Lock", Unanswered())))

    assert (
        capsys.readouterr().err
        == "raftlock: could not release 'job', so it will expire after its TTL: not answered in time\n"
    )


def test_clean_exit_after_a_lost_lock_is_exit_code_70(node: FakeNode) -> None:
    """Asked to end before the deadline it exits 0, and that is 70: its lock was lost."""
    node.renewals = Status.ENDING
    process = lock(node, "trap 'exit 0' TERM; while :; do sleep 0.05; done", ttl="2s")
    _, err = process.communicate(timeout=60)

    assert (process.returncode, "the lock 'job' was lost" in err) == (70, True)


def test_a_commands_own_70_is_not_called_a_loss(node: FakeNode) -> None:
    """Nothing is said of a lock that was held to the end."""
    process = lock(node, "exit 70")
    _, err = process.communicate(timeout=60)

    assert (process.returncode, err) == (70, "")


def test_a_command_that_windows_ended_has_its_own_code(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ctrl-C is 0xC000013A there, and `os._exit` takes no more than a C int: the same bits, with a sign."""
    codes: list[int] = []

    def run(locked: Coroutine[Any, Any, Any]) -> Ended:
        locked.close()
        return Ended(Outcome(0xC000013A), ["job"], 1.0)

    monkeypatch.setattr(under_lock, "run", run)
    monkeypatch.setattr(os, "_exit", codes.append)
    CliRunner().invoke(main, ["lock", "job", "--", "true"])

    assert codes == [0xC000013A - 2**32]


def test_ignored_signals_stay_ignored(node: FakeNode) -> None:
    """Under nohup the command outlives a hangup, and a hangup is not passed on to it."""
    ignored = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        process = lock(node, "read wrapper; kill -HUP $$ $PPID $wrapper; echo alive")
    finally:
        signal.signal(signal.SIGHUP, ignored)
    out, _ = process.communicate(f"{process.pid}\n", timeout=60)

    assert (process.returncode, out) == (0, "alive\n")


def test_an_acquire_that_is_ended_leaves_no_lock(node: FakeNode) -> None:
    """SIGTERM, as `timeout` sends it, withdraws it: else the lock may be granted when nobody can have its token."""
    node.queues = True
    ours = ["acquire", "job", "--ttl", "1h", "--wait", "1h", "--endpoints", node.endpoint]
    process = subprocess.Popen([sys.executable, "-m", "raftlock.cli.main", *ours])
    node.wait_for(Op.ACQUIRE)
    process.terminate()

    assert (process.wait(60), len(node.seen(Op.CANCEL))) == (-signal.SIGTERM, 1)


@pytest.mark.skipif(sys.platform == "win32", reason="a shell of another kind")
def test_lock_is_released_if_stdout_is_closed(node: FakeNode) -> None:
    """As one that a full disk does not take: nobody could release the lock before its ttl is over."""
    ours = f"{sys.executable} -m raftlock.cli.main acquire job --endpoints {node.endpoint}"
    done = subprocess.run(
        ["sh", "-c", f"exec {ours} >&-"], stderr=subprocess.PIPE, text=True, check=False
    )

    assert (done.returncode, len(node.seen(Op.RELEASE))) == (1, 1)
    assert "its token could not be written: stdout is closed; it was released again" in done.stderr


def test_a_lock_that_is_being_ended_is_not_called_free(node: FakeNode) -> None:
    """It is held, and cannot be renewed: `renew` says why."""
    node.renewals = Status.ENDING
    ours = ["renew", "job", "--token", "7", "--endpoints", node.endpoint]
    result = CliRunner().invoke(main, ours)

    assert (result.exit_code, result.stderr) == (
        3,
        "raftlock: 'job' cannot be renewed: it was force-released, and is freed when its lease expires\n",
    )


@pytest.mark.parametrize(
    ("answer", "code", "says"),
    [
        ((Status.OVERLOADED, False, 5_400_000, "restore"), 69, "expire after `raftlock recover`, and grants no locks for another 1:30:00"),
        ((Status.OVERLOADED, False, 10, "disk"), 69, "disk is full"),
        ((Status.OVERLOADED, False, 10, "audit"), 69, "audit log is full"),
        ((Status.OVERLOADED, False, 10, "queue"), 69, "overloaded"),
        ((Status.ENDING, True, 0, 7), 69, "ENDING"),
        ((Status.QUOTA_EXCEEDED, True, "waiters", 10), 1, "QUOTA_EXCEEDED"),
        ((Status.QUOTA_EXCEEDED, False, "table_size", 1 << 30), 1, "lock table is full"),
        ((Status.HELD, True, 0, "\x1b[2Jalice", 7, 0), 75, r"is held by '\x1b[2Jalice' (token 7)"),
    ],
)  # fmt: skip
def test_only_another_holder_is_exit_code_75(
    node: FakeNode, answer: tuple[Any, ...], code: int, says: str
) -> None:
    """Cron wrappers skip 75 silently, so a cluster that grants nothing must not look like that."""
    node.refuses = (int(answer[0]), *answer[1:])
    ours = ["--endpoints", node.endpoint, "--timeout", "2s", "lock", "job", "true"]
    done = subprocess.run(
        [sys.executable, "-m", "raftlock.cli.main", *ours],
        capture_output=True,
        text=True,
        check=False,
    )

    assert (done.returncode, says in done.stderr) == (code, True), done.stderr


@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        ("--shared --limit 2", "--shared and --limit exclude each other"),
        ("--weight 2", "--weight needs --limit"),
        ("--limit 2 --weight 3", "--weight: 3 is not from 1 to 2"),
        ("--limit 0", "'0' is not a whole number from 1 to 1000000000"),
        ("--and job", "--and: 'job' is named twice"),
        (" ".join(f"--and {n}" for n in range(64)), "--and: 65 names in all, but must be 1 to 64"),
        ("--min-hold forever", "'forever' is not a duration"),
        ("--wait 25h", "use 0 to 24h, or forever"),
        ("--busy-exit-code 256", "'256' is not a whole number from 0 to 255"),
    ],
    ids=lambda text: text[:24],
)
def test_a_wrong_flag_is_a_usage_error(node: FakeNode, flags: str, problem: str) -> None:
    ours = ["lock", "job", *flags.split(), "--endpoints", node.endpoint, "--", "true"]
    result = CliRunner().invoke(main, ours)

    assert (result.exit_code, problem in result.stderr, node.asked) == (2, True, [])


@pytest.mark.parametrize(
    ("answer", "code", "is_silent"),
    [((Status.HELD, True, 0, "alice", 7, 0), 9, True), ((Status.ENDING, True, 0, 7), 69, False)],
)
def test_quiet_suppresses_only_the_held_by_another_message(
    node: FakeNode, answer: tuple[Any, ...], code: int, is_silent: bool
) -> None:
    """A job that runs on no host because the cluster is unwell must not pass for one that ran elsewhere."""
    node.refuses = (int(answer[0]), *answer[1:])
    ours = ["lock", "job", "--quiet", "--json", "--busy-exit-code", "9", "--", "true"]
    result = CliRunner().invoke(main, ["--endpoints", node.endpoint, *ours])

    assert (result.exit_code, result.stderr == "") == (code, is_silent)
    assert json.loads(result.stdout)["resource"] == "job"
