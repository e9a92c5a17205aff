"""Who force-released the latest grants, and why, so that their holders can be told."""

from collections.abc import Iterable
from itertools import islice

from raftlock_wire import limits
from raftlock_wire.answers import Forcing


class Forcings:
    """A bounded record, by resource and token. It does not count towards the table's size."""

    def __init__(self) -> None:
        self.kept: dict[tuple[str, int, bool], Forcing] = {}
        """The oldest first, and by whether it is the grant's second: one may block its renewals, and one end it."""

    def add(self, resources: Iterable[str], forcing: Forcing, *, replaces: bool = False) -> None:
        """Remember a forcing under each name of its grant."""
        for resource in resources:
            first = (resource, forcing.token, False)
            if replaces:
                self.kept.pop(first, None)
            self.kept[resource, forcing.token, first in self.kept] = forcing
            if len(self.kept) > limits.FORCINGS_KEPT_MAX:
                del self.kept[next(iter(self.kept))]

    def get(self, resource: str, token: int) -> Forcing | None:
        """Return the latest forcing of a grant, if it is remembered."""
        return self.kept.get((resource, token, True)) or self.kept.get((resource, token, False))

    def latest(self, resource: str) -> list[Forcing]:
        """Return the latest forcings of a resource, the newest first."""
        found = (one for (name, _, _), one in reversed(self.kept.items()) if name == resource)
        return list(islice(found, limits.FORCINGS_SHOWN_MAX))
