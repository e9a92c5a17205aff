"""A linearizability checker for lock histories (Wing and Gong 1993; Lowe 2017).

`python -m tests.verification.linearizability FILE` checks a history in JSON Lines. The checker shares
no code with the service, and sees only what clients observed.
"""

from tests.verification.linearizability.check import (
    Report,
    check_history,
    check_lock,
    linked_groups,
)
from tests.verification.linearizability.history import (
    Claim,
    HistoryError,
    Operation,
    Outcome,
    operations,
    read_history,
)
from tests.verification.linearizability.search import Limits, Verdict

__all__ = [
    "Claim",
    "HistoryError",
    "Limits",
    "Operation",
    "Outcome",
    "Report",
    "Verdict",
    "check_history",
    "check_lock",
    "linked_groups",
    "operations",
    "read_history",
]
