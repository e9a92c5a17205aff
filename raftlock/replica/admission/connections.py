"""The client connections of this node: their hello, what each may name, and what waits for the leader.

It owns the Origins of this node, and those that followers announced. It must not know the lock table.
"""

from collections.abc import Callable
from typing import Any

from raftlock.replica.admission.authorization import Access, Rights, digest_of
from raftlock.replica.admission.classify import ClassifiedFrame, unknown
from raftlock.replica.admission.connection import Origin
from raftlock.replica.admission.outbox import Outbox
from raftlock.replica.leader.leadership import OPENING
from raftlock_wire import limits
from raftlock_wire.codec import pack
from raftlock_wire.errors import BadField
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.membership import Membership
from raftlock_wire.messages import Event, Op, check_request
from raftlock_wire.status import Status

type Request = tuple[Any, ...]
type Answer = tuple[Any, ...]

RENUMBERED_FROM = 1 << 52
"""The ids of connections are far below."""
UNKNOWN_KEY = "the API key is not in the access file"


class Clients:
    """All connections whose requests come to this node, directly or through a follower."""

    def __init__(self, *, node_id: NodeId, cluster_id: str, outbox: Outbox) -> None:
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._outbox = outbox
        self.local: dict[int, Origin] = {}
        self.paused: dict[int, Origin] = {}
        """Those of `local` that are not read from: too much of each waits, or is without an answer."""
        self.remote: dict[tuple[NodeId, int], Origin] = {}
        self._forwarding: dict[int, Origin] = {}
        self._renumbered: dict[int, Origin] = {}
        """Connections that the leader knows under another number than their own."""
        self._last_number = 0
        """The last of these numbers; 0: this process had no connection yet."""
        self.numbers_over: list[int] = []
        """Numbers that are in use no more, until the leader is told: it may be the one that was lost for a moment."""
        self.leader_id = NO_NODE
        """Whom requests can be sent on to."""
        self._access: Access | None = None
        """Who may do what; None: everybody may do everything."""

    def opened(self, conn_id: int, address: str, principal: str) -> None:
        """Know a new connection."""
        # Ids begin at random in each process, and so do these numbers: what comes late for an earlier one is nobody's.
        self._last_number = self._last_number or RENUMBERED_FROM + conn_id
        self.local[conn_id] = Origin(
            node=NO_NODE, conn_id=conn_id, principal=principal, address=address
        )

    def resume(self) -> list[int]:
        """Return the paused connections of which more is welcome again, and forget that they were paused."""
        resumed = [conn_id for conn_id, origin in self.paused.items() if origin.wants_input]
        for conn_id in resumed:
            del self.paused[conn_id]
        return resumed

    def closed(self, conn_id: int) -> Origin | None:
        """Forget a connection. A lost connection alone ends no lock (guarantee 7)."""
        self.paused.pop(conn_id, None)
        self._forwarding.pop(conn_id, None)
        origin = self.local.pop(conn_id, None)
        if origin is not None:
            self._renumbered.pop(origin.number, None)
        return origin

    def behind(self, node: NodeId, conn_id: int, principal: str, address: str) -> Origin:
        """Return the origin of a connection that a follower serves (R7: its envelope, from members only)."""
        origin = self.remote.get((node, conn_id))
        if origin is None:
            origin = Origin(node=node, conn_id=conn_id, principal=principal, address=address)
            self.remote[node, conn_id] = origin
        return origin

    def closed_behind(self, node: NodeId, conn_id: int) -> Origin | None:
        """Forget a connection that a follower served."""
        return self.remote.pop((node, conn_id), None)

    def node_lost(self, node: NodeId) -> list[Origin]:
        """Forget all connections behind a follower whose link is gone."""
        keys = [key for key in self.remote if key[0] == node]
        return [self.remote.pop(key) for key in keys]

    # hello

    def hello(self, origin: Origin, requests: tuple[Any, ...], membership: Membership) -> Answer:
        """Answer the first frame of a connection: a HELLO, alone. A refusal has status BAD_REQUEST or worse."""
        request = requests[0]
        try:
            check_request(request)
            if len(requests) != 1 or request[0] != Op.HELLO:
                raise BadField(
                    "request", "the first frame of a connection must contain only a HELLO"
                )
        except BadField as error:
            return (0, int(Status.BAD_REQUEST), False, error.field, error.problem)
        _, request_id, version_min, version_max, cluster_id, key, client_name = request
        version = limits.PROTOCOL_VERSION
        if not version_min <= version <= version_max:
            return (request_id, int(Status.UNSUPPORTED_VERSION), False, version, version)
        if cluster_id not in (None, self._cluster_id):
            why = f"{cluster_id} is not this cluster, which is {self._cluster_id}"
            return (request_id, int(Status.BAD_REQUEST), False, "cluster_id", why)
        if self._access is not None and not _recognised(origin, key, self._access):
            return (request_id, int(Status.UNAUTHENTICATED), False, UNKNOWN_KEY)
        origin.greeted = True
        origin.client_name = client_name
        nodes = [(m.node_id, m.client_address) for m in membership.members]
        bounds = {
            "frame_size_max": limits.FRAME_SIZE_MAX,
            "frame_messages_max": limits.FRAME_MESSAGES_MAX,
            "requests_max": limits.REQUESTS_PER_CONNECTION_MAX,
            "slots_max": limits.SLOTS_MAX,
        }
        return (
            request_id,
            int(Status.OK),
            True,
            version,
            self._cluster_id,
            self._node_id,
            nodes,
            bounds,
        )

    def allow(self, access: Access) -> list[Origin]:
        """Let the clients do what an access file says from now on. Return those whose key it does not know any more."""
        self._access = access
        strangers = []
        rights: dict[str, Rights] = {}
        for origin in self.local.values():
            name = origin.principal
            if origin.key and access.owner_of(origin.key) != name:
                strangers.append(origin)
                # What came of it and is not handled yet is nobody's.
                name = ""
            if name not in rights:
                rights[name] = access.rights(name)
            origin.rights = rights[name]
        return strangers

    # sessions on a connection

    def note_opening(
        self, origin: Origin, requests: tuple[Request, ...], forget_ended: Callable[[], None]
    ) -> list[Answer]:
        """Remember which requests will attach a session when they are answered. Return refusals beyond the bound."""
        refused: list[Answer] = []
        most = limits.SESSIONS_PER_CONNECTION_MAX
        for request in requests:
            if request[0] in OPENING:
                if len(origin.attached) + len(origin.opening) >= most:
                    # The end of a session is told by an event, which a connection misses whose node has lost the leader.
                    forget_ended()
                if len(origin.attached) + len(origin.opening) >= most:
                    refused.append(
                        (
                            request[1],
                            int(Status.QUOTA_EXCEEDED),
                            False,
                            "sessions_per_connection",
                            most,
                        )
                    )
                else:
                    origin.opening[request[1]] = request[0]
        return refused

    # forwarding (R7)

    def forwarded(self, origin: Origin, sorted_: ClassifiedFrame) -> None:
        """Note what was sent on to the leader, once."""
        for request in (*sorted_.logged, *sorted_.others):
            origin.outstanding[request[1]] = None
        # A client that closed right after its request waits for nothing.
        if origin.conn_id in self.local:
            self._forwarding[origin.conn_id] = origin

    def result(self, number: int, messages: tuple[Answer, ...]) -> None:
        """Hand on what the leader answered, less what was answered UNKNOWN meanwhile."""
        origin = self._renumbered.get(number) or self.local.get(number)
        if origin is None or origin.number != number:
            return
        answers: list[Answer] = []
        for message in messages:
            if message[0] == 0:
                self._outbox.event(origin, message)
            elif message[0] in origin.outstanding:
                del origin.outstanding[message[0]]
                answers.append(message)
        if answers:
            self._outbox.answers(origin, answers)
        if not origin.outstanding:
            self._forwarding.pop(origin.conn_id, None)

    def leader_lost(self) -> None:
        """Answer UNKNOWN for all that was sent on, and tell every attached client that its routes are gone (R6, R7)."""
        for origin in self._forwarding.values():
            answers = [unknown(request_id) for request_id in origin.outstanding]
            origin.outstanding.clear()
            self._outbox.answers(origin, answers)
            self._renumber(origin)
        self._forwarding.clear()
        for origin in self.local.values():
            if origin.attached:
                self._outbox.event(origin, (0, int(Event.ROUTES_LOST)))

    def _renumber(self, origin: Origin) -> None:
        """Send a connection's next requests on under another number.

        The ids of those that were answered UNKNOWN are free again. A result that comes late would answer what is asked
        under the same id next: a client would hold one lock by the token of another.
        """
        self.numbers_over.append(origin.number)
        self._renumbered.pop(origin.number, None)
        self._last_number += 1
        origin.number = self._last_number
        self._renumbered[origin.number] = origin


def _recognised(origin: Origin, key: str | None, access: Access) -> bool:
    """Learn who a client is and what it may do. Return False for a key that is nobody's."""
    if key is not None:
        origin.key = digest_of(key)
        name = access.owner_of(origin.key)
        if name is None:
            return False
        origin.name(name)
    origin.rights = access.rights(origin.principal)
    return True


def refused_hello(answer: Answer) -> tuple[str, str]:
    """Return why a hello was refused: the reason that is counted, and the same in words."""
    if answer[1] == Status.UNAUTHENTICATED:
        return "access_key", f"the hello was refused: {answer[3]}"
    if answer[1] == Status.UNSUPPORTED_VERSION:
        _, _, _, version_min, version_max = answer
        spoken = (
            f"{version_min}" if version_min == version_max else f"{version_min} to {version_max}"
        )
        return "version", f"the hello was refused: this node speaks version {spoken}"
    _, _, _, field, problem = answer
    reason = "cluster_id" if field == "cluster_id" else "hello"
    return reason, f"the hello was refused: {field}: {problem}"


def goodbye(code: str, text: str) -> bytes:
    """Return the payload that says why the server closes a connection."""
    return pack([0, (0, int(Event.GOODBYE), code, text)])
