"""A bench that is told to end does, and one that cannot begin says why."""

import asyncio
import signal
import socket
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest
import uvloop

from bench import plot
from bench.__main__ import leave, main

ROOT = Path(__file__).parents[3]


def test_a_signal_while_answers_are_read_ends_the_run() -> None:
    """That is where a load generator spends most of its time."""

    class Interrupted(asyncio.Protocol):
        def data_received(self, data: bytes) -> None:
            leave(signal.SIGTERM, data)

    async def load() -> None:
        loop = asyncio.get_running_loop()
        ours, theirs = socket.socketpair()
        transport, _ = await loop.create_connection(Interrupted, sock=ours)
        with theirs:
            theirs.send(b"answer")
            theirs.setblocking(False)
            try:
                await loop.sock_recv(theirs, 1)
            finally:
                transport.close()

    with pytest.raises(SystemExit, match="143"):
        uvloop.run(load())


def test_without_its_packages_it_says_what_to_install() -> None:
    """`make cluster` installs only what a node needs."""
    run = "import runpy, sys; sys.modules['hdrh'] = None; runpy.run_module('bench', run_name='__main__')"

    done = subprocess.run([sys.executable, "-c", run], cwd=ROOT, capture_output=True, text=True)

    (line,) = done.stderr.splitlines()
    assert (done.returncode, "hdrh" in line, "make setup" in line) == (1, True, True)


@pytest.mark.usefixtures("capfd")
def test_another_broken_pipe_is_not_hidden(monkeypatch: pytest.MonkeyPatch) -> None:
    """Such as that to a server."""
    monkeypatch.setattr(plot, "run", Mock(side_effect=BrokenPipeError))

    with pytest.raises(BrokenPipeError):
        main(["plot", "any.json"])
