"""What a command's handler is given beside the state, and where it reports what it did."""

from collections import defaultdict
from functools import partial
from typing import Any

from msgspec import Struct, field

from raftlock.locks.model import Grant
from raftlock.locks.store.session import Session
from raftlock_wire.answers import Answer, LeaseAnswer, SessionEvent
from raftlock_wire.effects import Effect
from raftlock_wire.keys import KeyEvent
from raftlock_wire.messages import Transition
from raftlock_wire.status import Status

type Result = Answer | LeaseAnswer
"""The answer to a command. That to a logged renewal is one item of the answer to a renew."""


class Applied(Struct, gc=False):
    """What one entry did: the answers, and what the leader and the audit must hear of."""

    answers: list[list[Result]] = []
    """One list for each group of the entry."""
    compact: list[tuple[int, int] | None] = []
    """For each group that only granted and released: (the last token before it, the sessions'
    event count). Its answers follow from these. None for any other group."""
    new_grants: list[Grant] = []
    """Grants that acquires got at once, and new leases of the key space, by token."""
    updated_grants: list[Grant] = []
    """What waiters got, and leases that were changed or renewed. They follow `new_grants`."""
    ended: list[int] = []
    """The tokens of grants that are over."""
    transitions: list[tuple[Transition, Grant]] = []
    """For watches: what happened to grants, in order, and each grant as it was afterwards."""
    holds: defaultdict[Transition, list[int]] = field(default_factory=partial(defaultdict, list))
    """For metrics: the wall times at which the grants that are over were made, by what ended them."""
    waits: defaultdict[Status, list[int]] = field(default_factory=partial(defaultdict, list))
    """The same for the waits that are over, by their outcome."""
    key_events: list[KeyEvent] = []
    """The changes of the key space, in order."""
    key_work: int = 0
    """What its commands have done so far, in the unit of `KEY_WORK_MAX`."""
    steps: int = 0
    """The same in the unit of `STEPS_PER_ENTRY_MAX`."""
    names: int = 0
    """The claims that its commands asked for, or of the grants that they named. For pacing."""
    queued: list[tuple[int, int, int, int]] = []
    """(session, slot, n, wait_ms)"""
    dequeued: list[tuple[int, int, int]] = []
    """(session, slot, n)"""
    suspects: list[tuple[int, int, int]] = []
    """The same for new waiters that hold other grants. Only these can close a cycle (P6)."""
    sessions_opened: list[tuple[int, int]] = []
    """(session, ttl_ms)"""
    sessions_ended: list[int] = []
    events: list[SessionEvent] = []
    effects: list[tuple[Any, ...]] = []
    """For the audit: what no answer says. `Effect` lists the fields."""
    owners: list[str] = []
    """For the audit: the owner of the lease, for each successful command that names one."""

    def note(self, effect: Effect, *fields: Any) -> None:
        """Record an effect of the command that is being applied."""
        group, position = len(self.answers) - 1, len(self.answers[-1])
        self.effects.append((int(effect), group, position, *fields))


class Context(Struct, gc=False):
    """Who sent the command that is being applied. Both are empty for the leader's own commands."""

    principal: str
    address: str
    applied: Applied
    session: Session | None = None
    """That of the sender's last acquire in this entry. The observers know that it changes."""
