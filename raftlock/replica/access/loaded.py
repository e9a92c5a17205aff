"""Which access file this node and the gateways that are linked to it have loaded."""

from typing import Any

from raftlock.replica.access.authorization import Access, Rights
from raftlock_wire.messages import ACCESS_HIDDEN
from raftlock_wire.requests import ReportAccess

GATEWAYS_LISTED_MAX = 256


class LoadedFiles:
    """The latest report of each link."""

    def __init__(self) -> None:
        self._reports: dict[int, tuple[str, str, bool]] = {}

    def reported(self, conn_id: int, report: ReportAccess) -> None:
        """Record a gateway worker's report."""
        self._reports[conn_id] = report.name, report.fingerprint, report.reload_failed

    def closed(self, conn_id: int) -> None:
        """Forget a connection."""
        self._reports.pop(conn_id, None)

    def status(self, access: Access | None, rights: Rights | None) -> dict[str, Any]:
        """Return the values for NODE_STATUS, as a client with these rights may see them."""
        if access is None:
            return {}
        # Whoever knows the rest of a file could test guesses of a weak key against its fingerprint.
        shows = rights is None or rights.members
        own = access.fingerprint if shows else ACCESS_HIDDEN
        gateways = {
            (name, fingerprint if shows else ACCESS_HIDDEN, failed)
            for name, fingerprint, failed in self._reports.values()
        }
        # Those that are in order are the ones to leave out.
        listed = sorted(gateways, key=lambda one: (one[1:] == (own, False), one))
        return {"access": own, "gateways": listed[:GATEWAYS_LISTED_MAX]}
