"""The checks that a request must pass, as one list.

Each check concerns some rows of the table of operations, and is skipped for a frame without such a request.
"""

from collections.abc import Callable, Sequence

from raftlock.locks import Placement
from raftlock.locks.operations import OPERATIONS, Permission, Route, Scope, kinds_where
from raftlock.replica.access.authorization import denied, forbidden
from raftlock.replica.access.concealing import ids_to_conceal
from raftlock.replica.admission.budget import Budget
from raftlock.replica.admission.enforcement import Enforcement
from raftlock.replica.admission.narrowing import narrow_lists
from raftlock.replica.admission.refusal_counts import RefusalCounts
from raftlock.replica.admission.top import TopQueries
from raftlock.replica.apply.applier import Applier
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.connections import Clients
from raftlock.replica.clients.decode import Malformed
from raftlock.replica.clients.frames import Frame, Refused, bad_request, overloaded
from raftlock.replica.members.confirmation import Confirmation
from raftlock.replica.shards import JOIN_RETRY_MS, placement_of, refusal_by_placement
from raftlock.upgrade.forwarding import LINKS_SINCE
from raftlock_wire.keys import Compare, KeysRefused, Problem, Put, parts_of
from raftlock_wire.requests import (
    ForceRelease,
    KeepAlive,
    List,
    ListWithin,
    ReadKeys,
    Top,
    WriteKeys,
)
from raftlock_wire.shards import UNCONFIRMED

OLD_VERSION = "version"
"""A member's build lacks the command, or the cluster has not yet seen that all have it."""
BEHIND = "behind"
"""This node has not applied the grant that a request names."""

type Check = tuple[frozenset[type], Callable[[ClientConnection, Frame], Refused]]
"""The types of requests that a check concerns, and the check."""

_ALL: frozenset[type] = frozenset({*OPERATIONS, Malformed})
_IN_SESSION = kinds_where(lambda op: op.in_session)
_PLAIN = kinds_where(lambda op: op.plain)
_OF_OPERATORS = (Permission.MEMBERS, Permission.SETTINGS, Permission.RECOVERY, Permission.BACKUP)
_OTHER_NAMES = "the access file does not allow this client to force-release every name of this lock"


class Checks:
    """Refuses the requests of a frame that must not be carried out."""

    def __init__(
        self,
        *,
        configured: Placement | None,
        applier: Applier,
        confirmation: Confirmation,
        clients: Clients,
        budget: Budget,
        quotas: Enforcement,
        top: TopQueries,
        refusals: RefusalCounts,
    ) -> None:
        """`configured` is the shard that this node is configured to be part of."""
        self._configured = configured
        self._applier = applier
        self._confirmation = confirmation
        self._refusals = refusals
        self.budget = budget
        self.on_arrival: Sequence[Check] = (
            (_ALL, budget.shed_excess),
            (frozenset({Malformed}), _check_syntax),
        )
        """On every node that a frame reaches."""
        self.of_client: Sequence[Check] = (
            *self.on_arrival,
            (_IN_SESSION, _check_attached),
            (kinds_where(lambda op: op.permission in _OF_OPERATORS), _check_not_link),
            (_ALL, _check_rights),
            (frozenset({List, ListWithin, Top}), narrow_lists),
            (kinds_where(lambda op: op.permission is Permission.FORCE), self._check_forcing),
            (kinds_where(lambda op: op.permission is Permission.KEYS), self._check_values),
            (kinds_where(lambda op: op.attaches), self._reserve_sessions),
        )
        """On the node that serves the connection, which alone knows its rights and sessions (R6)."""
        self.before_forwarding: Sequence[Check] = (
            (kinds_where(lambda op: op.since >= LINKS_SINCE), self._check_version),
            (frozenset({KeepAlive}), self._check_confirmed),
            (_ALL, clients.forwarding),
        )
        self.before_answer: Sequence[Check] = (
            (_ALL, top.observe),
            (
                kinds_where(
                    lambda op: op.scope is not Scope.NONE or op.attaches or op.route is Route.RENEW
                )
                | {KeepAlive},
                self._check_placement,
            ),
            (kinds_where(lambda op: op.route is Route.LOG and op.since > 1), self._check_version),
            (kinds_where(lambda op: op.sheddable), budget.shed_load),
            (kinds_where(lambda op: op.sheddable and op.route is not Route.LOG), budget.shed_pages),
            (kinds_where(lambda op: op.route is Route.RENEW), budget.shed_renewals),
            # Last, because it reserves a part of the quota for what it lets through.
            (_ALL, quotas.check),
        )
        """On the node that answers: the leader, or for a local request the one that received it."""

    def run(self, checks: Sequence[Check], origin: ClientConnection, frame: Frame) -> None:
        """Answer the requests that these checks refuse, and drop them from the frame."""
        for kinds, check in checks:
            if not kinds.isdisjoint(frame.kinds) and (refused := check(origin, frame)):
                self._refusals.refuse(origin, [answer for _, answer in refused])
                frame.drop([request for request, _ in refused])
                if not frame.requests:
                    return

    def _check_forcing(self, origin: ClientConnection, frame: Frame) -> Refused:
        """Refuse the force-releases that could end a claim which the client may not force.

        A grant's names never change, so even a follower knows them once it has applied the token.
        """
        table = self._applier.table
        refused: Refused = []
        for request in frame.requests:
            if type(request) is not ForceRelease:
                continue
            sender = origin.sender_of(request.id)
            if (rights := origin.rights_of(sender)) is None or "" in rights.force:
                continue
            grant = table.grants.get(request.resource, request.token)
            if request.token > table.token:
                refused.append((request, overloaded(request.id, BEHIND)))
            elif (
                grant is not None
                and grant.token == request.token
                and not all(claim.resource.startswith(rights.force) for claim in grant.claims)
            ):
                answer = forbidden(request.id, _OTHER_NAMES, named=bool(sender.principal))
                refused.append((request, answer))
        return refused

    def _check_values(self, _origin: ClientConnection, frame: Frame) -> Refused:
        """Refuse values over the limit, which a member of the previous release could not decode."""
        size_max = self._applier.table.settings.key_value_limit
        if len(frame.payload) <= size_max:
            return []
        return [
            (request, KeysRefused(id=request.id, problem=Problem.VALUE_TOO_LARGE))
            for request in frame.requests
            if isinstance(request, ReadKeys | WriteKeys)
            and any(
                isinstance(part, Put | Compare) and len(part.value) > size_max
                for part in parts_of(request.operation)
            )
        ]

    def _reserve_sessions(self, origin: ClientConnection, frame: Frame) -> Refused:
        # A link attaches nothing: any of its senders could then list the session that all share.
        return (
            [] if origin.is_link else origin.reserve_sessions(frame.requests, self._applier.table)
        )

    def _check_placement(self, origin: ClientConnection, frame: Frame) -> Refused:
        table, confirmed = self._applier.table, self._confirmation.is_confirmed
        if (placement := placement_of(table, self._configured)) is None:
            return []
        return [
            (request, refusal)
            for request in frame.requests
            if (
                refusal := refusal_by_placement(
                    request, placement, table, is_confirmed=confirmed, on_link=origin.is_link
                )
            )
        ]

    def _check_confirmed(self, origin: ClientConnection, frame: Frame) -> Refused:
        """Refuse a link's keep-alives on an unconfirmed shard (S4), if its leader may know no links."""
        is_trusted = self._configured is None or self._confirmation.is_confirmed
        if is_trusted or not origin.is_link or self._applier.table.version >= LINKS_SINCE:
            return []
        return [
            (request, overloaded(request.id, UNCONFIRMED, JOIN_RETRY_MS))
            for request in frame.requests
            if type(request) is KeepAlive
        ]

    def _check_version(self, _origin: ClientConnection, frame: Frame) -> Refused:
        """Refuse the commands that the version in force lacks. Applying one would stop every node."""
        version = self._applier.table.version
        return [
            (request, overloaded(request.id, OLD_VERSION))
            for request in frame.requests
            if (op := OPERATIONS[type(request)]).since > version and op.route is Route.LOG
        ]


def _check_syntax(_origin: ClientConnection, frame: Frame) -> Refused:
    return [
        (message, bad_request(message.id, message.field, message.problem))
        for message in frame.requests
        if type(message) is Malformed
    ]


def _check_attached(origin: ClientConnection, frame: Frame) -> Refused:
    if origin.is_link:
        # A keyed waiter's session belongs to no gateway, and any may keep it alive.
        return []
    problem = "{} is not attached on this connection"
    return [
        (request, bad_request(request.id, "session", problem.format(request.session)))
        for request in frame.requests
        if type(request) in _IN_SESSION and request.session not in origin.attached
    ]


def _check_not_link(origin: ClientConnection, frame: Frame) -> Refused:
    why = "a gateway may not administer the cluster, whoever it states"
    return [
        (request, forbidden(request.id, why, named=True))
        for request in frame.requests
        if origin.is_link and OPERATIONS[type(request)].permission in _OF_OPERATORS
    ]


def _check_rights(origin: ClientConnection, frame: Frame) -> Refused:
    """Refuse what the access file does not allow, and note which answers to conceal."""
    refused: Refused = []
    if origin.rights is None and origin.access is None:
        return refused
    is_plain = frame.kinds <= _PLAIN
    for sender, requests in origin.by_sender(frame.requests):
        rights, named = origin.rights_of(sender), bool(sender.principal)
        if rights is None or (is_plain and rights.locks_all):
            continue
        origin.concealed.update(ids_to_conceal(requests, rights))
        for request in requests:
            if why := denied(request, rights, origin.attached, named=named):
                refused.append((request, forbidden(request.id, why, named=named)))
    return refused
