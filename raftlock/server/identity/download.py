"""Gets the bytes of an issuer's JWKS from a file or URL, within a deadline. Everything here blocks.

A child process does the work, because a thread that waits for a name server or a file system cannot be ended.
"""

import contextlib
import marshal
import subprocess
import sys

from raftlock.replica.access.principals import Issuer
from raftlock.server.identity import fetch

DOWNLOAD_TIMEOUT_S = 10.0
"""It leaves time to try a second name server or address."""
KILL_TIMEOUT_S = 1.0
UNKILLABLE_MAX = 8
"""For one issuer. Some hung file systems keep even a killed process waiting."""

_killed: dict[str, list[subprocess.Popen[bytes]]] = {}


def download(issuer: Issuer) -> bytes:
    """Return the JWKS, or enough of it to show that it is too large. Raise ValueError."""
    killed = _killed[issuer.name] = [p for p in _killed.get(issuer.name, ()) if p.poll() is None]
    if len(killed) >= UNKILLABLE_MAX:
        raise ValueError(f"{UNKILLABLE_MAX} earlier attempts still wait for a file")
    # Not on the command line, since a URL's query may hold a credential.
    order = marshal.dumps((issuer.jwks, issuer.jwks_ca, issuer.jwks_token_file))
    # Any client can have a file reloaded twice a second. That needs no packages, and starts faster without.
    flags = "-P" if issuer.has_url else "-PS"
    try:
        # This uses vfork, so a large node is not copied. Its own process group keeps Ctrl-C from the child.
        child = subprocess.Popen(
            [sys.executable, flags, fetch.__file__],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            process_group=0,
        )
    except OSError as error:
        raise ValueError(f"no process can be started to load it: {error.strerror}") from None
    try:
        output, _ = child.communicate(order, DOWNLOAD_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        child.kill()
        killed.append(child)
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.communicate(timeout=KILL_TIMEOUT_S)
        raise ValueError(f"timed out after {DOWNLOAD_TIMEOUT_S:g} s") from None
    if child.returncode == fetch.EXPLAINED:
        raise ValueError(output.decode())
    if child.returncode:
        raise ValueError(f"the process that loads it ended with code {child.returncode}")
    return output
