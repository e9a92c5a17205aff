"""How people see a client that was not given a name: who runs it, where, and in which process."""

import getpass
import os
import socket


def default_owner() -> str:
    """Return user@host:pid; a user id without a name is `uid-` and its number."""
    try:
        user = getpass.getuser()
    except KeyError, OSError, ImportError:
        # A container's user id may have no name; Windows has no such id.
        user = f"uid-{os.getuid()}" if hasattr(os, "getuid") else "unknown"
    return f"{user}@{socket.gethostname()}:{os.getpid()}"
