"""Limits the time that all open pages together spend on the audit log, which has no index."""

import asyncio
import time
from datetime import datetime

from raftlock.gateways.web.visit import Visit
from raftlock_wire.answers import AuditPage
from raftlock_wire.requests import AuditRead

SHARE = 0.25
"""The share of the time in which pages may use the query thread. On a busy node, it sleeps for three quarters of that."""
BURST_S = 1.0
RECORDS_PER_READ = 400


class AuditBudget:
    """A token bucket of seconds. Hold `lock` while reading, and while changing what was read."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self._left_s = BURST_S
        self._at_s = time.monotonic()

    @property
    def allows(self) -> bool:
        """Return whether a read may start now."""
        now_s = time.monotonic()
        self._left_s = min(BURST_S, self._left_s + (now_s - self._at_s) * SHARE)
        self._at_s = now_s
        return self._left_s > 0

    async def read(
        self,
        visit: Visit,
        place: tuple[int, int],
        *,
        resource: str | None = None,
        prefix: str | None = None,
        operation: str | None = None,
        limit: int = RECORDS_PER_READ,
    ) -> AuditPage:
        """Read a page from (index, position) as the visitor, and charge its time."""
        request = AuditRead(0, *place, resource, prefix, None, None, operation, None, None, limit)
        began_s = time.monotonic()
        try:
            return await visit.client.page(request, visit.caller, AuditPage)
        finally:
            # A debt is limited too, so that one stall does not blind the page for minutes.
            self._left_s = max(-BURST_S / 2, self._left_s - (time.monotonic() - began_s))


def wall_us(time_of_row: str) -> int:
    """Return a record's time as Unix microseconds."""
    return round(datetime.fromisoformat(time_of_row).timestamp() * 1e6)
