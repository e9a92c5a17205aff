"""Finds RAFTLOCK_ environment variables that nothing reads, which are probably misspelled settings."""

import difflib
import re
from collections.abc import Iterable, Mapping

from raftlock.server.config.schema import SETTINGS

PREFIX = "RAFTLOCK_"
OTHERS = frozenset(
    {
        "RAFTLOCK_CONFIG", "RAFTLOCK_ENDPOINTS", "RAFTLOCK_HTTP_ENDPOINTS", "RAFTLOCK_TIMEOUT", "RAFTLOCK_TOKEN", "RAFTLOCK_RESOURCE",
        "RAFTLOCK_ACCESS_KEY", "RAFTLOCK_ACCESS_KEY_FILE", "RAFTLOCK_ADVERTISE", "RAFTLOCK_VECTORS", "RAFTLOCK_TEST_S3",
    }
)  # fmt: skip
"""Variables of other commands, the compose file, tests and tools, which a node may inherit."""
_OF_A_SERVICE = re.compile(r"RAFTLOCK_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_\w+)?)")
"""Kubernetes sets these in every container of a namespace that has a service named raftlock."""


def unread(environment: Iterable[str] | Mapping[str, str]) -> list[tuple[str, str]]:
    """Return each unknown variable with the closest known one, or with "" if none is close."""
    known = [setting.variable.removeprefix(PREFIX) for setting in SETTINGS] + ["CONFIG"]
    found = []
    for name in sorted(environment):
        rest = name.removeprefix(PREFIX)
        if rest == name or rest in known or name in OTHERS or _OF_A_SERVICE.fullmatch(name):
            continue
        near = difflib.get_close_matches(rest, known, 1)
        found.append((name, PREFIX + near[0] if near else ""))
    return found
