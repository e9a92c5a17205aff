"""When two answers count as equal, and how a request for etcd becomes one for the other server."""

import base64
from typing import Any

from tests.etcd.api import Message

FAR_FUTURE = 1 << 62
CHOSEN_LEASES = (1, 2, 3, 255, -1, -77, (1 << 63) - 1, -(1 << 63))
ANONYMOUS = b"anonymous"
"""The name of a lock that is taken without a lease. Its key holds an id that the server chose."""

_REVISIONS = {
    "revision", "create_revision", "mod_revision", "compact_revision", "start_revision", "rev",
    "min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision",
}  # fmt: skip
_LEASES = {"ID", "lease"}
_IDENTITIES = {"cluster_id", "member_id", "raft_term"}


class Difference(AssertionError):
    """The two servers did not answer alike."""


class Equivalence:
    """Learns which revisions and lease ids correspond, and holds both servers to that."""

    def __init__(self) -> None:
        self.revisions: dict[int, int] = {}
        """From etcd's to the subject's. It preserves order."""
        self.leases = {lease: lease for lease in CHOSEN_LEASES}

    @property
    def present(self) -> int:
        """Return etcd's latest revision."""
        return max(self.revisions)

    def translate(self, value: Any, field: str = "") -> Any:
        """Return a request with the subject's revisions and lease ids in place of etcd's."""
        if isinstance(value, dict):
            return {name: self.translate(inner, name) for name, inner in value.items()}
        if isinstance(value, list):
            return [self.translate(inner) for inner in value]
        if field in _LEASES:
            return self.leases.get(value, value)
        if field in _REVISIONS and 0 < value < FAR_FUTURE:
            if value == self.present + 1:
                return self.revisions[self.present] + 1
            return self.revisions[value]
        return value

    def check(self, expected: Any, actual: Any, field: str = "answer") -> None:
        """Raise Difference unless the subject's answer is equivalent to etcd's."""
        if type(expected) is not type(actual):
            raise Difference(f"{field}: {actual!r} instead of {expected!r}")
        if isinstance(expected, dict):
            expected, actual = _comparable(expected), _comparable(actual)
            if expected.keys() != actual.keys():
                raise Difference(f"{field}: the fields {sorted(actual)}, not {sorted(expected)}")
            for name in expected:
                self.check(expected[name], actual[name], name)
        elif isinstance(expected, list):
            if len(expected) != len(actual):
                raise Difference(f"{field}: {len(actual)} items instead of {len(expected)}")
            if field == "leases":
                # etcd lists them by deadline, and promises no order.
                expected = sorted(expected, key=lambda one: self.leases.get(int(one["ID"]), 0))
                actual = sorted(actual, key=lambda one: int(one["ID"]))
            for pair in zip(expected, actual, strict=True):
                self.check(*pair, field)
        elif field in _REVISIONS:
            self._match_revisions(int(expected), int(actual))
        elif field in _LEASES:
            self._match_leases(int(expected), int(actual))
        elif field == "key" and _anonymous_lease(expected) and _anonymous_lease(actual):
            self._match_leases(_anonymous_lease(expected), _anonymous_lease(actual))
        elif field not in _IDENTITIES and expected != actual:
            raise Difference(f"{field}: {actual!r} instead of {expected!r}")

    def _match_revisions(self, expected: int, actual: int) -> None:
        if self.revisions.get(expected) == actual:
            return
        for theirs, ours in self.revisions.items():
            if (theirs < expected, theirs > expected) != (ours < actual, ours > actual):
                raise Difference(f"revision {expected} is {actual}, although {theirs} was {ours}")
        self.revisions[expected] = actual

    def _match_leases(self, expected: int, actual: int) -> None:
        is_new = expected not in self.leases and actual not in self.leases.values()
        if not is_new and self.leases.get(expected) != actual:
            raise Difference(f"lease {expected} is {actual}, which contradicts {self.leases}")
        self.leases[expected] = actual


def _anonymous_lease(key: str) -> int:
    name, _, lease = base64.b64decode(key).partition(b"/")
    return int(lease, 16) if name == ANONYMOUS else 0


def _comparable(message: Message) -> Message:
    """Return a message without what may differ between two correct servers."""
    message = dict(message)
    if "grantedTTL" in message:
        message["TTL"] = 0 < int(message.get("TTL", 0)) <= int(message["grantedTTL"])
    if "keys" in message:
        # etcd lists a lease's keys in the order of a hash map.
        message["keys"] = sorted(message["keys"])
    return message
