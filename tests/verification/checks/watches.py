"""Checks what the caller of a watch is given: exact holders, then each change once and in order (P7)."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import NamedTuple, NoReturn

from raftlock.client.core.changes import Change
from raftlock.locks import Grant
from raftlock_wire.messages import Transition
from raftlock_wire.watching import Cursor
from tests.verification.checks.invariants import Violation
from tests.verification.checks.model import ModelChecks

_KINDS = {
    Transition.GRANTED: ("granted", ""),
    Transition.OFFERED: ("offered", ""),
    Transition.TAKEN_UP: ("taken_up", ""),
    Transition.METADATA_CHANGED: ("metadata", ""),
    Transition.ENDING: ("ending", ""),
    Transition.RELEASED: ("ended", "released"),
    Transition.EXPIRED: ("ended", "expired"),
    Transition.SESSION_ENDED: ("ended", "session_ended"),
    Transition.CANCELLED: ("ended", "cancelled"),
    Transition.FORCED: ("ended", "forced"),
}


class Shown(NamedTuple):
    """One claim of a grant, as a watch shows it."""

    resource: str
    token: int
    weight: int
    limit: int
    owner: str
    metadata: dict[str, str]
    offer: bool
    since: float


class Happened(NamedTuple):
    """One change in the log."""

    log_index: int
    kind: str
    cause: str
    shown: Shown


class WatchChecks:
    """Every change of a run, from the transitions that `ModelChecks` has compared with the model."""

    def __init__(self, models: ModelChecks) -> None:
        self._models = models
        self.log: list[Happened] = []

    def applied(self, index: int, transitions: Iterable[tuple[Transition, Grant]]) -> None:
        """Record the changes of the newest entry."""
        for what, grant in transitions:
            rest = (grant.owner, grant.metadata or {}, grant.offer, grant.granted_wall_us / 1e6)
            for claim in grant.claims:
                shown = Shown(claim.resource, grant.token, claim.weight, claim.limit, *rest)
                self.log.append(Happened(index, *_KINDS[what], shown))

    def holders(self, index: int) -> Iterator[Shown]:
        """Yield the model's holders after an entry. Those of ended sessions count until swept."""
        if index > self._models.index:
            raise Violation("watches are exact", f"holders are shown at {index}, beyond the log")
        [state] = self._models.states(index, index)
        for grant in state.grants.values():
            rest = (grant.owner, grant.metadata or {}, grant.offer, grant.wall_us / 1e6)
            for claim in grant.claims:
                yield Shown(claim.resource, grant.token, claim.weight, claim.limit, *rest)


class Follower:
    """Follows one watch through all its connections, and through restarts from a saved cursor."""

    def __init__(self, checks: WatchChecks, name: str, *, prefix: bool) -> None:
        self._checks = checks
        self.name = name
        self.prefix = prefix
        self.holders: list[Shown] = []
        """Those since the last reset."""
        self._next: int | None = None
        """How many changes of the run are behind it. None until it has all the holders."""

    def _matches(self, shown: Shown) -> bool:
        return shown.resource.startswith(self.name) if self.prefix else shown.resource == self.name

    @property
    def is_synced(self) -> bool:
        """Return whether it has been given a whole set of holders since its last reset."""
        return self._next is not None

    def due(self) -> Happened | None:
        """Return the change that it must be given next, if there is one yet."""
        log = self._checks.log
        while self._next is not None and self._next < len(log):
            if self._matches(log[self._next].shown):
                return log[self._next]
            self._next += 1
        return None

    def took(self, change: Change) -> None:
        """Check the next item that the watch yields."""
        shown = Shown(
            change.resource, change.token, change.weight, change.limit or 0, change.owner,
            change.metadata, change.offer, change.since,
        )  # fmt: skip
        index = Cursor.parse(change.cursor).log_index if change.cursor else 0
        if change.kind == "reset":
            self.holders, self._next = [], None
        elif self._next is not None:
            if (due := self.due()) != Happened(index, change.kind, change.cause, shown):
                self._fail(f"{change}, but {due} is next")
            self._next += 1
        elif change.kind == "holder":
            self.holders.append(shown)
        elif change.kind == "synced":
            self._synced(index)
        else:
            self._fail(f"{change} before the holders are complete")

    def _synced(self, index: int) -> None:
        holders = sorted(filter(self._matches, self._checks.holders(index - 1)))
        if self.holders != holders:
            self._fail(
                f"the holders {self.holders}, but after entry {index - 1} they are {holders}"
            )
        self._next = bisect_left(self._checks.log, index, key=lambda change: change.log_index)

    def _fail(self, text: str) -> NoReturn:
        raise Violation("watches are exact", f"the watch of {self.name!r} yields {text}")
