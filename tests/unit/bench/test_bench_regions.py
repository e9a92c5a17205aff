"""The router between the regions, with socket pairs in place of TUN devices."""

import contextlib
import socket
import subprocess
import sys
import time

from bench.regions import router


def packet(to, text):
    return bytes([0x45, *[0] * 15, 10, 79, to, 1]) + text


def test_packets_are_delayed_and_those_of_a_cut_region_are_dropped():
    with contextlib.ExitStack() as stack:
        pairs = [socket.socketpair(type=socket.SOCK_DGRAM) for _ in range(3)]
        for ours, theirs in pairs:
            stack.enter_context(ours).settimeout(60)
            stack.enter_context(theirs).setblocking(False)
        regions, devices = [ours for ours, _ in pairs], [theirs.fileno() for _, theirs in pairs]
        command = [sys.executable, "-I", router.__file__, "0.05", *map(str, devices)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        process = stack.enter_context(subprocess.Popen(command, pass_fds=devices, **pipes))

        def cut(numbers):
            process.stdin.write(b"0 " + numbers + b"\n")
            process.stdout.readline()

        cut(b"2")
        sent_at = time.monotonic()
        regions[0].send(packet(2, b"dropped"))
        regions[0].send(packet(1, b"delayed"))
        assert regions[1].recv(99) == packet(1, b"delayed")
        assert time.monotonic() - sent_at >= 0.05

        cut(b"")
        regions[0].send(packet(2, b"healed"))
        assert regions[2].recv(99) == packet(2, b"healed")
