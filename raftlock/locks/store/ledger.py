"""What the stores of grants, queues and sessions share: the table's size, and its observers."""

from collections.abc import Iterable
from enum import Enum, auto
from typing import Protocol

from raftlock.locks.model import Grant, Waiter
from raftlock.locks.store.session import Session


class Change(Enum):
    """What happens to a resource."""

    ADDED = auto()
    """It gets a grant."""
    REMOVED = auto()
    """It loses its grant."""
    MODIFIED = auto()
    """Its grant or its queue changes."""


ADDED, REMOVED, MODIFIED = Change


class Observer(Protocol):
    """Hears of each change before it is made. Snapshots are built on this."""

    def before_resource(self, resource: str, change: Change, /) -> None:
        """The plain grant or the queue of a resource is about to change."""

    def before_page(self, number: int, /) -> None:
        """A page of `ClaimedGrants` is about to change."""

    def before_session(self, session_id: int, session: Session | None, /) -> None:
        """A session is about to change, or to be created if it is None."""


class Meter(Protocol):
    """Hears of each record that is added (1) or removed (-1). No command depends on it."""

    def grant(self, grant: Grant, change: int, /) -> None:
        """A grant, or a lease of the key space, begins or ends."""

    def waiter(self, waiter: Waiter, change: int, /) -> None:
        """A waiter joins or leaves its queues."""

    def session(self, session: Session, change: int, /) -> None:
        """A session is opened or has ended."""

    def keyed(self, page: int, stored: Iterable[bytes], change: int, /) -> None:
        """Outcomes of keyed acquires are put on a page, or leave it."""


class Ledger:
    """The stores keep it up to date, so that no command has to."""

    __slots__ = ("meter", "observers", "size")

    def __init__(self) -> None:
        self.size = 0
        """In bytes, by the formula of `size.py`."""
        self.observers: list[Observer] = []
        self.meter: Meter | None = None
        """Counts what each principal has, while the node has quotas."""
