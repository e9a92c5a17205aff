"""Tells the compiled build from the plain one."""

from importlib.machinery import EXTENSION_SUFFIXES

from raftlock.replica import replica


def build_name() -> str:
    """Return "compiled" or "plain". A build compiles all eligible modules or none, so checking one is enough."""
    return "compiled" if replica.__file__.endswith(tuple(EXTENSION_SUFFIXES)) else "plain"
