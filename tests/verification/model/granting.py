"""How grants and waits begin and end in the model (PROTOCOL.md, P1 to P4).

The model does bound the steps of one command, because clients can observe that: a claim may
briefly fit while its acquire still waits. A step is one name of a grant or waiter that is removed.
"""

from typing import Any

from raftlock.locks.versions import SHORT_WAITS_SINCE
from raftlock_wire import limits
from raftlock_wire.messages import Event, Transition
from raftlock_wire.status import Status
from tests.verification.model.records import Acquire, Answer, Claim, Slot
from tests.verification.model.state import State, fits

ENTRY_STEPS_SINCE = 11


class Granting:
    """The state, and the changes to it that commands are made of."""

    def __init__(self, *, steps_max: int) -> None:
        self.state = State()
        self.version = 1
        self.token = 0
        self.events: list[Answer] = []
        """The events of the current entry."""
        self.transitions: list[tuple[Transition, int]] = []
        """What the current entry did to grants, with their tokens."""
        self._steps_max = steps_max
        self._steps = 0
        """What the current command may still do."""
        self._entry_steps = 0
        """What the current entry has done."""
        self._postponed: set[str] = set()
        """Names whose queues a command had no steps left for. They are left to sweeps."""
        self._slots: dict[tuple[int, int], Slot] = {}
        self._index = self._stamp_us = self._wall_us = 0

    @property
    def _is_spent(self) -> bool:
        return self.version >= ENTRY_STEPS_SINCE and self._entry_steps >= limits.STEPS_PER_ENTRY_MAX

    @property
    def _may_step(self) -> bool:
        return self._steps > 0 and not self._is_spent

    def _step(self, removed: Acquire) -> None:
        self._steps -= len(removed.names)
        self._entry_steps += len(removed.names)

    def _push(self, session_id: int, event: Event, *fields: Any) -> None:
        session = self.state.sessions.get(session_id)
        if session is not None:
            self.state.sessions[session_id] = session._replace(events=session.events + 1)
            self.events.append((0, event, session_id, session.events + 1, *fields))

    def _record(self, acquire: Acquire, status: Status, *detail: Any) -> None:
        self._slots[acquire.session, acquire.slot] = Slot(acquire.n, acquire, status, detail)

    def _grant(self, acquire: Acquire, *, offer: bool) -> None:
        self.token += 1
        grant = self.state.grants[self.token] = acquire._replace(
            token=self.token,
            rev=self._index,
            offer=offer,
            wall_us=self._wall_us,
            stamp_us=self._stamp_us,
            holding=(),
        )
        if grant.session:
            self._record(grant, Status.OFFERED if offer else Status.OK)
        self.transitions.append((Transition.OFFERED if offer else Transition.GRANTED, grant.token))

    def _grant_to_waiter(self, waiter: Acquire) -> None:
        """Give a waiter a grant if its wait was short, and otherwise an offer (L10)."""
        waited_us = self._wall_us - waiter.wall_us
        ttl_ms = waiter.ttl_ms or self.state.sessions[waiter.session].ttl_ms
        is_short = waited_us <= limits.SHORT_WAIT_MS_MAX * 1_000 and 3 * waited_us <= ttl_ms * 1_000
        held = is_short and self.version >= SHORT_WAITS_SINCE
        self._grant(waiter, offer=not held)
        fields = (waiter.slot, waiter.n, waiter.resource, self.token, self._index)
        self._push(waiter.session, Event.OFFERED, *fields, *([True] if held else []))

    def _end(self, grant: Acquire, cause: Transition) -> None:
        """End a grant on all its names (P3), and serve their queues."""
        del self.state.grants[grant.token]
        self.transitions.append((cause, grant.token))
        self._step(grant)
        self._serve(grant.names)

    def _withdraw(self, waiter: Acquire) -> None:
        """End a wait without a grant, and serve those behind it (P4)."""
        self._dequeue(waiter)
        self._serve(waiter.names)

    def _dequeue(self, waiter: Acquire) -> None:
        self.state.waiters.remove(waiter)
        self._step(waiter)
        self._postponed = {name for name in self._postponed if self.state.queue(name)}

    def _serve(self, names: list[str]) -> None:
        """Let the names take turns to move their first waiter, whose own names then get a turn."""
        turns = [name for name in names if name not in self._postponed]
        # The list grows while it is being read.
        for name in turns:
            self._postponed.discard(name)
            waiter = self._movable(name)
            if waiter and not self._may_step:
                self._postponed.add(name)
            elif waiter:
                self._dequeue(waiter)
                if waiter.session in self.state.sessions:
                    self._grant_to_waiter(waiter)
                turns += waiter.names

    def _movable(self, name: str) -> Acquire | None:
        """Return the first waiter if it is served, or is of an ended session and in the way."""
        state = self.state
        for first in state.queue(name)[:1]:
            if first.session in state.sessions:
                return first if state.may_grant(first) else None
            return first if fits(Claim(name, 1, 0), state.granted(name)) else None
        return None

    def _oldest(self, name: str) -> list[Acquire]:
        """Return the grants of a name that one command may look at."""
        return self.state.granted(name)[: self._steps_max]

    def _has_orphans(self, name: str) -> bool:
        return any(map(self.state.is_orphan, self.state.granted(name)))

    def _make_room(self, names: list[str]) -> None:
        """Remove what ended sessions have left on these names."""
        self._steps = self._steps_max
        for name in names:
            if not self._has_orphans(name):
                continue
            if self._is_spent:
                return
            self._entry_steps += sum(not self.state.is_orphan(one) for one in self._oldest(name))
            for orphan in filter(self.state.is_orphan, self._oldest(name)):
                if not self._may_step:
                    return
                self._end(orphan, Transition.SESSION_ENDED)
        self._serve(names)
