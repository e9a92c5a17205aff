"""Which of the two builds this process runs (docs/operations.md#the-compiled-build)."""

from importlib.machinery import EXTENSION_SUFFIXES

from raftlock.replica import replica


def build_name() -> str:
    """Return "compiled" or "plain". A build has all of its compiled modules or none, so one of them tells."""
    return "compiled" if replica.__file__.endswith(tuple(EXTENSION_SUFFIXES)) else "plain"
