"""Who force-released the latest grants, and why, so that their holders can be told."""

from collections.abc import Iterable
from itertools import islice

from raftlock_wire import limits
from raftlock_wire.answers import Forcing

type _Key = tuple[str, int, bool]


class Forcings:
    """A bounded record, by resource and token. It does not count towards the table's size."""

    def __init__(self) -> None:
        self.kept: dict[_Key, Forcing] = {}
        """The oldest first, and by whether it is the grant's second: one may block its renewals, and one end it."""
        self._by_resource: dict[str, dict[_Key, Forcing]] = {}

    def add(self, resources: Iterable[str], forcing: Forcing, *, replaces: bool = False) -> None:
        """Remember a forcing under each name of its grant."""
        for resource in resources:
            first = (resource, forcing.token, False)
            if replaces and first in self.kept:
                self._forget(first)
            key = (resource, forcing.token, first in self.kept)
            self.kept[key] = self._by_resource.setdefault(resource, {})[key] = forcing
            if len(self.kept) > limits.FORCINGS_KEPT_MAX:
                self._forget(next(iter(self.kept)))

    def _forget(self, key: _Key) -> None:
        resource, _, _ = key
        del self.kept[key], self._by_resource[resource][key]
        if not self._by_resource[resource]:
            del self._by_resource[resource]

    def get(self, resource: str, token: int) -> Forcing | None:
        """Return the latest forcing of a grant, if it is remembered."""
        return self.kept.get((resource, token, True)) or self.kept.get((resource, token, False))

    def latest(self, resource: str) -> list[Forcing]:
        """Return the latest forcings of a resource, the newest first."""
        found = reversed(self._by_resource.get(resource, {}).values())
        return list(islice(found, limits.FORCINGS_SHOWN_MAX))
