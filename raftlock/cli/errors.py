"""Explanations and hints for connection failures."""

import asyncio

from raftlock.client.net.connection import CLOSED, why_unreached
from raftlock.client.net.reconnect import NO_LEADER

NO_CLUSTER = "this node has no cluster yet"
"""A node's message to clients before it has joined a cluster."""
KEY_HINT = (
    "check --access-key-file or RAFTLOCK_ACCESS_KEY, and that every node has the same access file"
)
BOOTSTRAP_HINT = (
    "a node with `peers` logs what it waits for; form a cluster with `raftlock bootstrap` if it is new, "
    "use `raftlock recover` if it has lost its data, or join an existing one with `raftlock members add`"
)
MAJORITY_HINT = "check --endpoints, and run `raftlock status` to see whether a majority of the nodes is up and healthy"
UNREACHED_HINT = (
    "check --endpoints or RAFTLOCK_ENDPOINTS, or start a local cluster with `raftlock dev`"
)


def explain_failure(error: Exception, address: str, timeout_s: float) -> str:
    """Explain a failed status request, without repeating the node's address."""
    if isinstance(error, TimeoutError) and not error.errno:
        return f"it did not answer within {timeout_s:g} s"
    if isinstance(error, OSError):
        return why_unreached(error)
    if isinstance(error.__cause__, asyncio.IncompleteReadError):
        return CLOSED
    text = str(error)
    return text.removeprefix(f"{address}: ")


def hint(text: str) -> str:
    """Return the hint for an error that says that no node could serve a request."""
    # A node without a leader is a member of some cluster, so bootstrapping would create a second one.
    return BOOTSTRAP_HINT if NO_CLUSTER in text and NO_LEADER not in text else MAJORITY_HINT
