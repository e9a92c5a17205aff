"""The lock table against the simulator's model, command by command (Hypothesis decides which)."""

from typing import Any

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from raftlock.locks import VERSIONS, LockTable, open_sweeps
from raftlock.locks.versions import KEYED_CANCEL_SINCE, KEYED_SINCE, RUNS_SINCE
from raftlock_wire.messages import ListBy, Op
from raftlock_wire.requests import from_fields
from tests.model.logs import FIRST_TOKEN, NAMES
from tests.properties import examples
from tests.unit.locks.kit import list_page
from tests.verification.checks.model import ModelChecks

names = st.sampled_from(NAMES[:2])
sessions = st.integers(1, 4)
slots = st.integers(0, 2)
ns = st.integers(1, 4)
ttls = st.sampled_from([0, 0, 300, 120_000])
callers = st.sampled_from([("", "host"), ("", "host"), ("", "elsewhere"), ("bob", "host")])
limits = st.sampled_from(
    [
        {"slots_max": 1}, {"slots_max": 3}, {"waiters_per_resource_max": 1}, {"sessions_max": 3},
        {"table_size_max": 5_000}, {"table_size_max": 0}, {"table_size_max_auto": 7_000},
    ]
)  # fmt: skip


class Tables(RuleBasedStateMachine):
    """Table and model side by side. `ModelChecks` compares answers, events, holders and sizes after each entry."""

    @initialize(version=st.sampled_from([max(VERSIONS)] * len(VERSIONS) + list(VERSIONS)))
    def begin(self, version: int) -> None:
        """Begin a cluster with three sessions, mostly at the newest version."""
        self.table = LockTable()
        self.checks = ModelChecks()
        self.last_n = 0
        self._apply(Op.GENESIS, FIRST_TOKEN, 60_000)
        self._apply(Op.SET_VERSION, version)
        for number in range(3):
            self.open_session(number, ("", "host"))

    def _apply(self, op: int, *fields: Any, caller: tuple[str, str] = ("", "host")) -> None:
        index = self.table.applied_index + 1
        groups = ((*caller, from_fields((op, 7, *fields))),)
        applied = self.table.apply(index, index * 1_000, index * 2_000, groups)
        self.checks.applied(self.table, groups, applied)

    def _token(self, name: str, stale: bool) -> tuple[int, int]:
        """Return token and rev of the current grant, or those of an older one."""
        grant = next(iter(self.checks.model.state.granted(name)), None)
        return (FIRST_TOKEN + 1, 2) if grant is None or stale else (grant.token, grant.rev)

    @rule(nonce=st.integers(0, 4), caller=callers)
    def open_session(self, nonce: int, caller: tuple[str, str]) -> None:
        """Open a session, or repeat that."""
        self._apply(Op.OPEN_SESSION, bytes([nonce]) * 16, 10_000, caller=caller)

    @rule(session=sessions, closes=st.booleans())
    def end_session(self, session: int, closes: bool) -> None:
        """Close a session, or let it expire."""
        found = self.table.session(session)
        if closes:
            self._apply(Op.CLOSE_SESSION, session)
        elif found is not None:
            self._apply(Op.EXPIRE_SESSION, session, found.rev)

    @rule()
    def sweep(self) -> None:
        """Apply the Sweeps that the state asks for."""
        while sweeps := open_sweeps(self.table):
            code, _, what = sweeps[0].fields()
            self._apply(code, what)

    @rule(
        session=sessions, slot=slots, n=ns, name=names, ttl=ttls, wait=st.sampled_from([0, 5_000])
    )
    def acquire(self, session: int, slot: int, n: int, name: str, ttl: int, wait: int) -> None:
        """Acquire, for the first time or again."""
        self.last_n = max(self.last_n, n)
        metadata = {"of": "é" * 40} if slot else None
        self._apply(Op.ACQUIRE, session, slot, n, name, f"o{session}", ttl, wait, metadata)

    @rule(session=st.integers(1, 3), slot=slots, name=names, ttl=ttls)
    def queue_up(self, session: int, slot: int, name: str, ttl: int) -> None:
        """Acquire under a new key and wait, so that queues form."""
        self.acquire(session, slot, self.last_n + 1, name, ttl, 5_000)

    @precondition(lambda self: self.table.version >= KEYED_SINCE)
    @rule(nonce=st.integers(2, 6), name=names, wait=st.sampled_from([0, 5_000]), caller=callers)
    def acquire_keyed(self, nonce: int, name: str, wait: int, caller: tuple[str, str]) -> None:
        """Acquire by a nonce, which may be that of a session."""
        fields = (bytes([nonce]) * 16, ((name, 1, 1),), "o", 300, wait, None)
        self._apply(Op.ACQUIRE_KEYED, *fields, caller=caller)

    @precondition(lambda self: self.table.version >= KEYED_CANCEL_SINCE)
    @rule(nonce=st.integers(2, 6), name=names, wait=st.sampled_from([0, 5_000]), caller=callers)
    def cancel_keyed(self, nonce: int, name: str, wait: int, caller: tuple[str, str]) -> None:
        """Cancel by a nonce, with the fields of its acquire or others."""
        fields = (bytes([nonce]) * 16, ((name, 1, 1),), "o", 300, wait, None)
        self._apply(Op.CANCEL_KEYED, *fields, caller=caller)

    @precondition(lambda self: self.table.version >= RUNS_SINCE)
    @rule(
        name=names,
        caller=callers,
        op=st.sampled_from([Op.BEGIN_RUN, Op.FINISH_RUN]),
        last=st.sampled_from([0, 0, 1_500]),
    )
    def run(self, name, caller, op, last):
        """Begin a run after some wait, or finish it with some exit code."""
        self._apply(op, name, self._token(name, False)[0], 1_000, last, caller=caller)

    @rule(session=sessions, slot=slots, n=ns)
    def cancel(self, session: int, slot: int, n: int) -> None:
        """Cancel; a smaller n has no effect (R3)."""
        self._apply(Op.CANCEL, session, slot, n)

    @rule(name=names, stale=st.booleans(), caller=callers)
    def release(self, name: str, stale: bool, caller: tuple[str, str]) -> None:
        """Release, by the current or by an older token."""
        self._apply(Op.RELEASE, name, self._token(name, stale)[0], caller=caller)

    @rule(name=names, stale=st.booleans())
    def renew(self, name: str, stale: bool) -> None:
        """Renew in the log."""
        self._apply(Op.LOGGED_RENEW, name, self._token(name, stale)[0])

    @rule(name=names, stale=st.booleans(), stale_rev=st.booleans(), caller=callers)
    def change_ttl(self, name: str, stale: bool, stale_rev: bool, caller: tuple[str, str]) -> None:
        """Change a ttl."""
        token, rev = self._token(name, stale)
        self._apply(Op.CHANGE_TTL, name, token, 900, 1 if stale_rev else rev, caller=caller)

    @rule(name=names, stale=st.booleans(), now=st.booleans())
    def force_release(self, name: str, stale: bool, now: bool) -> None:
        """Force a release."""
        self._apply(Op.FORCE_RELEASE, name, self._token(name, stale)[0], "why", now)

    @rule(name=names, stale=st.booleans(), stale_rev=st.booleans())
    def expire(self, name: str, stale: bool, stale_rev: bool) -> None:
        """Expire a lease by token and rev: without effect unless both are current (L2)."""
        token, rev = self._token(name, stale)
        self._apply(Op.EXPIRE_LOCK, name, token, 1 if stale_rev else rev)

    @rule(which=st.integers(0, 5), late=st.booleans())
    def time_out_of_a_waiter(self, which: int, late: bool) -> None:
        """Let a wait time out, or one that the slot's next acquire has replaced meanwhile."""
        if waiters := self.checks.model.state.waiters:
            waiter = waiters[which % len(waiters)]
            self.time_out(waiter.session, waiter.slot, max(1, waiter.n - late))

    @rule(session=sessions, slot=slots, n=ns)
    def time_out(self, session: int, slot: int, n: int) -> None:
        """Let a wait time out (R5)."""
        self._apply(Op.WAIT_TIMEOUT, session, slot, n)

    @precondition(lambda self: self.table.version == max(VERSIONS))
    @rule(changes=limits)
    def set_limits(self, changes: dict[str, int]) -> None:
        """Lower a limit, or raise it again."""
        self._apply(Op.SET_SETTINGS, changes)

    @precondition(
        lambda self: self.table.version == max(VERSIONS) and self.table.applied_index > 40
    )
    @rule(remaining_ms=st.sampled_from([0, 3, 60_000]))
    def recover(self, remaining_ms: int) -> None:
        """End everything as a recovery does, and shorten the wait after it (T2)."""
        self._apply(Op.NEW_LIFE, 0, self.table.stamp_us + 8_500)
        self._apply(Op.SHORTEN_RECOVERY_WAIT, remaining_ms, "why")

    @invariant()
    def sessions_count_and_list_the_same(self) -> None:
        """Both agree on what others did to a session, and on what it has (L9)."""
        state = self.checks.model.state
        for session_id, expected in state.sessions.items():
            found = self.table.session(session_id)
            assert found is not None
            page, _ = list_page(self.table, ListBy.SESSION, session_id, "", 100)
            assert (found.event_count, page) == (
                expected.events,
                state.listing(ListBy.SESSION, session_id),
            )


TestTables = Tables.TestCase
TestTables.settings = settings(max_examples=examples(150), stateful_step_count=60)
