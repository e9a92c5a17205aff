"""How refusals name the quotas of a principal, and how clients explain them."""

LOCKS = "principal_locks"
WAITERS = "principal_waiters"
SESSIONS = "principal_sessions"
TTL = "principal_ttl_ms"
RATE = "principal_requests_per_second"
"""This one is a reason of OVERLOADED, so that every client backs off and retries."""
JOBS = "jobs"
"""A principal's share of `JOBS_MAX`, which no access file changes."""
NEAR_RATIO = 0.8
"""From this share of a quota, the metrics report a principal and `top` names it."""

_ADVICE = {
    LOCKS: "Release a lock or cancel a wait",
    WAITERS: "Cancel a wait, or acquire without waiting",
    SESSIONS: "Close a client or share one",
    TTL: "Use a shorter TTL",
    RATE: "Send fewer requests",
}
NAMES = tuple(_ADVICE)


def explain(quota: str, limit: int) -> str:
    """Return the message for a refusal, or "" if `quota` is not a principal's."""
    if quota not in _ADVICE:
        return ""
    return (
        f"the request exceeds this principal's quota {quota.removeprefix('principal_')} = {limit}. "
        f"{_ADVICE[quota]}, or raise the quota in the access file"
    )
