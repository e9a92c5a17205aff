"""The effect and the answer of each logged command in the model (PROTOCOL.md, Requests and Rules).

The model has no index or snapshot. It does bound the steps of one command, because
clients can observe that: a resource may be briefly free while others wait for it.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any
from unittest.mock import ANY

from raftlock.locks.store import size
from raftlock.testing.model.state import Answer, Claim, Request, Session, State, Timer
from raftlock.testing.sim.next_version import NEXT, PASS_OVER
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status

DONE: Answer = (Status.OK, True)
SESSION_EXPIRED: Answer = (Status.SESSION_EXPIRED, True)
FORBIDDEN: Answer = (Status.FORBIDDEN, True, ANY)
LOST_ON_RELEASE_SINCE = 6
BOUNDED_CANCEL_SINCE = 7
AUTO = "auto"


@dataclass(slots=True)
class Slot:
    """A slot's record of its last acquire."""

    n: int
    content: tuple[Any, ...] | None
    """The acquire's fields from `resource` on. None if only its CANCEL has arrived."""
    status: Status
    detail: tuple[Any, ...] = ()
    """The token of a grant, or the fields of a refusal."""

    @property
    def size(self) -> int:
        """Return its contribution to the table's size."""
        if self.content is None:
            return size.SLOT_SIZE
        resource, owner, _, _, metadata = self.content
        holder = self.detail[0] if self.status is Status.HELD else ""
        return size.SLOT_SIZE + size.extra_size(resource, owner, metadata) + size.text_size(holder)


class Model:
    """The lock table, one command at a time."""

    def __init__(self, *, steps_max: int) -> None:
        """`steps_max` is how many grants and waiters one command may remove."""
        self.state = State()
        self.token = 0
        self.version = 1
        self.events: list[Answer] = []
        """The events of the current entry."""
        self.expired: list[Timer] = []
        """The timers that the current entry expired."""
        self._steps_max = steps_max
        self._next_version = 1
        self._last_session = 0
        self._slots: dict[tuple[int, int], Slot] = {}
        self._closed_slots: dict[int, int] = {}
        """By session: the lowest slot that a CANCEL beyond `slots_max` has closed."""
        self._unswept: set[int] = set()
        """Ended sessions that still count in the table's size."""
        self._refuse_until_us = 0
        self._index = self._stamp_us = self._wall_us = 0
        self._principal = self._address = ""
        self._handlers: dict[int, Callable[..., Answer | None]] = {
            Op.OPEN_SESSION: self._open_session,
            Op.CLOSE_SESSION: self._close_session,
            Op.ACQUIRE: self._acquire,
            Op.CANCEL: self._cancel,
            Op.CHANGE_TTL: self._change_ttl,
            Op.RELEASE: self._release,
            Op.FORCE_RELEASE: self._force_release,
            Op.LOGGED_RENEW: self._logged_renew,
            Op.EXPIRE_LOCK: self._expire_lock,
            Op.EXPIRE_SESSION: self._expire_session,
            Op.WAIT_TIMEOUT: self._wait_timeout,
            Op.SWEEP_SESSION: self._sweep_session,
            Op.SWEEP_RESOURCE: self._sweep_resource,
            Op.GENESIS: self._genesis,
            Op.SET_VERSION: self._set_version,
            Op.NEW_LIFE: self._recover,
            Op.SHORTEN_RECOVERY_WAIT: self._shorten_recovery_wait,
            Op.SET_SETTINGS: self._set_settings,
            Op.CHANGE_SETTING: self._change_setting,
            PASS_OVER: self._pass_over,
            **dict.fromkeys((Op.REFUSALS, Op.RENEWALS, Op.MEMBER_CHANGE), lambda *_: None),
        }

    def begin_entry(self, index: int, stamp_us: int, wall_us: int) -> None:
        """Advance to the next log entry."""
        self._index, self._stamp_us, self._wall_us = index, stamp_us, wall_us
        self.version = self._next_version
        self.events, self.expired = [], []

    def command(self, request: Request, principal: str, address: str) -> Answer:
        """Apply one command.

        Return its answer without the request id or, for a logged renewal, its item.
        """
        self._principal, self._address = principal, address
        return self._handlers[request[0]](*request[2:]) or DONE

    # Cluster commands

    def _genesis(self, token: int, logged_renewal_ttl_ms: int) -> None:
        if not self.token:
            self.token = token
            self.state.settings["logged_renewal_ttl_ms"] = logged_renewal_ttl_ms

    def _set_version(self, version: int) -> None:
        self._next_version = max(self._next_version, version)

    def _recover(self, token_floor: int, refuse_until_us: int) -> None:
        self.token = max(self.token + 1, self._wall_us, token_floor)
        self._refuse_until_us = refuse_until_us
        self.state = State(settings=self.state.settings)
        self._slots.clear()
        self._unswept.clear()

    def _shorten_recovery_wait(self, remaining_ms: int, _reason: str) -> Answer:
        self._refuse_until_us = min(self._refuse_until_us, self._stamp_us + remaining_ms * 1_000)
        return (
            Status.OK,
            True,
            max(0, math.ceil((self._refuse_until_us - self._stamp_us) / 1_000)),
        )

    def _set_settings(self, changes: dict[str, int]) -> None:
        self.state.settings.update(changes)
        if changes.get("table_size_max") == 0:
            self.state.settings["table_size_max"] = AUTO

    def _change_setting(self, name: str, value: str, _reason: str) -> None:
        self.state.settings[name] = int(value) if value.isdecimal() else value

    def _pass_over(self) -> None:
        self.token += 1

    # Table size

    @property
    def size(self) -> int:
        """Return the table's size in bytes, counted from scratch (PROTOCOL.md, The size of the table)."""
        state = self.state
        total = size.SESSION_SIZE * (len(state.sessions) + len(self._unswept))
        for claim in (*state.grants.values(), *state.waiters):
            total += size.LOCK_SIZE if claim.token else size.WAITER_SIZE
            total += size.extra_size(claim.resource, claim.owner, claim.metadata)
        return total + sum(slot.size for slot in self._slots.values())

    @property
    def _size_limit(self) -> int:
        chosen = self.state.settings.get("table_size_max", AUTO)
        return int(self.state.settings.get("table_size_max_auto", 0) if chosen == AUTO else chosen)

    def _table_full(self) -> Answer | None:
        limit = self._size_limit
        return (
            (Status.QUOTA_EXCEEDED, False, "table_size", limit)
            if limit and self.size >= limit
            else None
        )

    # Sessions

    def _open_session(self, nonce: bytes, ttl_ms: int) -> Answer:
        sessions, most = self.state.sessions, self.state.settings["sessions_max"]
        for session_id, session in sessions.items():
            if session.nonce == nonce:
                return self.state.attach(session_id, nonce, self._principal)
        if len(sessions) >= most:
            return (Status.QUOTA_EXCEEDED, True, "sessions", most)
        if refusal := self._table_full():
            return refusal
        session_id = self._last_session + 1
        self._last_session = session_id + (self.version >= NEXT)
        sessions[session_id] = Session(nonce, ttl_ms, self._index, self._principal, self._stamp_us)
        return (Status.OK, True, session_id, ttl_ms, 0)

    def _close_session(self, session_id: int) -> Answer:
        if self.state.sessions.pop(session_id, None) is None:
            return SESSION_EXPIRED
        self._unswept.add(session_id)
        self._forget_if_swept(session_id)
        return DONE

    def _forget_if_swept(self, session_id: int) -> None:
        locks = [grant for grant in self.state.grants.values() if not grant.ttl_ms]
        if all(claim.session != session_id for claim in locks + self.state.waiters):
            self._unswept.discard(session_id)
            self._slots = {key: slot for key, slot in self._slots.items() if key[0] != session_id}

    def _expire_session(self, session_id: int, rev: int) -> None:
        session = self.state.sessions.get(session_id)
        if session is not None and session.rev == rev:
            self.expired.append(self.state.session_timer(session_id))
            self._close_session(session_id)

    def _push(self, session_id: int, event: Event, *fields: Any) -> None:
        session = self.state.sessions.get(session_id)
        if session is not None:
            self.state.sessions[session_id] = session._replace(events=session.events + 1)
            self.events.append((0, event, session_id, session.events + 1, *fields))

    # Acquires

    def _acquire(self, session_id: int, slot: int, n: int, *content: Any) -> Answer:
        state = self.state
        if session_id not in state.sessions:
            return SESSION_EXPIRED
        known = self._slots.get((session_id, slot))
        if known is not None and n <= known.n:
            if n < known.n or known.content not in (None, content):
                return (Status.BAD_REQUEST, True, "n", ANY)
            return self._recorded(session_id, known, content[0])
        if slot >= self._slots_max(session_id):
            return (Status.QUOTA_EXCEEDED, False, "slots", self._slots_max(session_id))
        if self._stamp_us < self._refuse_until_us:
            return (Status.OVERLOADED, False, ANY, "restore")
        if refusal := self._table_full():
            return refusal
        self._withdraw(session_id, slot)
        context = (self._principal, self._address, self._wall_us, self._stamp_us)
        claim = Claim._make((session_id, slot, n, *content, *context, 0, 0, False, False, False))
        known = self._slots[session_id, slot] = Slot(n, content, *self._admit(claim))
        return self._recorded(session_id, known, claim.resource)

    def _slots_max(self, session_id: int) -> int:
        return min(
            int(self.state.settings["slots_max"]), self._closed_slots.get(session_id, SLOTS_MAX)
        )

    def _admit(self, claim: Claim) -> tuple[Status, tuple[Any, ...]]:
        """Grant, queue or refuse a new acquire.

        Return the status and detail to record in its slot.
        """
        state, resource = self.state, claim.resource
        if resource in state.grants and state.holder(resource) is None:
            self._end(resource)
        holder, queue = state.holder(resource), state.queue(resource)
        if holder is None and not queue:
            return Status.OK, (self._grant(claim, offer=False).token,)
        if not claim.wait_ms:
            nobody = ("", 0, 0)
            return Status.HELD, (holder.owner, holder.token, holder.wall_us) if holder else nobody
        if len(queue) >= (most := state.settings["waiters_per_resource_max"]):
            return Status.QUOTA_EXCEEDED, ("waiters", most)
        state.waiters.append(claim)
        return Status.QUEUED, ()

    def _recorded(self, session_id: int, known: Slot, resource: str) -> Answer:
        """Return the answer to the acquire that a slot has recorded."""
        count = self.state.sessions[session_id].events
        if known.status in (Status.OK, Status.OFFERED):
            grant = self._granted(known)
            if grant is None:
                return (Status.NOT_HELD, True, count, self.state.holder_token(resource))
            if grant.cut:
                return (Status.ENDING, True, count, grant.token)
            return (known.status, True, count, grant.token, grant.rev)
        if known.status is Status.QUEUED:
            return (Status.QUEUED, False, count, len(self.state.queue(resource)))
        if known.status is Status.QUOTA_EXCEEDED:
            return (known.status, True, *known.detail)
        return (known.status, True, count, *known.detail)

    def _granted(self, known: Slot) -> Claim | None:
        """Return the grant that a slot's acquire got, if it is still current."""
        if known.content is None or known.status not in (Status.OK, Status.OFFERED):
            return None
        return self.state.held(known.content[0], *known.detail)

    def _withdraw(self, session_id: int, slot: int) -> Claim | None:
        """Remove and return the waiter of a slot, if it has one."""
        for waiter in self.state.waiters:
            if (waiter.session, waiter.slot) == (session_id, slot):
                self.state.waiters.remove(waiter)
                return waiter
        return None

    def _cancel(self, session_id: int, slot: int, n: int) -> Answer:
        if session_id not in self.state.sessions:
            return SESSION_EXPIRED
        known = self._slots.get((session_id, slot))
        withdrawn = token = 0
        is_bounded, limit = known is None and self.version >= BOUNDED_CANCEL_SINCE, self._size_limit
        if is_bounded and slot >= self._slots_max(session_id):
            self._closed_slots[session_id] = min(slot, self._closed_slots.get(session_id, slot))
        elif is_bounded and limit and self.size >= limit + limit // 16:
            return (Status.OVERLOADED, False, ANY, "table_size")
        elif known is None or n > known.n:
            self._withdraw(session_id, slot)
            self._slots[session_id, slot] = Slot(n, None, Status.CANCELLED)
        elif n == known.n:
            if self._withdraw(session_id, slot):
                withdrawn = 1
            elif grant := self._granted(known):
                withdrawn, token = 2, grant.token
                self._end(grant.resource)
            known.status, known.detail = Status.CANCELLED, ()
        return (Status.CANCELLED, True, self.state.sessions[session_id].events, withdrawn, token)

    def _wait_timeout(self, session_id: int, slot: int, n: int) -> None:
        known = self._slots.get((session_id, slot))
        if session_id not in self.state.sessions or known is None or known.n != n:
            return
        if waiter := self._withdraw(session_id, slot):
            known.status = Status.TIMEOUT
            self.expired.append(self.state.wait_timer(waiter))
            self._push(session_id, Event.TIMEOUT, slot, n)

    # Handover

    def _grant(self, claim: Claim, *, offer: bool) -> Claim:
        self.token += 1
        grant = self.state.grants[claim.resource] = claim._replace(
            token=self.token,
            rev=self._index,
            offer=offer,
            wall_us=self._wall_us,
            stamp_us=self._stamp_us,
        )
        return grant

    def _end(self, resource: str, steps: int | None = None) -> int:
        """End a resource's grant and hand the lock over. Return the remaining steps."""
        del self.state.grants[resource]
        return self._hand_over(resource, (steps or self._steps_max) - 1)

    def _hand_over(self, resource: str, steps: int) -> int:
        """Offer a free resource to the first waiter with a live session.

        Return the remaining steps.
        """
        for waiter in self.state.queue(resource)[:steps]:
            steps -= 1
            self.state.waiters.remove(waiter)
            if waiter.session in self.state.sessions:
                grant = self._grant(waiter, offer=True)
                known = self._slots[waiter.session, waiter.slot]
                known.status, known.detail = Status.OFFERED, (grant.token,)
                fields = (grant.slot, grant.n, resource, grant.token, grant.rev)
                self._push(grant.session, Event.OFFERED, *fields)
                break
        return steps

    def _sweep_session(self, session_id: int) -> None:
        state, steps = self.state, self._steps_max
        if session_id in state.sessions:
            return
        for grant in sorted(state.grants.values(), key=lambda grant: grant.token):
            if steps and grant.session == session_id and not grant.ttl_ms:
                steps = self._end(grant.resource, steps)
        for waiter in [waiter for waiter in state.waiters if waiter.session == session_id][:steps]:
            state.waiters.remove(waiter)
        self._forget_if_swept(session_id)

    def _sweep_resource(self, resource: str) -> None:
        if resource not in self.state.grants:
            self._hand_over(resource, self._steps_max)

    # Commands that name a token

    def _not_held(self, resource: str) -> Answer:
        return (Status.NOT_HELD, True, self.state.holder_token(resource))

    def _release(self, resource: str, token: int) -> Answer:
        grant = self.state.held(resource, token)
        if grant is None:
            return self._not_held(resource)
        if grant.principal != self._principal:
            return FORBIDDEN
        self._end(resource)
        elsewhere = grant.address != self._address
        if elsewhere and not grant.ttl_ms and self.version >= LOST_ON_RELEASE_SINCE:
            self._push(grant.session, Event.LOST, resource, token)
        return DONE

    def _change_ttl(self, resource: str, token: int, ttl_ms: int, rev: int) -> Answer:
        grant = self.state.held(resource, token)
        if grant is None:
            return self._not_held(resource)
        if grant.principal != self._principal:
            return FORBIDDEN
        if grant.ending:
            return (Status.ENDING, True)
        if grant.offer or not grant.ttl_ms:
            return (Status.BAD_REQUEST, True, "token" if grant.ttl_ms else "ttl_ms", ANY)
        if grant.rev != rev:
            return (Status.HELD, True, grant.rev, grant.ttl_ms)
        self._restart(grant._replace(ttl_ms=ttl_ms))
        return (Status.OK, True, self._index, ttl_ms)

    def _logged_renew(self, resource: str, token: int) -> Answer:
        grant = self.state.held(resource, token)
        if grant is not None and not grant.ending:
            self._restart(grant._replace(offer=False))
        return self.state.renewal(resource, token)

    def _restart(self, grant: Claim) -> None:
        self.state.grants[grant.resource] = grant._replace(rev=self._index, stamp_us=self._stamp_us)

    def _force_release(self, resource: str, token: int, _reason: str, now: bool) -> Answer:
        state = self.state
        grant = state.held(resource, token)
        if grant is None:
            return self._not_held(resource)
        if now:
            self._end(resource)
            self._push(grant.session, Event.LOST, resource, token)
        elif grant.ttl_ms or grant.offer:
            state.grants[resource] = grant._replace(ending=True)
        else:
            ttl_ms = state.sessions[grant.session].ttl_ms
            state.grants[resource] = grant._replace(
                ending=True, cut=True, ttl_ms=ttl_ms, stamp_us=self._stamp_us
            )
            self._push(grant.session, Event.CUT, resource, token)
        return (Status.OK, True, now)

    def _expire_lock(self, resource: str, token: int, rev: int) -> None:
        grant = self.state.held(resource, token)
        if grant is None or grant.rev != rev:
            return
        if timer := self.state.lease_timer(grant):
            self.expired.append(timer)
        self._end(resource)
        if grant.offer or grant.cut:
            self._push(grant.session, Event.LOST, resource, token)
