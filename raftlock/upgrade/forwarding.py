"""Forwards a link's requests to a leader of 0.2.0, as if each sender had a connection of its own."""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence

from raftlock_wire.link import Sender
from raftlock_wire.own import pack_own
from raftlock_wire.requests import Request

LINKS_SINCE = 12
"""Builds that support this state machine version understand FORWARD_LINK."""
ALIASES_MAX = 16_384
"""A request that is unanswered while so many other senders follow it gets no answer, and times out."""


class Aliases[Link]:
    """The connection numbers under which the leader knows the senders of this node's links.

    An alias outlives its requests, because the leader sends a session's events to the connection
    that last used it (R6).
    """

    def __init__(self, new_number: Callable[[], int]) -> None:
        self._new_number = new_number
        self._numbers: OrderedDict[tuple[Link, Sender], int] = OrderedDict()
        self.links: dict[int, Link] = {}

    def frames(
        self, link: Link, runs: Iterable[tuple[Sender, Sequence[Request]]]
    ) -> list[tuple[int, str, str, bytes]]:
        """Return the items of a FORWARD message."""
        return [(self._number(link, sender), *sender, pack_own(run)) for sender, run in runs]

    def _number(self, link: Link, sender: Sender) -> int:
        number = self._numbers.pop((link, sender), 0) or self._new_number()
        self._numbers[link, sender], self.links[number] = number, link
        return number

    def retire(self, keep: int = ALIASES_MAX) -> list[int]:
        """Forget all but the latest aliases, and return their numbers."""
        retired = [self._numbers.popitem(last=False)[1] for _ in range(len(self._numbers) - keep)]
        for number in retired:
            del self.links[number]
        return retired
