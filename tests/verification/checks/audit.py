"""End-of-run checks of the audit logs: hash chains verify, and all nodes' segments are identical."""

from collections.abc import Mapping

from raftlock.audit.segments.format import parse_name
from raftlock.audit.segments.verify import Report, verify
from tests.verification.checks.invariants import Violation
from tests.verification.disks.simulated import SimDisk
from tests.verification.sim.world.node import AUDIT_RULE, SimNode


class SimSource:
    """Adapts a simulated disk to the `Source` that `verify` reads."""

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk

    def list(self) -> list[str]:
        """Return the names of all files."""
        return self._disk.list()

    def read(self, name: str) -> bytes:
        """Return a file's contents."""
        return self._disk.pread(name, 0, self._disk.size(name))


def check_audit(nodes: Mapping[int, SimNode]) -> dict[int, Report]:
    """Raise Violation unless every audit log verifies and all copies of each segment are identical."""
    reports: dict[int, Report] = {}
    segments: dict[int, tuple[int, str, bytes]] = {}
    for node_id, node in nodes.items():
        source = SimSource(node.audit_disk)
        reports[node_id] = report = verify(source)
        # A torn open segment is repaired at startup, so it stays torn on a node that is down.
        damages = [d for d in report.damages if node.up or not d.file.endswith(".open")]
        if damages:
            raise Violation("audit verifies", f"n{node_id}: {damages[0]}")
        for first, last, reason in report.gaps:
            # Only installing a snapshot may leave a gap. If a crash follows the install at once,
            # the node cannot tell the cause and reports damage.
            if reason != "snapshot" and not (reason == "damage" and node.got_snapshot):
                raise Violation("audit verifies", f"n{node_id}: gap {first} to {last}: {reason}")
        for name in source.list():
            parsed = parse_name(name)
            if parsed is None or parsed[2] != "seg":
                continue
            data = source.read(name)
            other, other_name, known = segments.setdefault(parsed[0], (node_id, name, data))
            if (other_name, known) != (name, data):
                raise Violation(
                    "same audit", f"{name} of n{node_id} differs from {other_name} of n{other}"
                )
    if not segments and (walls := _walls_us(nodes)) and _windows(walls) > 1:
        raise Violation(
            "audit goes on",
            f"no node has finished an audit segment, from wall time {walls[0]} to {walls[-1]} us",
        )
    return reports


def _walls_us(nodes: Mapping[int, SimNode]) -> list[int]:
    """Return the wall times of a node's applied log entries, for the node that spans most windows.

    A run may cover only one segment window, if commits were blocked for long or the leader's wall
    clock was set back.
    """
    found: list[int] = []
    for node in nodes.values():
        if node.replica is not None:
            entries = node.replica.raft.state.log.all_entries()
            walls = [e.wall_us for e in entries if e.index <= node.replica.applied_index]
            found = max(found, walls, key=_windows)
    return found


def _windows(walls_us: list[int]) -> int:
    return len({wall_us // AUDIT_RULE.span_us for wall_us in walls_us})
