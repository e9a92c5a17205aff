"""A file that a command writes is whole, or what was there before, and stays of its kind."""

import os
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftlock.audit.stores.whole_file import whole_file
from raftlock.cli.main import main
from tests.unit.audit.ship_kit import node


def write_half(path: Path) -> None:
    """Write to a disk that is full before the end."""
    with whole_file(path) as file:
        file.write(b"half of to")
        raise OSError("full")


def test_failed_write_keeps_the_old_file(tmp_path: Path) -> None:
    """Nobody finds half a file, nor one under another name."""
    path = tmp_path / "report.html"
    path.write_bytes(b"yesterday's")

    with pytest.raises(OSError, match="full"):
        write_half(path)

    assert {p.name: p.read_bytes() for p in tmp_path.iterdir()} == {"report.html": b"yesterday's"}


def test_report_replaces_the_previous_file(tmp_path: Path) -> None:
    """Who has the old page open reads on in it: it is not emptied and written over."""
    node(tmp_path / "audit")
    page = tmp_path / "report.html"
    page.write_bytes(b"yesterday's")

    with page.open("rb") as opened:
        arguments = ["audit", "report", "--data", str(tmp_path), "--html", str(page)]
        result = CliRunner().invoke(main, arguments)
        old = opened.read()

    assert (result.exit_code, old, b"<html" in page.read_bytes()) == (0, b"yesterday's", True)


def test_symlink_is_preserved(tmp_path: Path) -> None:
    """An anchor file may be a link to where it is safe: what is noted must go there."""
    there, link = tmp_path / "elsewhere", tmp_path / "anchor"
    there.write_bytes(b"old")
    link.symlink_to(there)

    with whole_file(link) as file:
        file.write(b"new")

    assert (link.is_symlink(), there.read_bytes()) == (True, b"new")


@pytest.mark.parametrize(
    "command", [("query", "--format", "csv", "--out"), ("report", "--html")], ids=lambda c: c[0]
)
def test_a_pipe_is_written_to_and_not_replaced(tmp_path: Path, command: tuple[str, ...]) -> None:
    """So is a device: whoever had `--out /dev/null` done as root had a plain file there afterwards."""
    node(tmp_path / "audit")
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    try:
        # What is written must fit into the pipe, which nobody empties meanwhile.
        until = ("--until", "2026-11-25T11:00:00Z")
        result = CliRunner().invoke(
            main, ["audit", *command, str(pipe), "--data", str(tmp_path), *until]
        )
        written = os.read(reader, 1 << 16)
    finally:
        os.close(reader)

    assert (result.exit_code, pipe.is_fifo(), written != b"") == (0, True, True)
