"""Tells the nodes which access file a worker has loaded, for `raftlock status`."""

import os
import re
import socket

from raftlock.client.net.router import Router as Links
from raftlock.gateways.cluster.router import Router
from raftlock.gateways.order import Order
from raftlock_wire.requests import ReportAccess


class AccessReporter:
    """A node's own worker reports to that node, and a separate gateway's to every shard."""

    def __init__(self, order: Order, router: Router, links: Links) -> None:
        self._router = router
        self._links = links
        self._name = _name_of(order) if order.is_separate else ""
        self._told: dict[int, tuple[object, ReportAccess]] = {}
        """By shard: the connection, and the last report on it."""

    def report(self, fingerprint: str, *, reload_failed: bool) -> None:
        """Send a report on each link that has not had it."""
        report = ReportAccess(0, self._name, fingerprint, reload_failed)
        for shard in range(self._links.count):
            if self._router.own not in (None, shard):
                continue
            wire = self._links.channel(shard).link.wire
            if wire is not None and self._told.get(shard) != (wire, report):
                self._told[shard] = wire, report
                self._router.link(shard).tell(report)


def _name_of(order: Order) -> str:
    """Return HOST:PORT, which is the same for all workers of a gateway."""
    host = re.sub(r"[^\w.-]", "_", socket.gethostname()[:100], flags=re.ASCII)
    with socket.socket(
        fileno=os.dup([*order.http_fds, *order.etcd_fds, *order.redis_fds][0])
    ) as listening:
        return f"{host}:{listening.getsockname()[1]}"
