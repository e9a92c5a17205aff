"""The line that a person sees while something takes longer."""

import io
import re
import socket
import sys
import time
from pathlib import Path

import pytest

from raftlock.audit.segments.reader import Directory
from raftlock.cli import progress as module
from raftlock.cli.main import main
from raftlock.cli.progress import Progress
from tests.unit.audit.ship_kit import node


class Terminal(io.StringIO):
    """A terminal, or a pipe."""

    def __init__(self, *, is_terminal: bool) -> None:
        super().__init__()
        self.is_terminal = is_terminal

    def isatty(self) -> bool:
        """Return which of both."""
        return self.is_terminal


def test_progress_shows_task_elapsed_time_and_reason() -> None:
    """The line has the time so far, the whole if that is known, and the detail."""
    known, unknown = Progress("waiting for 'x'", of_s=300), Progress("measuring")
    known.detail = "held by 'a', 2 waiting"

    assert (known.line(12.4), unknown.line(3)) == (
        "waiting for 'x' (12 of 300 s; held by 'a', 2 waiting)",
        "measuring (3 s)",
    )


@pytest.mark.parametrize("is_terminal", [True, False])
def test_it_draws_on_a_terminal_only(monkeypatch: pytest.MonkeyPatch, is_terminal: bool) -> None:
    """On a terminal the line is drawn and wiped; into a pipe nothing is written."""
    monkeypatch.setattr(module, "SHOW_AFTER_S", 0.0)
    monkeypatch.setattr(module, "DRAW_EVERY_S", 0.001)
    monkeypatch.setenv("TERM", "xterm")
    terminal = Terminal(is_terminal=is_terminal)
    monkeypatch.setattr(sys, "stderr", terminal)

    with Progress("measuring"):
        while is_terminal and "measuring" not in terminal.getvalue():
            pass

    wiped = terminal.getvalue().endswith("\r\x1b[K")
    assert (wiped, terminal.getvalue() == "") == (is_terminal, not is_terminal)


def test_fast_operation_shows_no_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    """Before a second has passed there is nothing to see."""
    monkeypatch.setattr(module, "SHOW_AFTER_S", 3600.0)
    terminal = Terminal(is_terminal=True)
    monkeypatch.setattr(sys, "stderr", terminal)

    with Progress("measuring"):
        pass

    assert terminal.getvalue() == ""


def impatient(monkeypatch: pytest.MonkeyPatch) -> Terminal:
    """Make stderr a terminal on which everything takes long enough to be shown."""
    terminal = Terminal(is_terminal=True)
    monkeypatch.setattr(module, "SHOW_AFTER_S", 0.0)
    monkeypatch.setattr(module, "DRAW_EVERY_S", 0.001)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys, "stderr", terminal)
    return terminal


@pytest.mark.parametrize(
    "arguments",
    [("get", "x"), ("renew", "x", "--token", "1"), ("release", "x", "--token", "1"), ("check", "x", "--token", "1"),
     ("list",), ("force-release", "x", "--reason", "r"), ("members", "list"), ("members", "remove", "1", "--reason", "r"), ("status",),
     ("audit", "tail")],
    ids=" ".join,
)  # fmt: skip
def test_slow_cluster_shows_progress(
    arguments: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A person sees that nodes are asked; the line is wiped before what went wrong is written."""
    terminal = impatient(monkeypatch)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(SystemExit) as ended:
            main([*arguments, "--endpoints", endpoint, "--timeout", "500ms"])

    shown, _, said = terminal.getvalue().rpartition("\r\x1b[K")
    assert ended.value.code == 69
    assert "waiting for the cluster (0 of 0.5 s)" in shown
    assert said.startswith("raftlock: ")


def test_a_healthcheck_shows_that_it_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    """One node is asked, and named."""
    terminal = impatient(monkeypatch)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(SystemExit) as ended:
            main(["healthcheck", "--endpoint", endpoint, "--timeout", "300ms"])

    shown, _, said = terminal.getvalue().rpartition("\r\x1b[K")
    assert ended.value.code == 1
    assert f"waiting for the node at {endpoint} (0 of 0.3 s)" in shown
    assert said == f"raftlock: {endpoint}: it did not answer within 0.3 s\n"


def test_a_long_audit_shows_how_far_it_is_verified(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Ten gigabytes take minutes: a person sees how many segments are done."""
    terminal = impatient(monkeypatch)
    names = [name for *_, name in node(tmp_path / "audit").segments()]
    shown = f" s; 3 of {len(names)} segments)"
    read = Directory.read

    def slow_read(directory: Directory, name: str) -> bytes:
        # The fourth takes until a person has seen that three are done.
        while name == names[3] and shown not in terminal.getvalue():
            time.sleep(0.001)
        return read(directory, name)

    monkeypatch.setattr(Directory, "read", slow_read)

    main(["audit", "verify", "--data", str(tmp_path)], standalone_mode=False)

    assert re.search(rf"verifying \(\d+{re.escape(shown)}", terminal.getvalue())
    assert terminal.getvalue().endswith("\r\x1b[K")
