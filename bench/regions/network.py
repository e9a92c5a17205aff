"""Regions as anonymous network namespaces, whose only link is a router that delays packets.

TCP runs end to end, so handshakes, slow start and retransmissions cost what they would between real
regions. The host's own network is not touched.
"""

import asyncio
import contextlib
import fcntl
import os
import struct
import subprocess
import sys
from collections.abc import Awaitable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import uvloop

from bench.harness.namespaces import Namespace
from bench.harness.servers import Place

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x4004_54CA, 0x0001, 0x1000
MTU = 8_500
"""Jumbo frames, as between the regions of a cloud. They also keep the router's CPU time small."""


class Region:
    """A namespace, and a thread in it whose event loop runs the region's clients."""

    def __init__(self, number: int, stack: contextlib.ExitStack) -> None:
        self.number = number
        self._namespace = stack.enter_context(contextlib.closing(Namespace()))
        self.place = Place(f"10.79.{number}.1", self._namespace.prefix)
        with self._namespace.entered():
            self.device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        stack.callback(os.close, self.device)
        fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI))
        self._namespace.run("ip", "addr", "add", f"{self.place.host}/16", "dev", "wan")
        self._namespace.run("ip", "link", "set", "wan", "mtu", str(MTU), "txqlen", "10000", "up")
        self._loop = uvloop.new_event_loop()
        self._over = asyncio.Event()
        stack.enter_context(ThreadPoolExecutor(1)).submit(self._serve)
        stack.callback(self._loop.call_soon_threadsafe, self._over.set)

    def _serve(self) -> None:
        with self._namespace.entered(), asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._over.wait())

    def run[T](self, job: Coroutine[Any, Any, T]) -> Awaitable[T]:
        """Start a coroutine in this region. The caller's event loop can await the result."""
        return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(job, self._loop))


class WideArea:
    """The regions, and the faults of the network between them."""

    def __init__(self, regions: list[Region], router: subprocess.Popen[bytes]) -> None:
        self.regions = regions
        self._router = router

    def disturb(self, *, loss: float = 0.0, cut: Region | None = None) -> None:
        """Lose a share of all packets, or all those of one region. Without arguments, heal."""
        assert self._router.stdin is not None
        assert self._router.stdout is not None
        self._router.stdin.write(f"{loss} {cut.number if cut else ''}\n".encode())
        self._router.stdout.readline()


@contextlib.contextmanager
def wide_area(count: int, *, round_trip_s: float) -> Iterator[WideArea]:
    """Create regions that are equally far apart. Raise OSError without TUN devices."""
    with contextlib.ExitStack() as stack:
        regions = [Region(number, stack) for number in range(count)]
        devices = [region.device for region in regions]
        program = Path(__file__).with_name("router.py")
        command = [sys.executable, "-I", str(program), str(round_trip_s / 2), *map(str, devices)]
        pipe = subprocess.PIPE
        router = subprocess.Popen(command, bufsize=0, stdin=pipe, stdout=pipe, pass_fds=devices)
        network = WideArea(regions, stack.enter_context(router))
        network.disturb()
        yield network
