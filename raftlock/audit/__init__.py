"""The audit log: the committed log and its results, in segments that are identical on every node.

`segments` writes and verifies them on a node's disk, and `shipping` copies them as Parquet to one
of the `stores`. `sources` finds them in any of these places, `query` reads them as rows, and
`analysis` derives histories and reports from the rows. FORMAT.md has the byte layouts.
"""

from raftlock.audit.segments.chain import CutRule
from raftlock.audit.segments.format import AuditDamaged, Recorded
from raftlock.audit.segments.ports import AuditDisk
from raftlock.audit.segments.results import encode_results
from raftlock.audit.segments.retention import (
    DROPPED,
    Finished,
    Oldest,
    RetentionPolicy,
    RetentionResult,
)
from raftlock.audit.segments.writer import AUDIT_DIRECTORY, AuditLog

__all__ = [
    "AUDIT_DIRECTORY",
    "DROPPED",
    "AuditDamaged",
    "AuditDisk",
    "AuditLog",
    "CutRule",
    "Finished",
    "Oldest",
    "Recorded",
    "RetentionPolicy",
    "RetentionResult",
    "encode_results",
]
