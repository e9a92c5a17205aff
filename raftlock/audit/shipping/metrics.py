"""The shipper's metrics, as a file for node_exporter's textfile collector."""

from dataclasses import dataclass
from pathlib import Path

from raftlock.audit.shipping.shipper import Lag
from raftlock.audit.stores.whole_file import whole_file


@dataclass(slots=True)
class ShipMetrics:
    """A shipper's counters since it started."""

    shipped: int = 0
    failures: int = 0
    conflicts: int = 0
    passed_s: float = 0.0
    """When the last complete pass ended; 0 if none has."""
    lag: Lag | None = None
    """The last known lag, which is kept during an outage."""

    def write(self, path: Path, lag: Lag | None, *, now_s: float) -> None:
        """Replace the metrics file atomically."""
        self.lag = lag or self.lag
        # World-readable, because node_exporter runs as another user.
        with whole_file(path, mode=0o666) as file:
            file.write(self.text(now_s).encode())

    def text(self, now_s: float) -> str:
        """Return the metrics in Prometheus text format."""
        values = [
            ("shipped_total", "counter", "Segments that this process shipped.", self.shipped),
            ("failures_total", "counter", "Passes that failed because the object store was unavailable.", self.failures),
            ("conflicts_total", "counter", "Objects in the store that conflict with this node's segments.", self.conflicts),
            ("last_pass_timestamp_seconds", "gauge", "Unix time of the last completed pass.", self.passed_s),
        ]  # fmt: skip
        if self.lag is not None:
            behind_s = max(0.0, now_s - self.lag.since_us / 1e6) if self.lag.segments else 0.0
            values += [
                (
                    "lag_segments",
                    "gauge",
                    "Finished segments waiting to be shipped.",
                    self.lag.segments,
                ),
                (
                    "lag_bytes",
                    "gauge",
                    "Size of the segments waiting to be shipped.",
                    self.lag.size,
                ),
                (
                    "lag_seconds",
                    "gauge",
                    "Age of the oldest segment waiting to be shipped.",
                    round(behind_s, 3),
                ),
            ]
        lines = []
        for name, kind, what, value in values:
            full = f"raftlock_audit_ship_{name}"
            lines += [f"# HELP {full} {what}", f"# TYPE {full} {kind}", f"{full} {value}"]
        return "\n".join(lines) + "\n"
