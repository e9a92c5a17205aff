"""Whole programs that use a client, each in a process of its own."""

import subprocess
import sys
import textwrap

from tests.unit.client.fake_node import FakeNode


def run_program(
    node: FakeNode, source: str, *, prelude: str = ""
) -> subprocess.CompletedProcess[str]:
    """Run a program to its end, with ResourceWarnings shown. `NODE` is the node's endpoint; `prelude` precedes the import."""
    head = f"from raftlock.client import *\nNODE = {node.endpoint!r}\n"
    program = textwrap.dedent(prelude) + "\n" + head + textwrap.dedent(source)
    command = [sys.executable, "-W", "always::ResourceWarning", "-c", program]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def output_of(node: FakeNode, source: str, *, prelude: str = "") -> str:
    """Return what a program prints that must end well, with nothing on stderr."""
    done = run_program(node, source, prelude=prelude)
    assert (done.returncode, done.stderr) == (0, ""), done.stderr
    return done.stdout.strip()
