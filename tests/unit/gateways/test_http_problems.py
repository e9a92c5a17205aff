"""How HTTP presents the cluster's errors."""

import json
from typing import Any

import pytest

from raftlock.gateways.core import errors
from raftlock.gateways.core.errors import Holder
from raftlock.gateways.http.problems import KINDS, URN, problem_of

HOLDER = {"holder": {"clientId": "ann", "lockToken": 7, "acquiredAt": 5}}


@pytest.mark.parametrize(
    ("error", "kind", "extra"),
    [
        (errors.Held("why", Holder("ann", 7, 5_999)), "held", HOLDER),
        (errors.Held("why"), "held", {}),
        (errors.WaitTimedOut("why", Holder("ann", 7, 5_999)), "timeout", HOLDER),
        (errors.NotHeld("why", 7), "not-held", {"currentToken": 7}),
        (errors.NotHeld("why", 0), "not-held", {"currentToken": None}),
        (errors.ForceReleased("why"), "ending", {}),
        (errors.Cancelled("why"), "cancelled", {}),
        (
            errors.QuotaExceeded("sessions", 5),
            "quota",
            {"detail": "sessions: 5", "quota": "sessions", "limit": 5},
        ),
        (errors.Unauthenticated("why"), "unauthenticated", {}),
        (errors.Forbidden("why"), "forbidden", {}),
        (errors.AuditDisabled("why"), "not-found", {}),
        (errors.InvalidRequest("why", "ttl_ms"), "bad-request", {"field": "ttl_ms"}),
        (errors.InvalidRequest("why"), "bad-request", {}),
        (errors.NotServed(unknown=True, why="why"), "unknown", {}),
        (
            errors.NotServed(unknown=False, why="why", retry_after_ms=7),
            "unavailable",
            {"retryAfterMs": 7},
        ),
        (
            errors.Overloaded(unknown=False, why="why", retry_after_ms=7),
            "overloaded",
            {"retryAfterMs": 7},
        ),
        (errors.InvalidCredentials(unknown=False, why="why"), "unauthenticated", {}),
    ],
)
def test_each_error_has_its_problem(
    error: errors.Refused | errors.NotServed, kind: str, extra: dict[str, Any]
) -> None:
    """The body has the error's message and details, and nothing else."""
    status, title, outcome = KINDS[kind]
    common = {"type": URN + kind, "title": title, "status": status, "outcome": outcome}

    assert json.loads(problem_of(error).body()) == {
        **common,
        "detail": "why",
        "success": False,
        **extra,
    }


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (errors.GrantLost("why", 0), "not-held"),
        (errors.KeyReused("why"), "key-reused"),
        (errors.WaitUnconfirmed(unknown=True, why="why"), "unknown"),
    ],
)
def test_errors_about_the_key_name_the_header(
    error: errors.Refused | errors.NotServed, kind: str
) -> None:
    """The gateway's core does not know what HTTP calls an idempotency key."""
    problem = problem_of(error)

    assert (problem.kind, "Idempotency-Key" in problem.detail) == (kind, True)
