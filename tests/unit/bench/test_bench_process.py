"""A process's figures include its children, as a node's include its gateway."""

import subprocess
import sys

from bench.harness.process import cpu_s, own_cpu_s, peak_rss, rss

CHILD = """
import sys, time
kept = b"x" * 50_000_000
while time.process_time() < 0.3:
    pass
print(flush=True)
sys.stdin.readline()
"""
PARENT = f"""
import subprocess, sys
subprocess.run([sys.executable, "-S", "-c", {CHILD!r}])
print(flush=True)
sys.stdin.readline()
"""


def test_cpu_time_and_memory_include_children():
    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-S", "-c", PARENT], bufsize=0, **pipes) as parent:
        parent.stdout.readline()
        assert min(rss(parent.pid), peak_rss(parent.pid)) > 50e6
        assert cpu_s(parent.pid) - own_cpu_s(parent.pid) > 0.25

        parent.stdin.write(b"\n")
        parent.stdout.readline()
        # The child has exited: its memory is free, but its CPU time was spent.
        assert rss(parent.pid) < 50e6
        assert cpu_s(parent.pid) - own_cpu_s(parent.pid) > 0.25
