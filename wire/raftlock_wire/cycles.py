"""The cycle of a deadlock (P6), as answers and audit records hold it, and in words."""

from collections.abc import Iterable
from typing import Any, NamedTuple


class Wait(NamedTuple):
    """One step of a cycle. The first is that of the acquire that was ended."""

    resource: str
    owner: str
    """Who waits."""
    other: str
    """Whom it waits for, who is the owner of the next step."""
    token: int
    """The other's grant of the resource. 0: the other is ahead in its queue."""


HIDDEN = Wait("", "", "", 0)
"""Stands for a step whose resource the reader may not read."""


def in_words(cycle: Iterable[Iterable[Any]]) -> str:
    """Return a cycle as one sentence."""
    return "; ".join(_in_words(Wait(*step)) for step in cycle)


def _in_words(wait: Wait) -> str:
    if wait == HIDDEN:
        return "someone waits for a lock that this client may not read"
    if wait.token:
        return f"{wait.owner} waits for {wait.resource!r}, which {wait.other} holds"
    return f"{wait.owner} waits for {wait.resource!r} behind {wait.other}"
