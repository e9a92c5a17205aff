"""What the store had of a node's audit when a shipper last saw it, kept for a start while the store is away.

Without it the node would drop, or refuse acquires for, what was shipped long ago. It must not know who ships.
"""

import json
from contextlib import suppress

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.audit.stores.whole_file import whole_file
from raftlock.server.config.load import ServerConfig

SHIPPED = "shipped.json"

type Spans = tuple[tuple[int, int], ...]
"""First and last indexes."""


class ShippedFile:
    """The file of one node. One thread at a time may use it."""

    def __init__(self, config: ServerConfig) -> None:
        self._path = config.data_dir / AUDIT_DIRECTORY / SHIPPED
        self._place = {"tier": config.audit_tier, "endpoint": config.audit_endpoint}

    def read(self) -> Spans | None:
        """Return what was kept; None: nothing that can be read, or of another store."""
        try:
            said = json.loads(self._path.read_bytes())
            spans = tuple((int(first), int(last)) for first, last in said.pop("spans"))
        except OSError, ValueError, LookupError, TypeError, AttributeError:
            return None
        return spans if said == self._place else None

    def write(self, spans: Spans) -> None:
        """Replace what was kept. Without room it stays: what was shipped once is still there."""
        # Not synced: after a power cut there may be none, and then nothing is known.
        with suppress(OSError), whole_file(self._path) as file:
            file.write(json.dumps({**self._place, "spans": spans}).encode())
