"""The default owner label of a client's locks."""

import getpass
import os
import socket


def default_owner() -> str:
    """Return `user@host:pid`. A user without a name appears as `uid-N`."""
    try:
        user = getpass.getuser()
    except KeyError, OSError, ImportError:
        # In a container, the UID may have no name. Windows has no UIDs.
        user = f"uid-{os.getuid()}" if hasattr(os, "getuid") else "unknown"
    return f"{user}@{socket.gethostname()}:{os.getpid()}"
