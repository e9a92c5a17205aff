"""What the tiers use in each second: CPU time, memory, traffic and JWT verifications (Linux)."""

import contextlib
import re
import subprocess
import threading
import time
import urllib.request
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator
from pathlib import Path

from bench.harness.process import children, cpu_s, own_cpu_s, rss
from bench.http_load.pool import Pool
from bench.http_load.tiers import HOST, NODE_TIERS, Tiers

type Label = tuple[str, str]
"""A quantity, and the tier or pair of tiers that it belongs to."""
type Reading = tuple[Label, Hashable, float]
"""A counter's label, the process or socket that keeps it, and its value."""

CPU, MEMORY, EVENTS = "cpu_s", "rss_bytes", "events"
TRAFFIC = {
    "bytes_received": "bytes_to",
    "bytes_sent": "bytes_back",
    "segs_in": "packets_to",
    "segs_out": "packets_back",
}
"""The counters of an accepted socket. Bytes include TLS but not TCP/IP, and packets include bare ACKs."""
_SOCKET = re.compile(r"(\S+:(\d+) +\S+:\d+) *\n(.*)")
_COUNTER = re.compile(rf" ({'|'.join(TRAFFIC)}):(\d+)")
_VERIFIED = re.compile(rb'raftlock_jwts_accepted_total\{[^}]*"verified"[^}]*\} (\S+)')


class Meter:
    """Create it in the thread that generates the load, and sample from another."""

    def __init__(self, tiers: Tiers, pool: Pool) -> None:
        self._tiers, self._pool = tiers, pool
        self._generator = time.pthread_getcpuclockid(threading.get_ident())
        self._last: dict[Hashable, float] = {}

    def sample(self, *, scrape: bool) -> dict[Label, float]:
        """Return the memory, and the growth of each counter since it was last read.

        A `scrape` costs a gateway milliseconds, so verifications are not read every time.
        """
        pids = self._tiers.pids()
        used: defaultdict[Label, float] = defaultdict(float)
        readings = [*self._cpu(pids), *self._traffic(), *self._handshakes()]
        for label, keeper, value in [*readings, *(self._verifications() if scrape else ())]:
            used[label] += value - self._last.get(keeper, 0)
            self._last[keeper] = value
        return used | {(MEMORY, tier): size for tier, size in _memory(pids).items()}

    def _cpu(self, pids: dict[str, list[int]]) -> Iterator[Reading]:
        yield (CPU, "generator"), "generator", time.clock_gettime(self._generator)
        for tier, members in pids.items():
            for pid in members:
                whole = cpu_s(pid)
                if tier in NODE_TIERS:
                    own = own_cpu_s(pid)
                    yield (CPU, "nodes' gateways"), (pid, "children"), whole - own
                yield (CPU, tier), pid, own if tier in NODE_TIERS else whole

    def _traffic(self) -> Iterator[Reading]:
        """Read the open sockets. One that has closed loses its last second."""
        paths = self._tiers.paths
        ports = " or ".join(f"sport = :{port}" for port in paths)
        command = ["ss", "-tinH", "state", "established", f"( {ports} )"]
        for ends, port, details in _SOCKET.findall(subprocess.check_output(command, text=True)):
            for name, value in _COUNTER.findall(details):
                yield (TRAFFIC[name], paths[int(port)]), (ends, name), int(value)

    def _handshakes(self) -> Iterator[Reading]:
        yield (EVENTS, "callers' TLS handshakes"), "pool", self._pool.handshakes
        # Every connection here has TLS. Those of other programs in this network namespace count too.
        names, values = re.findall(r"^Tcp: (.*)", Path("/proc/net/snmp").read_text(), re.MULTILINE)
        accepted = values.split()[names.split().index("PassiveOpens")]
        yield (EVENTS, "all TLS handshakes"), "accepted", int(accepted)

    def _verifications(self) -> Iterator[Reading]:
        tiers = self._tiers
        for port, process in zip(tiers.gateway_ports, tiers.gateways.processes, strict=True):
            url = f"https://{HOST}:{port}/metrics"
            with (
                contextlib.suppress(OSError),
                urllib.request.urlopen(url, timeout=5, context=tiers.tls) as page,
            ):
                verified = sum(map(float, _VERIFIED.findall(page.read())))
                yield (EVENTS, "JWT verifications"), (process.pid, "verified"), verified


def _memory(pids: dict[str, list[int]]) -> Counter[str]:
    sizes = Counter[str]()
    for tier, members in pids.items():
        for pid in members:
            # A child may exit meanwhile.
            with contextlib.suppress(OSError):
                below = sum(map(rss, children(pid))) if tier in NODE_TIERS else 0
                sizes.update({tier: rss(pid) - below, "nodes' gateways": below})
    return sizes
