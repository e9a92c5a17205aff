"""The audit log: the committed log with its results, in segments that are the same bytes on every node (decision 15).

FORMAT.md has the bytes. `format`, `results`, `chain`, `shelf`, `log` and `verify` are pure: they reach the system through ports, and run in
the simulator. `reader` reads a directory beside a running node, `names` says what a record means.
"""

from raftlock.audit.segments.chain import CutRule
from raftlock.audit.segments.format import AuditDamaged, Recorded
from raftlock.audit.segments.results import encode_results
from raftlock.audit.segments.retention import DROPPED, AuditDisk, Finished, Held, Keep, Oldest
from raftlock.audit.segments.writer import AUDIT_DIRECTORY, AuditLog

__all__ = [
    "AUDIT_DIRECTORY",
    "DROPPED",
    "AuditDamaged",
    "AuditDisk",
    "AuditLog",
    "CutRule",
    "Finished",
    "Held",
    "Keep",
    "Oldest",
    "Recorded",
    "encode_results",
]
