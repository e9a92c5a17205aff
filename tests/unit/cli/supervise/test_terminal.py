"""`raftlock lock` on a terminal: who may read it, what Ctrl-Z does, and who has it afterwards."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.unit.client.fake_node import FakeNode

pty = pytest.importorskip("pty", reason="this system has no pseudo-terminals")


class Terminal:
    """A shell script on a terminal of its own."""

    def __init__(self, script: str) -> None:
        self._file, line = pty.openpty()
        # Not `pty.fork`: this process has threads. The first terminal that a new session opens is its own.
        self.shell = subprocess.Popen(
            ["sh", "-c", f"exec <>{os.ttyname(line)}; {script}"],
            stdout=line,
            stderr=line,
            start_new_session=True,
        )
        os.close(line)
        self.shown = ""

    def type(self, text: str) -> None:
        """Type something."""
        os.write(self._file, text.encode())

    def wait_for(self, text: str) -> None:
        """Read on until the text was shown."""
        while text not in self.shown:
            self.shown += os.read(self._file, 4096).decode()

    def close(self) -> None:
        """Hang up: the kernel tells everybody on the terminal."""
        os.close(self._file)
        self.shell.kill()
        self.shell.wait()


@pytest.fixture
def on_terminal() -> Iterator[Callable[[str], Terminal]]:
    """Run a script, in which LOCK is a lock for the command behind it."""
    node = FakeNode()
    terminals: list[Terminal] = []
    ours = (
        f"{sys.executable} -m raftlock.cli.main lock job --ttl 60s --endpoints {node.endpoint} --"
    )

    def run(script: str) -> Terminal:
        terminals.append(Terminal(script.replace("LOCK", ours)))
        return terminals[-1]

    yield run
    for terminal in terminals:
        terminal.close()
    node.close()


def test_a_command_may_use_the_terminal_at_once(on_terminal: Callable[[str], Terminal]) -> None:
    """One that sets it, and one that reads it, in their first moment: neither stays stopped."""
    terminal = on_terminal("LOCK stty sane; echo set; LOCK head -n1; echo read")
    terminal.wait_for("set")
    terminal.type("hello\n")

    terminal.wait_for("read")


def test_a_script_has_its_terminal_after_the_command(
    on_terminal: Callable[[str], Terminal],
) -> None:
    """What comes next reads it, and so it does after a command that cannot be run."""
    terminal = on_terminal('LOCK sh -c "read a; echo first \\$a"; LOCK /; read b; echo "then $b"')
    terminal.type("one\n")
    terminal.wait_for("first one")
    terminal.type("two\n")

    terminal.wait_for("then two")


def test_ctrl_z_stops_no_command_that_reads(on_terminal: Callable[[str], Terminal]) -> None:
    """The lock would be renewed for a command that does nothing, on a terminal that nobody reads."""
    terminal = on_terminal('LOCK sh -c "read a; echo first \\$a; read b; echo then \\$b"')
    terminal.type("one\n")
    terminal.wait_for("first one")
    terminal.type("\x1atwo\n")

    terminal.wait_for("then two")


def test_a_neighbour_in_a_pipeline_does_not_stop_the_renewals(
    on_terminal: Callable[[str], Terminal], tmp_path: Path
) -> None:
    """Whoever touches the terminal from the background has its whole group stopped; the command is in another one."""
    up, go = tmp_path / "up", tmp_path / "go"
    command = f"touch {up}; while ! test -e {go}; do sleep 0.05; done"
    stops = (
        f"while ! test -e {up}; do sleep 0.05; done; kill -s TTIN $!; kill -s TTOU $!; touch {go}"
    )
    terminal = on_terminal(f"set -m; LOCK sh -c '{command}' & {stops}; wait $!; echo '<'$?'>'")
    terminal.wait_for(">")

    assert "<0>" in terminal.shown


def test_ctrl_z_does_not_leave_a_command_without_its_lock(
    on_terminal: Callable[[str], Terminal], tmp_path: Path
) -> None:
    """Ctrl-Z must not suspend the renewing process while its command keeps running; the shell sees no stopped job."""
    go = tmp_path / "go"
    script = f"echo up; while ! test -e {go}; do sleep 0.05; done"
    terminal = on_terminal(f"set -m; LOCK sh -c '{script}'; echo '<'$?'>'")
    terminal.wait_for("up")
    terminal.type("\x1a")
    terminal.wait_for("^Z")
    go.touch()
    terminal.wait_for(">")

    assert "<0>" in terminal.shown


@pytest.mark.parametrize("command", ["echo up; exec sleep 90", "read a; echo up; exec sleep 90"])
def test_one_ctrl_c_stops_a_script(on_terminal: Callable[[str], Terminal], command: str) -> None:
    """Also when the command has the terminal, and so is the only one that the kernel tells."""
    terminal = on_terminal(f"""exec bash -c 'LOCK sh -c "{command}"; exit 0'""")
    terminal.type("line\n")
    terminal.wait_for("up")
    terminal.type("\x03")

    assert terminal.shell.wait(60) == -signal.SIGINT


def test_a_command_in_a_group_of_its_own_gets_the_terminal(
    on_terminal: Callable[[str], Terminal],
) -> None:
    """The script has it back afterwards, although the command was killed."""
    reads = "import os; os.setpgid(0, 0); print('first', input()); os.kill(os.getpid(), 9)"
    terminal = on_terminal(f'LOCK {sys.executable} -c "{reads}"; read b; echo "then $b"')
    terminal.type("one\n")
    terminal.wait_for("first one")
    terminal.type("two\n")

    terminal.wait_for("then two")


def test_a_background_job_gets_the_terminal_after_fg(
    on_terminal: Callable[[str], Terminal],
) -> None:
    """Until then the shell keeps its input."""
    job = "LOCK sh -c 'echo up; read a; echo job $a'"
    terminal = on_terminal(f"set -m; {job} & read b; echo shell $b; fg")
    terminal.wait_for("up")
    terminal.type("one\n")
    terminal.wait_for("shell one")
    terminal.type("two\n")

    terminal.wait_for("job two")
