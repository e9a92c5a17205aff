"""Requests that go to no log: they wait for a quorum round and are answered by the state then (rule L4).

It owns which requests wait for which round, and renewals that are put together from several answers. It must not
know how rounds are made.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from itertools import compress
from typing import Any, NamedTuple

from raftlock.locks import AUTO, SIZE_SINCE, LockTable, Terms, setting_problem
from raftlock.replica.admission.classify import overloaded
from raftlock.replica.admission.connection import Origin
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.renewal_groups import RenewalGroup
from raftlock_wire.codec import array_header, pack
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Request = tuple[Any, ...]
type Item = tuple[Any, ...]

ADMIN_COMMANDS = frozenset({int(Op.CHANGE_SETTING), int(Op.SHORTEN_RECOVERY_WAIT)})
"""Requests that the leader logs only if the version in force defines them. A refusal waits for a round, like a read."""
_OPEN = frozenset({int(Status.UNKNOWN), int(Status.NO_QUORUM)})


class Renewal:
    """One renew request, whose leases are answered one by one."""

    __slots__ = ("items", "missing", "origin", "request")

    def __init__(self, origin: Origin, request: Request) -> None:
        self.origin = origin
        self.request = request
        self.items: list[Item] = [()] * len(request[2])
        self.missing = len(self.items)

    def lease(self, position: int, receipt_us: int, *, rev: int = 0) -> RenewItem:
        """Return one lease, to be renewed from `receipt_us`."""
        resource, token = self.request[2][position]
        return RenewItem(self, position, resource, token, receipt_us, rev)

    def answer(self, position: int, item: Item) -> bool:
        """Set the answer of one lease. Return whether it was the last one missing."""
        self.items[position] = item
        self.missing -= 1
        return self.missing == 0

    def answer_all(self, positions: Sequence[int], items: list[Item]) -> bool:
        """Set the answers of several leases. Return whether they were the last ones missing."""
        for position, item in zip(positions, items, strict=True):
            self.items[position] = item
        self.missing -= len(items)
        return self.missing == 0

    def result(self) -> tuple[Any, ...]:
        """Return the whole answer: final when each lease's is."""
        final = _OPEN.isdisjoint([item[0] for item in self.items])
        return (self.request[1], int(Status.OK), final, self.items)

    def encoded(self, items: Iterable[bytes]) -> bytes:
        """Return the encoding of an array that holds the whole answer, from those of the leases', all of them final."""
        fields = pack((self.request[1], int(Status.OK), True))[1:]
        head = array_header(1) + array_header(4) + fields + array_header(len(self.items))
        return head + b"".join(items)


class RenewItem(NamedTuple):
    """One lease of a renewal, on its way."""

    renewal: Renewal
    position: int
    resource: str
    token: int
    receipt_us: int
    rev: int
    """The lease's rev at the receipt: if it is another one at the answer, the lease is looked at anew."""


class GroupRenewal(NamedTuple):
    """Leases of a renewal that go their way together, in columns."""

    renewal: Renewal
    receipt_us: int
    positions: Sequence[int]
    """In the request, in order."""
    tokens: Sequence[int]
    terms: Sequence[Terms]
    """As they were at the receipt."""
    cohort: RenewalGroup
    """What they were re-armed in."""

    def only(self, wanted: Sequence[object]) -> GroupRenewal:
        """Return those for which `wanted` has something true."""
        if all(wanted):
            return self
        return self._replace(
            positions=list(compress(self.positions, wanted)),
            tokens=list(compress(self.tokens, wanted)),
            terms=list(compress(self.terms, wanted)),
        )

    def items(self) -> list[RenewItem]:
        """Return each lease as if it had been re-armed alone."""
        return [
            self.renewal.lease(position, self.receipt_us, rev=terms.rev)
            for position, terms in zip(self.positions, self.terms, strict=True)
        ]


class Read(NamedTuple):
    """A request that is answered by the state when its round is confirmed."""

    origin: Origin
    request: Request
    receipt_us: int


type Waiting = Read | RenewItem | GroupRenewal


class Reads:
    """What waits for quorum rounds, in order."""

    def __init__(self) -> None:
        self._fresh: list[Waiting] = []
        self._asked: deque[tuple[int, list[Waiting]]] = deque()
        self.is_pressing = False
        """Whether a caller waits for the next round. Nobody does for a keep-alive: it counts from when it was sent."""

    def add(self, waiting: Waiting, *, pressing: bool = True) -> None:
        """Let a request wait for the next round: one sent after now."""
        self._fresh.append(waiting)
        self.is_pressing |= pressing

    def __len__(self) -> int:
        return len(self._fresh) + sum(len(batch) for _, batch in self._asked)

    @property
    def awaits_round(self) -> bool:
        """Return whether a round is under way."""
        return bool(self._asked)

    @property
    def wants_round(self) -> bool:
        """Return whether a round may begin: one is wanted, and none is under way."""
        return bool(self._fresh) and not self._asked

    def round_begins(self, number: int) -> None:
        """Bind all that came so far to a round that is sent after this."""
        self._asked.append((number, self._fresh))
        self._fresh, self.is_pressing = [], False

    def confirmed(self, number: int) -> list[Waiting]:
        """Remove and return what waited for rounds up to `number`."""
        ready: list[Waiting] = []
        while self._asked and self._asked[0][0] <= number:
            ready += self._asked.popleft()[1]
        return ready

    def drain(self) -> list[Waiting]:
        """Remove and return everything: leadership is lost."""
        everything = [waiting for _, batch in self._asked for waiting in batch] + self._fresh
        self._asked.clear()
        self._fresh, self.is_pressing = [], False
        return everything


def session_answer(table: LockTable, read: Read) -> tuple[Any, ...]:
    """Answer a keep-alive, or who wants to attach a session: that takes its nonce, and its principal (R8)."""
    code, request_id, session, *nonce = read.request
    view = table.session(session)
    if view is None or view.ended:
        return (request_id, int(Status.SESSION_EXPIRED), True)
    if code == Op.KEEP_ALIVE:
        return (request_id, int(Status.OK), True, view.count)
    if view.nonce != nonce[0]:
        return (request_id, int(Status.FORBIDDEN), True, "the nonce is not this session's")
    if view.principal != read.origin.principal:
        return (request_id, int(Status.FORBIDDEN), True, "the session is another principal's")
    return (request_id, int(Status.OK), True, session, view.ttl_ms, view.count)


def admin_refusal(table: LockTable, request: Request) -> tuple[Any, ...] | None:
    """Return the refusal of one of the ADMIN_COMMANDS, or None if it may go into the log."""
    code, request_id = request[:2]
    is_known = code in table.versions[table.version]
    if code == Op.CHANGE_SETTING:
        problem = setting_problem(request[2], request[3])
        if problem is not None:
            return (request_id, int(Status.BAD_REQUEST), True, *problem)
        if request[2] == "table_size_max":
            is_known = table.version >= SIZE_SINCE
    if not is_known:
        # A member that does not know a command would stop at it (decision 7).
        why = "a member runs a build that does not support this, or was upgraded only just now"
        return (request_id, int(Status.REFUSED), True, "version", why)
    return None


def admin_answer(table: LockTable, request: Request, *, audit_full: str) -> tuple[Any, ...]:
    """Answer SETTINGS, or an admin command that was refused. `audit_full`: what was chosen at the bootstrap."""
    if request[0] in ADMIN_COMMANDS:
        # Between the request and now the version may have been raised: then it is soon enough to ask again.
        return admin_refusal(table, request) or overloaded(request, "queue")
    values = {"audit_full": audit_full, **table.settings.by_name}
    if table.version >= SIZE_SINCE:
        values["table_size_max"] = table.settings.table_size_max or AUTO
    return (request[1], int(Status.OK), True, values)


def read_answer(
    table: LockTable, request: Request, *, age_ms: int, leases: Deadlines | None, now_us: int
) -> tuple[Any, ...]:
    """Answer a get or a list from the table. Only a leader has `leases` to say when something expires."""

    def fill(info: tuple[Any, ...]) -> tuple[Any, ...]:
        left_ms = None if leases is None else leases.shown_ms(table, info[0], info[2], now_us)
        return (*info[:14], left_ms)

    if request[0] == Op.GET:
        info = table.get_info(request[2])
        return (request[1], int(Status.OK), True, age_ms, None if info is None else fill(info))
    _, request_id, by, what, cursor, limit, _ = request
    infos, following = table.list_page(by, what, cursor, limit)
    return (request_id, int(Status.OK), True, age_ms, [fill(info) for info in infos], following)
