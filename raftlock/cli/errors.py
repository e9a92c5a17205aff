"""Why a node could not be asked, in words. It must not know what was to be asked."""

import asyncio

from raftlock.client.net.connection import CLOSED, why_unreached

NO_CLUSTER = "this node has no cluster yet"
"""What a node says to a client before it is part of a cluster."""
KEY_HINT = (
    "check --access-key-file or RAFTLOCK_ACCESS_KEY, and that every node has the same access file"
)
BOOTSTRAP_HINT = (
    "form a cluster with `raftlock bootstrap`, or join an existing one with `raftlock members add`"
)
MAJORITY_HINT = "check --endpoints, and run `raftlock status` to see whether a majority of the nodes is up and healthy"
UNREACHED_HINT = (
    "check --endpoints or RAFTLOCK_ENDPOINTS, or start a local cluster with `raftlock dev`"
)


def trouble_of(error: Exception, address: str, timeout_s: float) -> str:
    """Return why one node did not say how it is. The address is left out: the reader has it already."""
    if isinstance(error, TimeoutError) and not error.errno:
        return f"it did not answer within {timeout_s:g} s"
    if isinstance(error, OSError):
        return why_unreached(error)
    if isinstance(error.__cause__, asyncio.IncompleteReadError):
        return CLOSED
    text = str(error)
    return text.removeprefix(f"{address}: ")


def hint(text: str) -> str:
    """Return what may help where no node served."""
    return BOOTSTRAP_HINT if NO_CLUSTER in text else MAJORITY_HINT
