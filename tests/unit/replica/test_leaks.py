"""What is over leaves nothing behind in a replica. A soak cannot tell a slow leak from its allocator; a count can."""

import itertools
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from raftlock.raft.log import Log
from raftlock.replica.leader import renewals
from raftlock.replica.leases import timers
from raftlock.replica.watches.history import History
from raftlock_wire import limits
from raftlock_wire.limits import SESSION_TTL_MS_MAX, SESSION_TTL_MS_MIN
from raftlock_wire.messages import ListBy, Op
from raftlock_wire.status import Status
from tests.unit.census import census
from tests.unit.replica.kit import Message, Nodes, fail_over

TIMES = 20
SHORT_MS, LONG_MS = 100, 3_600_000
AS_IF_LARGE = ((timers, "PAGE_BITS", 1), (renewals, "ENCODED_MIN", 1))
"""With these a few locks take the paths that millions do."""


class User:
    """A connection and a session that last, and names that never come again."""

    def __init__(self, nodes: Nodes, node: int) -> None:
        self.nodes, self.node = nodes, node
        self.conn = nodes.connect(node)
        self.session = nodes.open(self.conn, ttl_ms=SESSION_TTL_MS_MAX)
        self.numbers = itertools.count(10)

    def ask(self, op: Op, *fields: Any, expect: Status = Status.OK) -> Message:
        """Return the answer to a request with a new id."""
        answer = self.nodes.ask(self.conn, (int(op), next(self.numbers), *fields))
        assert answer[1] == expect, answer
        return answer

    def hold(self, ttl_ms: int = LONG_MS, *, session: int = 0, slot: int = 0) -> tuple[str, int]:
        """Return the resource and the token of a new lock, of a new owner."""
        n = next(self.numbers)
        key = session or self.session, slot, n
        return f"r{n}", self.ask(Op.ACQUIRE, *key, f"r{n}", f"o{n}", ttl_ms, 0, None)[4]

    def wait(self, resource: str, wait_ms: int = LONG_MS, *, session: int = 0) -> Message:
        """Queue for a short lease. Return session, slot and n."""
        key = session or self.session, 1, next(self.numbers)
        self.ask(Op.ACQUIRE, *key, resource, "bob", SHORT_MS, wait_ms, None, expect=Status.QUEUED)
        return key


def _released(user: User) -> None:
    for ttl_ms in (0, 30_000, LONG_MS):
        user.ask(Op.RELEASE, *user.hold(ttl_ms))


def _expired(user: User) -> None:
    user.ask(Op.RENEW, (user.hold(SHORT_MS),))


def _renewed(user: User) -> None:
    leases = [user.hold(30_000, slot=slot) for slot in range(4)] + [user.hold(slot=4)]
    for asked in (leases[:4], leases[:4], leases[1:]):
        user.ask(Op.RENEW, asked)
    for lease in leases:
        user.ask(Op.RELEASE, *lease)


def _forced(user: User) -> None:
    for ttl_ms, now in ((0, True), (LONG_MS, True), (SHORT_MS, False)):
        user.ask(Op.FORCE_RELEASE, *user.hold(ttl_ms), "stuck", now)


def _waited(user: User) -> None:
    resource, token = user.hold()
    user.ask(Op.CANCEL, *user.wait(resource), expect=Status.CANCELLED)
    user.wait(resource, 1)
    user.nodes.run(20)
    user.wait(resource)
    user.ask(Op.RELEASE, resource, token)


def _read(user: User) -> None:
    resource, token = user.hold(SHORT_MS)
    user.ask(Op.CHECK, resource, token)
    for stale in (False, True):
        user.ask(Op.GET, resource, stale)
        user.ask(Op.LIST, int(ListBy.PREFIX), resource, "", 10, stale)


def _refused(user: User) -> None:
    user.ask(Op.RELEASE, "", 1, expect=Status.BAD_REQUEST)


def _session_closed(user: User) -> None:
    session = user.nodes.open(user.conn, ttl_ms=SESSION_TTL_MS_MAX)
    user.wait(user.hold(0, session=session)[0], session=session)
    user.ask(Op.CLOSE_SESSION, session)


def _session_expired(user: User) -> None:
    session = user.nodes.open(user.conn, ttl_ms=SESSION_TTL_MS_MIN)
    user.ask(Op.FORCE_RELEASE, *user.hold(0, session=session), "stuck", False)


def _client_vanished(user: User) -> None:
    conn = user.nodes.connect(user.node)
    session = user.nodes.open(conn, ttl_ms=SESSION_TTL_MS_MIN)
    user.nodes.send(conn, (int(Op.ACQUIRE), 3, session, 0, 1, f"v{conn}", "eve", 0, 0, None))
    user.nodes.step()
    user.nodes.disconnect(conn)


def _leader_changed(user: User) -> None:
    nodes, old = user.nodes, user.nodes.leader()
    user.wait(user.hold(SHORT_MS)[0])
    fail_over(nodes)
    nodes.frozen.remove(old)
    nodes.run(100)


USES = (
    _released,
    _expired,
    _renewed,
    _forced,
    _waited,
    _read,
    _refused,
    _session_closed,
    _session_expired,
    _client_vanished,
    _leader_changed,
)


def kept_after(use: Callable[[User], None], user: User) -> Counter[str]:
    """Do something TIMES, let it end, and count what the nodes keep. Logs and histories have bounds."""
    for _ in range(TIMES):
        use(user)
    user.nodes.run(3_000)
    table = user.nodes.table()
    assert (table.lock_count, table.waiter_count, table.session_count) == (0, 0, 1)
    return census(user.nodes.replicas, without=(Log, History))


@pytest.mark.parametrize("bounds", [(), AS_IF_LARGE], ids=["small", "large"])
@pytest.mark.parametrize("through", [Nodes.leader, Nodes.follower])
@pytest.mark.parametrize("use", USES)
@pytest.mark.slow
def test_ended_locks_and_sessions_leak_no_objects(
    use: Callable[[User], None],
    through: Callable[[Nodes], int],
    bounds: tuple[Any, ...],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """One item for each use, on one node, is found."""
    monkeypatch.setattr(limits, "FORCINGS_KEPT_MAX", TIMES)
    for bound in bounds:
        monkeypatch.setattr(*bound)
    nodes = Nodes()
    nodes.lead()
    user = User(nodes, through(nodes))

    before, after = kept_after(use, user), kept_after(use, user)

    assert {owner: more for owner, more in (after - before).items() if more >= TIMES // 2} == {}
