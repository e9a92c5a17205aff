"""The effect and the answer of each logged command in the model (PROTOCOL.md, Requests and Rules)."""

import math
from collections.abc import Callable
from typing import Any
from unittest.mock import ANY

from msgspec import to_builtins

from raftlock.locks.commands import runs
from raftlock.locks.store import keyed, size
from raftlock_wire import limits
from raftlock_wire.messages import Event, Op, Transition
from raftlock_wire.status import Status
from tests.verification.model.granting import ENTRY_STEPS_SINCE
from tests.verification.model.key_commands import RESTORING, KeyCommands
from tests.verification.model.key_space import Keys, Refused
from tests.verification.model.records import (
    Acquire,
    Answer,
    Claim,
    Forcing,
    Keyed,
    Request,
    Run,
    Session,
    Slot,
)
from tests.verification.model.state import State, fits, within_limits
from tests.verification.sim.next_version import NEXT, PASS_OVER

DONE: Answer = (Status.OK, True)
SESSION_EXPIRED: Answer = (Status.SESSION_EXPIRED, True)
FORBIDDEN: Answer = (Status.FORBIDDEN, True, ANY)
SWEEPING: Answer = (Status.OVERLOADED, False, ANY, "sweep")
LOST_ON_RELEASE_SINCE = 6
BOUNDED_CANCEL_SINCE = 7
FORCINGS_SINCE = 8
BOTH_FORCINGS_SINCE = 11
KEYS_SINCE = 9
MANY_SESSIONS_SINCE = 10
RUNS_SINCE = 13
MONDAY_US = 345_600_000_000
AUTO = "auto"


class Model(KeyCommands):
    """The lock table, one command at a time. It has no index and no snapshot."""

    def __init__(self, *, steps_max: int) -> None:
        """`steps_max` is how many names of grants and waiters one command may remove."""
        super().__init__(steps_max=steps_max)
        self._next_version = 1
        self._last_session = 0
        self._closed_slots: dict[int, int] = {}
        """By session: the lowest slot that a CANCEL beyond `slots_max` has closed."""
        self._unswept: set[int] = set()
        """Ended sessions that still count in the table's size."""
        self._pages: dict[int, int] = {}
        """When each page of keyed outcomes was opened, by its number."""
        self.calendar_us = 0
        """The time that periods follow."""
        self._handlers: dict[int, Callable[..., Answer | None]] = {
            Op.OPEN_SESSION: self._open_session,
            Op.CLOSE_SESSION: self._close_session,
            Op.ACQUIRE: self._acquire,
            Op.ACQUIRE_CLAIMS: self._acquire_claims,
            Op.ACQUIRE_KEYED: self._acquire_keyed,
            Op.CANCEL: self._cancel,
            Op.CANCEL_KEYED: self._cancel_keyed,
            Op.CHANGE_TTL: self._change_ttl,
            Op.CHANGE_METADATA: self._change_metadata,
            Op.RELEASE: self._release,
            Op.BEGIN_RUN: self._begin_run,
            Op.FINISH_RUN: self._finish_run,
            Op.FORCE_RELEASE: self._force_release,
            Op.LOGGED_RENEW: self._logged_renew,
            Op.EXPIRE_LOCK: self._expire_lock,
            Op.EXPIRE_SESSION: self._expire_session,
            Op.WAIT_TIMEOUT: self._wait_timeout,
            Op.END_DEADLOCK: self._end_deadlock,
            Op.SWEEP_SESSION: self._sweep_session,
            Op.SWEEP_RESOURCE: self._sweep_resource,
            Op.GENESIS: self._genesis,
            Op.SET_VERSION: self._set_version,
            Op.NEW_LIFE: self._recover,
            Op.SHORTEN_RECOVERY_WAIT: self._shorten_recovery_wait,
            Op.SET_SETTINGS: self._set_settings,
            Op.CHANGE_SETTING: self._change_setting,
            Op.WRITE_KEYS: self._write_keys,
            Op.COMPACT_KEYS: self._compact_keys,
            Op.GRANT_LEASE: self._grant_lease,
            Op.REVOKE_LEASE: self._revoke_lease,
            PASS_OVER: self._pass_over,
            **dict.fromkeys((Op.REFUSALS, Op.RENEWALS, Op.MEMBER_CHANGE), lambda *_: None),
        }

    def begin_entry(self, index: int, stamp_us: int, wall_us: int) -> None:
        """Advance to the next log entry."""
        stands_still = wall_us == self._wall_us and self._next_version >= RUNS_SINCE
        self.calendar_us = self.calendar_us + stamp_us - self._stamp_us if stands_still else wall_us
        self._index, self._stamp_us, self._wall_us = index, stamp_us, wall_us
        self.version = self._next_version
        self.events, self.transitions, self.expired = [], [], []
        self.key_changes, self._key_work, self._entry_steps = [], 0, 0

    def end_entry(self) -> None:
        """Forget old outcomes and runs, and apply the defaults of a version that was raised."""
        self._forget_runs()
        for page, opened_us in list(self._pages.items())[: keyed.FORGOTTEN_PAGES_MAX]:
            if self._stamp_us >= opened_us + keyed.PAGE_KEPT_US:
                del self._pages[page]
                self.state.keyed = {
                    n: one for n, one in self.state.keyed.items() if one.page != page
                }
        settings = self.state.settings
        lifts = self.version < MANY_SESSIONS_SINCE <= self._next_version
        if lifts and settings["sessions_max"] == 1_000_000:
            settings["sessions_max"] = 1_000_000_000

    def command(self, request: Request, principal: str, address: str) -> Answer:
        """Apply one command.

        Return its answer without the request id or, for a logged renewal, its item.
        """
        self._principal, self._address, self._steps = principal, address, self._steps_max
        try:
            return self._handlers[request[0]](*request[2:]) or DONE
        except Refused as refused:
            return refused.answer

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
        keys = self._recovered_keys() if self.version >= KEYS_SINCE else Keys()
        self.state = State(settings=self.state.settings, keys=keys, runs=self.state.runs)
        self._slots.clear()
        self._unswept.clear()
        self._pages.clear()
        self._postponed.clear()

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
        acquires = sum(one.size for one in (*state.grants.values(), *state.waiters))
        slots = sum(slot.size for slot in self._slots.values())
        sessions = len(state.sessions) + len(self._unswept)
        keys = state.keys.size + size.LOCK_SIZE * len(state.keys.leases)
        outcomes = sum(one.size for one in state.keyed.values())
        jobs = sum(size.RUN_SIZE + size.text_size(name) for name, _ in state.runs)
        return size.SESSION_SIZE * sessions + acquires + slots + keys + outcomes + jobs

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
        if session_id := self.state.session_of(nonce):
            return self.state.attach(session_id, nonce, self._principal)
        if nonce in self.state.keyed:
            return (Status.OVERLOADED, False, ANY, "version")
        if len(sessions) >= most:
            return (Status.QUOTA_EXCEEDED, True, "sessions", most)
        if refusal := self._table_full():
            return refusal
        session_id = self._add_session(nonce, ttl_ms)
        self._last_session += self.version >= NEXT
        return (Status.OK, True, session_id, ttl_ms, 0)

    def _add_session(self, nonce: bytes, ttl_ms: int) -> int:
        session_id = self._last_session = self._last_session + 1
        session = Session(nonce, ttl_ms, self._index, self._principal, self._stamp_us)
        self.state.sessions[session_id] = session
        return session_id

    def _close_session(self, session_id: int) -> Answer:
        if self.state.sessions.pop(session_id, None) is None:
            return SESSION_EXPIRED
        self._unswept.add(session_id)
        self._forget_if_swept(session_id)
        return DONE

    def _forget_if_swept(self, session_id: int) -> None:
        locks = [grant for grant in self.state.grants.values() if not grant.ttl_ms]
        if all(one.session != session_id for one in locks + self.state.waiters):
            self._unswept.discard(session_id)
            self._slots = {key: slot for key, slot in self._slots.items() if key[0] != session_id}

    def _expire_session(self, session_id: int, rev: int) -> None:
        session = self.state.sessions.get(session_id)
        if session is not None and session.rev == rev:
            self.expired.append(self.state.session_timer(session_id))
            self._close_session(session_id)

    # Acquires

    def _acquire(self, session_id: int, slot: int, n: int, resource: str, *terms: Any) -> Answer:
        answer = self._acquire_claims(session_id, slot, n, [(resource, 1, 1)], *terms, ())
        return answer[:-1] if answer[0] is Status.HELD else answer

    def _acquire_claims(self, session_id: int, slot: int, n: int, *fields: Any) -> Answer:
        *asked, holding = fields
        acquire = self._new_acquire(session_id, slot, n, *asked)
        if session_id not in self.state.sessions:
            return SESSION_EXPIRED
        known = self._slots.get((session_id, slot))
        if known is not None and n <= known.n:
            if n < known.n or (known.acquire and known.acquire.content != acquire.content):
                return (Status.BAD_REQUEST, True, "n", ANY)
            return self._recorded(acquire)
        if slot >= self._slots_max(session_id):
            return (Status.QUOTA_EXCEEDED, False, "slots", self._slots_max(session_id))
        if self._stamp_us < self._refuse_until_us:
            return RESTORING
        if refusal := self._table_full():
            return refusal
        if known and (superseded := self.state.waiter(session_id, slot, known.n)):
            self._withdraw(superseded)
            self._record(superseded, Status.CANCELLED)
        return self._admit(acquire, holding)

    def _new_acquire(self, session_id: int, slot: int, n: int, *asked: Any) -> Acquire:
        claims, owner, ttl_ms, wait_ms, metadata = asked
        return Acquire(
            session_id, slot, n, tuple(map(Claim._make, claims)), owner, ttl_ms, wait_ms, metadata,
            self._principal, self._address, self._wall_us, self._stamp_us,
        )  # fmt: skip

    def _slots_max(self, session_id: int) -> int:
        closed = self._closed_slots.get(session_id, limits.SLOTS_MAX)
        return min(int(self.state.settings["slots_max"]), closed)

    def _admit(self, acquire: Acquire, holding: tuple[tuple[str, int], ...]) -> Answer:
        """Grant, queue or refuse a new acquire."""
        status, *detail = self._decide(acquire)
        if status is Status.OVERLOADED:
            return SWEEPING
        if status is Status.QUEUED:
            kept = tuple(named for named in holding if self.state.keeps(acquire.session, *named))
            self._queue(acquire._replace(holding=kept))
        elif status is not Status.OK:
            self._record(acquire, status, *detail)
        return self._recorded(acquire)

    def _decide(self, acquire: Acquire) -> tuple[Any, ...]:
        """Grant a new acquire if possible. Return its status, with the token or a refusal's fields."""
        state, most = self.state, self.state.settings["waiters_per_resource_max"]
        if self._unswept and not state.may_grant(acquire):
            self._make_room(acquire.names)
        if state.may_grant(acquire):
            self._grant(acquire, offer=False)
            return (Status.OK, self.token)
        if acquire.wait_ms:
            is_full = self._place(acquire) >= most
            return (Status.QUOTA_EXCEEDED, "waiters", most) if is_full else (Status.QUEUED,)
        name = next((claim.resource for claim in acquire.claims if self._is_taken(claim)), None)
        if name is None:
            return (Status.OVERLOADED,)
        holder = state.holder(name)
        oldest = (holder.owner, holder.token, holder.wall_us) if holder else ("", 0, 0)
        return (Status.HELD, *oldest, name)

    def _queue(self, waiter: Acquire) -> None:
        self.state.waiters.append(waiter)
        self._record(waiter, Status.QUEUED)

    def _is_taken(self, claim: Claim) -> bool:
        """Return whether a claim is certain to be in conflict with more than orphans (P4)."""
        state, name = self.state, claim.resource
        if state.queue(name):
            return True
        if not self._unswept:
            return not fits(claim, state.granted(name))
        if self.version >= ENTRY_STEPS_SINCE:
            return not fits(claim, state.granted(name)) and not self._has_orphans(name)
        return not within_limits(claim, [g for g in self._oldest(name) if not state.is_orphan(g)])

    def _place(self, acquire: Acquire) -> int:
        return max(len(self.state.queue(name)) for name in acquire.names)

    def _recorded(self, acquire: Acquire) -> Answer:
        """Return the answer to an acquire that its slot has recorded."""
        known = self._slots[acquire.session, acquire.slot]
        count = self.state.sessions[acquire.session].events
        if known.status in (Status.OK, Status.OFFERED):
            grant = self._granted(known)
            if grant is None:
                return (Status.NOT_HELD, True, count, self.state.holder_token(acquire.resource))
            if grant.cut:
                return (Status.ENDING, True, count, grant.token)
            return (known.status, True, count, grant.token, grant.rev)
        if known.status is Status.QUEUED:
            return (Status.QUEUED, False, count, self._place(acquire))
        if known.status is Status.QUOTA_EXCEEDED:
            return (known.status, True, *known.detail)
        if known.status is Status.DEADLOCK:
            return (known.status, True, count, known.detail)
        return (known.status, True, count, *known.detail)

    def _granted(self, known: Slot) -> Acquire | None:
        """Return the grant that a slot's acquire got, if it is still current."""
        if known.acquire is None or known.status not in (Status.OK, Status.OFFERED):
            return None
        return self.state.held(known.acquire.resource, known.acquire.token)

    # Keyed acquires

    def _acquire_keyed(self, nonce: bytes, *asked: Any) -> Answer:
        if session_id := self.state.session_of(nonce):
            return self._keyed_in_session(session_id, *asked)
        acquire = self._new_acquire(0, 0, 1, *asked)
        if known := self.state.keyed.get(nonce):
            if known.acquire.principal != self._principal:
                return FORBIDDEN
            self.state.keyed[nonce] = known._replace(page=self._open_page())
            if known.acquire.content != acquire.content:
                return (Status.BAD_REQUEST, True, "n", ANY)
            return self._keyed_answer(known, True)
        if self._stamp_us < self._refuse_until_us:
            return RESTORING
        if refusal := self._table_full():
            return refusal
        status, *detail = self._decide(acquire)
        if status is Status.OVERLOADED:
            return SWEEPING
        if status is not Status.QUEUED:
            self.state.keyed[nonce] = Keyed(acquire, status, tuple(detail), self._open_page())
            return self._keyed_answer(self.state.keyed[nonce])
        if len(self.state.sessions) >= (most := self.state.settings["sessions_max"]):
            return (Status.QUOTA_EXCEEDED, False, "sessions", most)
        waiter = acquire._replace(session=self._add_session(nonce, limits.KEYED_TTL_MS))
        self._queue(waiter)
        return (*self._recorded(waiter), waiter.session)

    def _keyed_in_session(self, session_id: int, *asked: Any) -> Answer:
        session = self.state.sessions[session_id]
        if session.principal != self._principal:
            return FORBIDDEN
        self.state.sessions[session_id] = session._replace(rev=self._index)
        is_repeat = (session_id, 0) in self._slots
        answer = self._acquire_claims(session_id, 0, 1, *asked, ())
        if answer[0] is Status.QUEUED:
            return (*answer, session_id)
        return (*answer, True) if is_repeat and answer[0] in (Status.OK, Status.OFFERED) else answer

    def _keyed_answer(self, known: Keyed, *repeated: bool) -> Answer:
        if known.status is not Status.OK:
            count = (0,) if known.status in (Status.HELD, Status.CANCELLED) else ()
            return (known.status, True, *count, *known.detail)
        name = known.acquire.resource
        if grant := self.state.held(name, *known.detail):
            return (Status.OK, True, 0, grant.token, grant.rev, *repeated)
        return (Status.NOT_HELD, True, 0, self.state.holder_token(name))

    def _open_page(self) -> int:
        last = max(self._pages, default=0)
        count = sum(one.page == last for one in self.state.keyed.values())
        is_recent = last and self._stamp_us < self._pages[last] + keyed.PAGE_OPEN_US
        if is_recent and count < keyed.PAGE_KEYS_MAX:
            return last
        self._pages[last + 1] = self._stamp_us
        return last + 1

    # Cancels and timeouts

    def _cancel(self, session_id: int, slot: int, n: int) -> Answer:
        if session_id not in self.state.sessions:
            return SESSION_EXPIRED
        known = self._slots.get((session_id, slot))
        waiter = known and self.state.waiter(session_id, slot, known.n)
        withdrawn = token = 0
        is_bounded, limit = known is None and self.version >= BOUNDED_CANCEL_SINCE, self._size_limit
        if is_bounded and slot >= self._slots_max(session_id):
            self._closed_slots[session_id] = min(slot, self._closed_slots.get(session_id, slot))
        elif is_bounded and limit and self.size >= limit + limit // 16:
            return (Status.OVERLOADED, False, ANY, "table_size")
        elif known is None or n > known.n:
            if waiter:
                self._withdraw(waiter)
            self._slots[session_id, slot] = Slot(n, None, Status.CANCELLED)
        elif n == known.n and known.acquire:
            if waiter:
                withdrawn = 1
                self._withdraw(waiter)
            elif grant := self._granted(known):
                withdrawn, token = 2, grant.token
                self._end(grant, Transition.CANCELLED)
            self._record(known.acquire._replace(holding=()), Status.CANCELLED)
        return (Status.CANCELLED, True, self.state.sessions[session_id].events, withdrawn, token)

    def _cancel_keyed(self, nonce: bytes, *asked: Any) -> Answer:
        acquire = self._new_acquire(0, 0, 1, *asked)
        if session_id := self.state.session_of(nonce):
            return self._cancel_keyed_in_session(session_id, acquire)
        known, limit, withdrawn = self.state.keyed.get(nonce), self._size_limit, (0, 0)
        if known is None and limit and self.size >= limit + limit // 16:
            return (Status.OVERLOADED, False, ANY, "table_size")
        if known and known.acquire.principal != self._principal:
            return FORBIDDEN
        page = self._open_page()
        if known and known.acquire.content != acquire.content:
            self.state.keyed[nonce] = known._replace(page=page)
            return (Status.BAD_REQUEST, True, "n", ANY)
        was_granted = known and known.status is Status.OK
        if known and was_granted and (grant := self.state.held(acquire.resource, *known.detail)):
            withdrawn = 2, grant.token
            self._end(grant, Transition.CANCELLED)
        self.state.keyed[nonce] = Keyed(acquire, Status.CANCELLED, (), page)
        return (Status.CANCELLED, True, 0, *withdrawn)

    def _cancel_keyed_in_session(self, session_id: int, acquire: Acquire) -> Answer:
        session, known = self.state.sessions[session_id], self._slots.get((session_id, 0))
        if session.principal != self._principal:
            return FORBIDDEN
        self.state.sessions[session_id] = session = session._replace(rev=self._index)
        if known and known.acquire and known.acquire.content != acquire.content:
            return (Status.BAD_REQUEST, True, "n", ANY)
        if known and self.state.waiter(session_id, 0, known.n):
            self.state.sessions[session_id] = session._replace(events=session.events + 1)
        return self._cancel(session_id, 0, 1)

    def _wait_timeout(self, session_id: int, slot: int, n: int) -> None:
        if waiter := self.state.waiter(session_id, slot, n):
            self._withdraw(waiter)
            self._record(waiter, Status.TIMEOUT)
            self.expired.append(self.state.wait_timer(waiter))
            self._push(session_id, Event.TIMEOUT, slot, n)

    def _end_deadlock(self, proposed: Any) -> None:
        state, edges, cycle = self.state, to_builtins(proposed), []
        for edge, following in zip(edges, (*edges[1:], edges[0]), strict=True):
            *key, resource, token = edge
            waiter, other = state.waiter(*key), state.waiter(*following[:3])
            if not (waiter and other and state.waits_for(waiter, other, resource, token)):
                return
            cycle.append((resource, waiter.owner, other.owner, token))
        if victim := state.waiter(*edges[0][:3]):
            self._withdraw(victim)
            self._record(victim, Status.DEADLOCK, *cycle)
            self._push(victim.session, Event.DEADLOCK, victim.slot, victim.n, tuple(cycle))

    # Sweeps

    def _sweep_session(self, session_id: int) -> None:
        state = self.state
        if session_id in state.sessions:
            return
        for grant in list(state.grants.values()):
            if self._may_step and grant.session == session_id and not grant.ttl_ms:
                self._end(grant, Transition.SESSION_ENDED)
        for waiter in [waiter for waiter in state.waiters if waiter.session == session_id]:
            if self._may_step and waiter in state.waiters:
                self._withdraw(waiter)
        self._forget_if_swept(session_id)

    def _sweep_resource(self, resource: str) -> None:
        if resource in self._postponed:
            self._postponed.remove(resource)
            self._serve([resource])

    # Commands that name a token

    def _release(self, resource: str, token: int) -> Answer:
        grant = self.state.held(resource, token)
        if grant is None:
            return self.state.not_held(resource, token)
        if grant.principal != self._principal:
            return FORBIDDEN
        self._end(grant, Transition.RELEASED)
        elsewhere = grant.address != self._address
        if elsewhere and not grant.ttl_ms and self.version >= LOST_ON_RELEASE_SINCE:
            self._tell(grant, Event.LOST)
        return DONE

    def _tell(self, grant: Acquire, event: Event) -> None:
        named = (grant.resource, grant.token)
        self._push(grant.session, event, *named, *self.state.forcing(*named))

    def _refuse_change(self, resource: str, token: int) -> Answer | None:
        grant = self.state.held(resource, token)
        if grant is None:
            return self.state.not_held(resource, token)
        if grant.principal != self._principal:
            return FORBIDDEN
        return (Status.ENDING, True) if grant.ending else None

    def _change_ttl(self, resource: str, token: int, ttl_ms: int, rev: int) -> Answer:
        if refusal := self._refuse_change(resource, token):
            return refusal
        grant = self.state.grants[token]
        if grant.offer or not grant.ttl_ms:
            return (Status.BAD_REQUEST, True, "token" if grant.ttl_ms else "ttl_ms", ANY)
        if grant.rev != rev:
            return (Status.HELD, True, grant.rev, grant.ttl_ms)
        self._restart(grant._replace(ttl_ms=ttl_ms))
        return (Status.OK, True, self._index, ttl_ms)

    def _change_metadata(
        self, resource: str, token: int, serial: int, metadata: dict[str, str] | None
    ) -> Answer:
        if refusal := self._refuse_change(resource, token):
            return refusal
        grant = self.state.grants[token]
        changed = grant._replace(serial=serial, metadata=metadata)
        if grant.offer:
            return (Status.BAD_REQUEST, True, "token", ANY)
        if serial <= grant.serial:
            return (Status.OK if changed == grant else Status.HELD, True, grant.serial)
        if changed.size > grant.size and (refusal := self._table_full()):
            return refusal
        self.state.grants[token] = changed
        self.transitions.append((Transition.METADATA_CHANGED, token))
        return (Status.OK, True, serial)

    def _logged_renew(self, resource: str, token: int) -> Answer:
        if not resource:
            return self._renew_key_lease(token)
        grant = self.state.held(resource, token)
        if grant is not None and not grant.ending:
            self._restart(grant._replace(offer=False))
            if grant.offer:
                self.transitions.append((Transition.TAKEN_UP, token))
        return self.state.renewal(resource, token)

    def _restart(self, grant: Acquire) -> None:
        self.state.grants[grant.token] = grant._replace(rev=self._index, stamp_us=self._stamp_us)

    def _force_release(self, resource: str, token: int, reason: str, now: bool) -> Answer:
        grant = self.state.held(resource, token)
        if grant is None:
            return self.state.not_held(resource, token)
        if now:
            self._remember(grant, reason)
            self._end(grant, Transition.FORCED)
            self._tell(grant, Event.LOST)
        elif not grant.ending:
            self._remember(grant, reason)
            self._let_expire(grant)
        return (Status.OK, True, now)

    def _remember(self, grant: Acquire, reason: str) -> None:
        if self.version < FORCINGS_SINCE:
            return
        caller = (self._principal, self._address)
        forcing = Forcing(grant.token, grant.owner, *caller, reason, self._wall_us)
        kept = list(self.state.forcings)
        if self.version < BOTH_FORCINGS_SINCE:
            kept = [(name, one) for name, one in kept if one.token != grant.token]
        kept += [(name, forcing) for name in grant.names]
        self.state.forcings = tuple(kept[-limits.FORCINGS_KEPT_MAX :])

    def _let_expire(self, grant: Acquire) -> None:
        ending = grant._replace(ending=True)
        if not grant.ttl_ms and not grant.offer:
            ttl_ms = self.state.sessions[grant.session].ttl_ms
            ending = ending._replace(cut=True, ttl_ms=ttl_ms, stamp_us=self._stamp_us)
            self._tell(grant, Event.CUT)
        self.state.grants[grant.token] = ending
        self.transitions.append((Transition.ENDING, grant.token))

    def _expire_lock(self, resource: str, token: int, rev: int) -> None:
        if not resource:
            self._expire_key_lease(token, rev)
            return
        grant = self.state.held(resource, token)
        if grant is None or grant.rev != rev:
            return
        if timer := self.state.lease_timer(grant):
            self.expired.append(timer)
        self._end(grant, Transition.FORCED if grant.ending else Transition.EXPIRED)
        if grant.offer or grant.cut:
            self._tell(grant, Event.LOST)

    # Once a period (P8)

    def _begin_run(self, resource: str, token: int, period_ms: int, waited_ms: int) -> Answer:
        if refusal := self._refuse_change(resource, token):
            return refusal
        grant, period_us = self.state.grants[token], period_ms * 1_000
        if grant.offer or grant.claim(resource).limit != 1:
            return (Status.BAD_REQUEST, True, "token", ANY)
        last = self.state.runs.get((resource, period_ms))
        if last is None and (refusal := self._table_full() or self._share_of_jobs_full()):
            return refusal
        since_us = self.calendar_us + min(30_000_000, period_us // 2) - MONDAY_US
        now, asked = since_us // period_us, (since_us - waited_ms * 1_000) // period_us
        known = [last] if last and last.number <= now + 1 else []
        if last and (last.token == token or (known and last.succeeded and last.number >= asked)):
            return (Status.OK, True, not last.succeeded, MONDAY_US + last.number * period_us)
        number = max(asked, now - 1, *(run.number for run in known))
        start_us, principal = MONDAY_US + number * period_us, (last or grant).principal
        run = Run(principal, token, number, False, start_us + 2 * period_us)
        self.state.runs[resource, period_ms] = run
        return (Status.OK, True, True, start_us)

    def _share_of_jobs_full(self) -> Answer | None:
        halves = sum(1 + (run.principal == self._principal) for run in self.state.runs.values())
        is_full = halves + 2 > 2 * limits.JOBS_MAX
        return (Status.QUOTA_EXCEEDED, False, "jobs", limits.JOBS_MAX) if is_full else None

    def _finish_run(self, resource: str, token: int, period_ms: int, exit_code: int) -> Answer:
        grant, run = self.state.held(resource, token), self.state.runs.get((resource, period_ms))
        if grant is None:
            return self.state.not_held(resource, token)
        if grant.principal != self._principal:
            return FORBIDDEN
        if run is None or run.token != token:
            return (Status.BAD_REQUEST, True, "token", ANY)
        if not exit_code:
            self.state.runs[resource, period_ms] = run._replace(succeeded=True)
        return DONE

    def _forget_runs(self) -> None:
        state, now_us = self.state, self.calendar_us
        ends = sorted((run.kept_until_us, *job) for job, run in state.runs.items())
        for until_us, name, period_ms in ends[: runs.FORGOTTEN_RUNS_MAX]:
            if until_us <= now_us:
                run = state.runs.pop((name, period_ms))
                if state.holders(name) or state.queue(name):
                    later_us = now_us + period_ms * 1_000
                    state.runs[name, period_ms] = run._replace(kept_until_us=later_us)
