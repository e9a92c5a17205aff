"""Checks every answer and event that a node sends against the model (guarantees 1 and 9).

Only the frames on client connections are read, so the checks cover every code path that can answer.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, NoReturn
from unittest.mock import ANY

from raftlock_wire.codec import unpack
from raftlock_wire.limits import OFFER_MS_MAX
from raftlock_wire.link import Sender
from raftlock_wire.messages import Event, GrantState, Op
from raftlock_wire.status import Status
from tests.verification.checks.expiry import ExpiryChecks
from tests.verification.checks.frames import requests_in
from tests.verification.checks.invariants import Violation
from tests.verification.checks.key_watches import KeyWatchChecks
from tests.verification.checks.model import Command, ModelChecks
from tests.verification.checks.pages import PageChecks
from tests.verification.checks.pending import PendingChecks
from tests.verification.checks.quorum_contact import QuorumContact
from tests.verification.model import Answer, Request, State
from tests.verification.sim.world.node import SimNode
from tests.verification.sim.world.world import World

NEED_ATTACHED_SESSION = frozenset(
    {Op.KEEP_ALIVE, Op.CLOSE_SESSION, Op.ACQUIRE, Op.ACQUIRE_CLAIMS, Op.CANCEL}
)
NOT_TAKEN = frozenset(
    {Status.NO_QUORUM, Status.OVERLOADED, Status.BAD_REQUEST, Status.QUOTA_EXCEEDED}
)
SHOW_LOCKS = frozenset({Op.GET, Op.LIST, Op.DESCRIBE})
MAY_BE_STALE = SHOW_LOCKS | {Op.READ_KEYS}
ALWAYS_OK = frozenset(
    {Op.WATCH, Op.WATCH_ACK, Op.CANCEL_KEY_WATCH, Op.FLUSH_KEY_WATCH, Op.ACK_KEY_EVENTS}
)
SHOW_REVISION = frozenset(
    {Op.WRITE_KEYS, Op.READ_KEYS, Op.COMPACT_KEYS, Op.GRANT_LEASE, Op.REVOKE_LEASE, Op.READ_LEASE, Op.LIST_LEASES}
)  # fmt: skip
_NEW_COMMANDS = dict.fromkeys(
    (Op.ACQUIRE_KEYED, Op.CANCEL_KEYED, Op.OPEN_SESSION), "keyed acquires"
)
UNDECIDED_ITEMS = ((Status.NO_QUORUM,), (Status.UNKNOWN,))


@dataclass(slots=True, kw_only=True)
class Attempt:
    """One request, tracked from its arrival at a node."""

    request: Request
    sender: Sender
    arrived_us: int
    acknowledged: int
    """The highest index that a serving leader had applied on arrival.

    A linearizable read shows no older state.
    """
    applied_here: int
    """The receiving node's applied index on arrival. A stale read shows no older state."""
    revision: int
    """The highest revision that any client had been told on arrival, other than by a stale read."""
    attached: bool
    """Whether the session that the request names was attached to the connection."""
    logged: Answer | None = None
    """The model's answer, once the request is in the log."""
    told: Answer | None = None


@dataclass(slots=True)
class Connection:
    """The requests and attached sessions of one client connection."""

    address: str
    principal: str
    attempts: dict[int, Attempt] = field(default_factory=dict)
    sessions: set[int] = field(default_factory=set)
    greeted: bool = False
    is_link: bool = False
    """A link states each request's sender, and may use any session."""


class AnswerChecks:
    """Tracks all client connections of a run."""

    def __init__(
        self,
        world: World,
        models: ModelChecks,
        expiries: ExpiryChecks,
        pending: PendingChecks,
        key_watches: KeyWatchChecks,
    ) -> None:
        self._world = world
        self._models = models
        self._expiries = expiries
        self._pending = pending
        self._key_watches = key_watches
        self.quorum = QuorumContact(world)
        self._pages = PageChecks()
        self._connections: dict[int, Connection] = {}
        self._by_address: dict[str, dict[int, Connection]] = {}
        """By a sender's address and a request's id. A gateway may repeat a call on another connection."""
        self._acknowledged = self._revision = 0
        self.checked = 0
        """How many answers were compared with the model."""

    # Requests

    def opened(self, conn_id: int, address: str, principal: str) -> None:
        """Register a connection. Its address must be unique in the run."""
        self._connections[conn_id] = Connection(address, principal)
        self._by_address[address] = {}

    def arrived(self, node: SimNode, conn_id: int, payload: bytes) -> None:
        """Record the requests in a client frame that a node has read."""
        assert node.replica is not None
        connection = self._connections[conn_id]
        if not connection.greeted:
            connection.is_link = unpack(payload)[0][0] == Op.LINK
            return
        own = Sender(connection.principal, connection.address)
        requests = requests_in(payload, own, is_link=connection.is_link)
        self._expiries.arrived(node, requests, None if connection.is_link else connection.sessions)
        for sender, request in requests:
            self._pending.arrived(node, conn_id, sender.address, request)
            self._by_address.setdefault(sender.address, {})[request[1]] = connection
            connection.attempts[request[1]] = Attempt(
                request=request,
                sender=sender,
                arrived_us=self._world.now_us,
                acknowledged=self._acknowledged,
                applied_here=node.replica.applied_index,
                revision=self._revision,
                attached=request[0] in NEED_ATTACHED_SESSION and request[2] in connection.sessions,
            )

    def logged(self, command: Command) -> None:
        """Check that a logged command was sent by its client, was permitted, and was not refused."""
        if command.address not in self._by_address:
            return
        request = command.request
        if (connection := self._by_address[command.address].get(request[1])) is None:
            raise Violation("logged as asked", f"{command} was not sent")
        attempt = connection.attempts[request[1]]
        is_as_sent = (attempt.request, attempt.sender.principal) == (request, command.principal)
        if attempt.logged is not None or not is_as_sent:
            raise Violation("logged as asked", f"{command} was not sent, or is in the log twice")
        attempt.logged = command.answer
        if command.keyed_session:
            self._expiries.kept_alive(command.keyed_session, attempt.arrived_us)
        self._check_attached(connection, attempt)
        if attempt.told is not None and attempt.told[0] != Status.UNKNOWN:
            self._fail("honest refusal", connection, attempt, "but it was logged")

    def _check_attached(self, connection: Connection, attempt: Attempt) -> None:
        request = attempt.request
        needs = request[0] in NEED_ATTACHED_SESSION and not connection.is_link
        if needs and request[2] not in connection.sessions:
            self._fail(
                "answers follow the model", connection, attempt, "the session is not attached"
            )

    # Answers

    def turned(self, node: SimNode, frames: list[tuple[int, bytes]]) -> None:
        """Check the frames that a turn sends to clients."""
        assert node.replica is not None
        self.quorum.turned(node)
        if node.replica.serving:
            self._acknowledged = max(self._acknowledged, node.replica.applied_index)
        for conn_id, payload in frames:
            connection = self._connections.get(conn_id)
            if connection is None:
                continue
            for message in unpack(payload, array_count_max=1 << 20)[1:]:
                if message[:2] == (0, Event.KEYS_WATCHED):
                    self._key_watches.watched(connection.address, message, node.replica.table)
                elif not message[0]:
                    self._event(connection, message)
                elif connection.greeted:
                    self._answer(node, connection, message)
                else:
                    connection.greeted = True

    def _event(self, connection: Connection, event: Answer) -> None:
        if event[1] == Event.WATCH_ENDED:
            self._world.saw("a node that is cut off ends its watches")
        elif event[1] == Event.WATCHED and not event[4] and any(c[0] != "holder" for c in event[7]):
            self._world.saw("holders change while a watch is sent them")
        # `Follower` checks a watch from its caller's side.
        if event[1] in (Event.ROUTES_LOST, Event.GOODBYE, Event.WATCHED, Event.WATCH_ENDED):
            return
        if event[1] == Event.SESSION_ENDED:
            happened = event[2] not in self._models.model.state.sessions
        else:
            happened = event in self._models.events
        if not happened or not (
            connection.is_link or self._models.session_principals[event[2]] == connection.principal
        ):
            raise Violation(
                "answers follow the model",
                f"{connection.address} received {event}, which did not happen to any of its sessions",
            )

    def _answer(self, node: SimNode, connection: Connection, message: Answer) -> None:
        attempt = connection.attempts.get(message[0])
        if attempt is None or attempt.told is not None:
            raise Violation(
                "answers follow the model", f"{connection.address} did not ask for {message}"
            )
        attempt.told = told = message[1:]
        self._pending.answered(attempt.sender.address, message[0])
        code = attempt.request[0]
        if told == (Status.UNKNOWN, False) or code == Op.NODE_STATUS:
            return
        self.checked += 1
        if code in SHOW_REVISION and told[0] == Status.OK:
            self._check_revision(connection, attempt, told[2])
        if attempt.logged is not None:
            if attempt.logged != told:
                violated = "honest refusal" if told[0] in NOT_TAKEN else "answers follow the model"
                self._fail(violated, connection, attempt, f"the model says {attempt.logged}")
        elif told[0] in NOT_TAKEN and not told[1]:
            self._refusal(connection, attempt, told)
        elif code == Op.RENEW:
            self._renewal(connection, attempt, told)
        elif code == Op.KEEP_LEASE:
            self._key_renewal(connection, attempt, told)
        elif code == Op.WATCH_KEYS and told == (Status.OK, True, ANY):
            assert node.replica is not None
            where = (node.replica.table, attempt.applied_here)
            self._key_watches.opened(connection.address, attempt.request, told[2], *where)
        elif code in ALWAYS_OK:
            if told != (Status.OK, True):
                self._fail("answers follow the model", connection, attempt, "the request is valid")
        else:
            self._read(node, connection, attempt, told)
        if code in (Op.OPEN_SESSION, Op.ATTACH) and told[0] == Status.OK:
            connection.sessions.add(told[2])

    def _check_revision(self, connection: Connection, attempt: Attempt, revision: int) -> None:
        if attempt.request[0] == Op.READ_KEYS and attempt.request[-1]:
            if revision < attempt.revision:
                self._world.saw("a stale read of keys misses an acknowledged write")
        elif revision < attempt.revision:
            self._fail("revisions grow", connection, attempt, f"{attempt.revision} was told before")
        else:
            self._revision = max(self._revision, revision)

    def _refusal(self, connection: Connection, attempt: Attempt, told: Answer) -> None:
        """Clients send nothing malformed, so BAD_REQUEST is right only for a session that is not attached."""
        if told == (Status.OVERLOADED, False, ANY, "version"):
            code = attempt.request[0]
            what = "keys" if code in SHOW_REVISION else _NEW_COMMANDS.get(code, "claims")
            self._world.saw(f"{what} are refused before the switch")
        if told[0] == Status.QUOTA_EXCEEDED:
            self._world.saw("a principal is over its quota")
        if told[0] != Status.BAD_REQUEST:
            return
        request = attempt.request
        if (
            request[0] not in NEED_ATTACHED_SESSION
            or connection.is_link
            or told[2] != "session"
            or (attempt.attached and request[2] in self._models.model.state.sessions)
        ):
            self._fail("answers follow the model", connection, attempt, "the request is valid")

    def _read(self, node: SimNode, connection: Connection, attempt: Attempt, told: Answer) -> None:
        assert node.replica is not None
        request = attempt.request
        self._check_attached(connection, attempt)
        stale = request[0] in MAY_BE_STALE and request[-1]
        if stale:
            states = self._models.states(attempt.applied_here, node.replica.applied_index)
        else:
            states = self._models.states(attempt.acknowledged, self._models.index)
        fits = self._matcher(attempt.sender.principal, request, told)
        # No short circuit: each matching state records a possible position of a page's cursor.
        if not any([fits(state) for state in states]):  # noqa: C419
            violated = "stale reads" if stale else "linearizable reads"
            self._fail(violated, connection, attempt, f"it matches none of {len(states)} states")
        if not stale:
            self._check_confirmed(connection, attempt)
        if request[0] in SHOW_LOCKS:
            for info in _infos(request[0], told):
                max_ms = None if stale else _time_left_max_ms(info[1], info[8])
                self._check_time_left(connection, attempt, info[14], max_ms)
        elif request[0] == Op.READ_LEASE and told[0] == Status.OK:
            self._check_time_left(connection, attempt, told[4], told[3])
        elif request[0] == Op.KEEP_ALIVE and told[0] == Status.OK:
            self._expiries.kept_alive(request[2], attempt.arrived_us)

    def _matcher(self, principal: str, request: Request, told: Answer) -> Callable[[State], bool]:
        """Return a predicate for whether a state would give this answer to the read."""
        age_ms = ANY if request[-1] is True else 0
        match request:
            case (Op.CHECK, _, resource, token):
                return lambda state: state.check(resource, token) == told
            case (Op.GET, _, resource, _):
                return lambda state: (Status.OK, True, age_ms, state.get(resource)) == told
            case (Op.LIST, *_) if told == (Status.OK, True, age_ms, ANY, ANY):
                return lambda state: self._pages.fits(request, told[3], told[4], state)
            case (Op.DESCRIBE, *_) if told[:3] == (Status.OK, True, age_ms):
                return lambda state: self._describes(request, told, state)
            case (Op.KEEP_ALIVE, _, session):
                return lambda state: state.keep_alive(session) == told
            case (Op.ATTACH, _, session, nonce):
                return lambda state: state.attach(session, nonce, principal) == told
            case (Op.SETTINGS, _) if told == (Status.OK, True, ANY):
                return lambda state: state.settings.items() <= told[2].items()
            case _:
                return lambda state: _read_of_keys(state, request, principal) == told

    def _describes(self, request: Request, told: Answer, state: State) -> bool:
        *totals, infos, forcings = state.describe(request[2])
        *told_totals, page, cursor, told_forcings = told[3:]
        if request[3]:
            self._world.saw("a description is continued on a further page")
        same = (totals, list(forcings)) == (told_totals, list(told_forcings))
        return same and self._pages.describes(request, page, cursor, infos)

    def _renewal(self, connection: Connection, attempt: Attempt, told: Answer) -> None:
        leases, items = attempt.request[2], told[-1]
        final = not any(item in UNDECIDED_ITEMS for item in items)
        if told[:2] != (Status.OK, final) or len(items) != len(leases):
            self._fail(
                "answers follow the model", connection, attempt, "expected one result per lease"
            )
        for (resource, token), item in zip(leases, items, strict=True):
            if item in UNDECIDED_ITEMS:
                continue
            if item not in self._items(attempt, resource, token, attempt.sender.principal):
                self._fail("linearizable reads", connection, attempt, f"{item} matches no state")
            self._check_confirmed(connection, attempt)
            # Without a TTL, any estimate is possible: the entry that accepts an offer may also
            # detach it from its session.
            if item[0] in (Status.OK, Status.ENDING) and item[3]:
                self._check_time_left(connection, attempt, item[4], item[3])
            if item[0] == Status.OK and item[3]:
                self._expiries.renewed(token, item[2], attempt.arrived_us)

    def _items(
        self, attempt: Attempt, resource: str, token: int, principal: str
    ) -> Iterator[Answer]:
        """Yield every valid result for the renewal of one lease."""
        for state in self._models.states(attempt.acknowledged, self._models.index):
            grant = state.held(resource, token)
            if grant is not None and grant.principal != principal:
                yield (Status.FORBIDDEN, ANY)
            # An offer or a logged lease is extended only by an entry that follows the renewal.
            elif (
                grant is None
                or grant.ending
                or not (
                    grant.offer or (state.is_logged(grant) and grant.rev <= attempt.acknowledged)
                )
            ):
                yield state.renewal(resource, token)
        # A logged renewal is answered from the state in the middle of its entry.
        if self._models.principals.get(token) == principal:
            for index, item in self._models.renewals.get((resource, token), ()):
                if index > attempt.acknowledged:
                    yield item

    def _key_renewal(self, connection: Connection, attempt: Attempt, told: Answer) -> None:
        item = told[2][0] if told == (Status.OK, ANY, (ANY,)) else None
        if item is None or told[1] == (item in UNDECIDED_ITEMS):
            self._fail("answers follow the model", connection, attempt, "expected one result")
        if item in UNDECIDED_ITEMS:
            return
        tokens = [
            t for valid, t in self._key_items(attempt, attempt.sender.principal) if valid == item
        ]
        if not tokens:
            self._fail("linearizable reads", connection, attempt, f"{item} matches no state")
        self._check_confirmed(connection, attempt)
        if item[0] == Status.OK:
            self._check_time_left(connection, attempt, item[4], item[3])
            self._expiries.renewed(tokens[0], item[2], attempt.arrived_us)

    def _key_items(self, attempt: Attempt, principal: str) -> Iterator[tuple[Answer, int]]:
        """Yield every valid result of a KEEP_LEASE, with the token of the lease that it is about."""
        lease_id = attempt.request[2]
        tokens: dict[int, None] = {}
        for state in self._models.states(attempt.acknowledged, self._models.index):
            lease = state.keys.leases.get(lease_id)
            if lease is None:
                yield state.key_renewal(lease_id), 0
            elif lease.principal != principal:
                yield (Status.FORBIDDEN, ANY), 0
            else:
                tokens[lease.token] = None
                # A logged lease is extended only by an entry that follows the request.
                is_short = state.key_lease_timer(lease).kind == "lease"
                if is_short or lease.rev > attempt.acknowledged:
                    yield state.key_renewal(lease_id), lease.token
        if len(tokens) > 1:
            # One entry may have ended the lease and granted its id again.
            yield State().key_renewal(lease_id), 0
        for token in tokens:
            for index, item in self._models.renewals.get(("", token), ()):
                if index > attempt.acknowledged:
                    yield item, token

    def _check_confirmed(self, connection: Connection, attempt: Attempt) -> None:
        if self.quorum.latest_us < attempt.arrived_us:
            why = f"no leader has heard from a majority since it arrived at {attempt.arrived_us} us"
            self._fail("reads are confirmed", connection, attempt, why)

    def _check_time_left(
        self, connection: Connection, attempt: Attempt, left_ms: Any, max_ms: int | None
    ) -> None:
        if left_ms is not None and (max_ms is None or not 0 <= left_ms <= max_ms):
            why = f"expires_in_ms is {left_ms}, but the maximum is {max_ms}"
            self._fail("answers follow the model", connection, attempt, why)

    @staticmethod
    def _fail(invariant: str, connection: Connection, attempt: Attempt, why: str) -> NoReturn:
        text = f"{connection.address} sent {attempt.request} and got {attempt.told}: {why}"
        raise Violation(invariant, text)


def _read_of_keys(state: State, request: Request, principal: str) -> Answer | None:
    """Return a state's answer to a read of the key space, or None for any other request."""
    match request:
        case (Op.READ_KEYS, _, operation, _):
            return state.keys.read(operation)
        case (Op.READ_LEASE, _, lease, with_keys):
            return state.keys.read_lease(lease, principal, ANY, with_keys=with_keys)
        case (Op.LIST_LEASES, _):
            return state.keys.list_leases(principal)
    return None


def _infos(code: int, told: Answer) -> Iterable[Answer]:
    """Return the infos in the answer to a GET, LIST or DESCRIBE."""
    infos: Iterable[Answer] = (
        filter(None, [told[3]]) if code == Op.GET else told[3 if code == Op.LIST else 7]
    )
    return infos


def _time_left_max_ms(state: int, ttl_ms: int) -> int | None:
    """Return the largest valid `expires_in_ms`, or None if the lock has no deadline of its own."""
    if state in (GrantState.OFFERED, GrantState.ENDING):
        return ttl_ms or OFFER_MS_MAX
    return ttl_ms if ttl_ms and state == GrantState.HELD else None
