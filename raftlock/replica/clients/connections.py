"""The set of client connections: their hello, their rights, and their forwarded requests."""

from collections.abc import Sequence

from msgspec.structs import asdict

from raftlock.locks import Placement
from raftlock.replica.access.authorization import Access, Rights
from raftlock.replica.access.principals import TokenVerdict, digest_of
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.decode import Malformed, Message
from raftlock.replica.clients.frames import Frame, Refused, bad_request
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.clients.relay import Array, relay
from raftlock.replica.effects import Effects
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock.replica.shards import client_map
from raftlock.upgrade.forwarding import Aliases
from raftlock_wire import limits
from raftlock_wire.answers import (
    Answer,
    BadRequest,
    Forbidden,
    Goodbye,
    RoutesLost,
    ShardWelcome,
    Unknown,
    UnsupportedVersion,
    Welcome,
)
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.membership import Membership
from raftlock_wire.messages import TOKEN_EXPIRES_IN
from raftlock_wire.own import pack_own
from raftlock_wire.requests import Hello, OpenLink
from raftlock_wire.status import Status

RENUMBERED_FROM = 1 << 52
"""Far above any connection id."""
TOLD_AT_ONCE = 100
"""Connections that are sent ROUTES_LOST in one turn. Writing to all of them at once would stall a
node with many clients just when it is needed for an election."""
NO_GATEWAY = """a gateway needs a credential, and a rule in the nodes' access file with may = ["gateway"] for it"""


class Clients:
    """All connections whose requests reach this node, directly or through a follower."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        node_id: NodeId,
        cluster_id: str,
        outbox: Outbox,
        effects: Effects,
    ) -> None:
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._outbox = outbox
        self._effects = effects
        self.local: dict[int, ClientConnection] = {}
        self.paused: dict[int, ClientConnection] = {}
        """Local connections that are not read from, because too much is queued or unanswered."""
        self.remote: dict[tuple[NodeId, int], ClientConnection] = {}
        self._forwarding: dict[int, ClientConnection] = {}
        self._renumbered: dict[int, ClientConnection] = {}
        """Connections whose requests are forwarded under a number other than their id."""
        self._last_number = 0
        """The last such number, or 0 before the first connection."""
        self.aliases: Aliases[ClientConnection] = Aliases(self._new_number)
        self.untold: list[ClientConnection] = []
        """Local connections that are yet to be sent ROUTES_LOST, the next one last."""
        self.access: Access | None = None
        """The access rules, or None if everything is allowed."""
        self._telling = scheduler.task(self._tell_routes_lost, Stage.BACKGROUND)
        self._resuming = scheduler.task(self._resume, Stage.OUTPUT)

    def opened(
        self,
        conn_id: int,
        address: str,
        principal: str,
        *,
        gateway: bool = False,
        may_link: bool = False,
        proxied: bool = False,
    ) -> None:
        """Register a new connection."""
        # Ids start at a random value in each process, and so do these numbers. A late result for
        # an earlier process therefore matches no connection.
        self._last_number = self._last_number or RENUMBERED_FROM + conn_id
        self.local[conn_id] = origin = ClientConnection(
            node=NO_NODE, conn_id=conn_id, principal=principal, address=address
        )
        origin.gateway = gateway
        origin.may_link = gateway or may_link
        origin.proxied = proxied

    def pause(self, origin: ClientConnection) -> None:
        """Note that a connection is not read from, until it can take input again."""
        self.paused[origin.conn_id] = origin
        self._resuming.retry()

    def _resume(self, _now_us: int) -> None:
        resumed = [conn_id for conn_id, origin in self.paused.items() if origin.wants_input]
        for conn_id in resumed:
            del self.paused[conn_id]
        self._effects.client_resumes += resumed
        if self.paused:
            self._resuming.retry()

    def closed(self, conn_id: int) -> ClientConnection | None:
        """Forget a connection. A lost connection alone ends no lock (guarantee 7)."""
        self.paused.pop(conn_id, None)
        self._forwarding.pop(conn_id, None)
        origin = self.local.pop(conn_id, None)
        if origin is not None:
            self._renumbered.pop(origin.number, None)
        return origin

    def behind(
        self, node: NodeId, conn_id: int, principal: str, address: str, *, is_link: bool = False
    ) -> ClientConnection:
        """Return a connection that a follower serves. Only members can vouch for one (R7)."""
        origin = self.remote.get((node, conn_id))
        if origin is None:
            origin = ClientConnection(
                node=node, conn_id=conn_id, principal=principal, address=address
            )
            origin.is_link = is_link
            self.remote[node, conn_id] = origin
        return origin

    def closed_behind(self, node: NodeId, conn_id: int) -> ClientConnection | None:
        """Forget a connection that a follower served."""
        return self.remote.pop((node, conn_id), None)

    def node_lost(self, node: NodeId) -> list[ClientConnection]:
        """Forget all connections behind a follower whose link is gone."""
        keys = [key for key in self.remote if key[0] == node]
        return [self.remote.pop(key) for key in keys]

    def all_lost(self) -> dict[tuple[NodeId, int], ClientConnection]:
        """Forget all connections behind followers, and return them for DeferredFree."""
        remote, self.remote = self.remote, {}
        return remote

    # Hello and access

    def token_decided(self, conn_id: int, verdict: TokenVerdict) -> None:
        """Record the verdict on the JWT in a hello, before that hello is passed to the replica."""
        if conn_id in self.local:
            self.local[conn_id].token = verdict

    def hello(
        self,
        origin: ClientConnection,
        messages: Sequence[Message],
        membership: Membership,
        placement: Placement | None,
    ) -> Answer:
        """Answer the first frame of a connection, which must be a single HELLO."""
        request, *others = messages
        if isinstance(request, Malformed):
            return bad_request(0, request.field, request.problem)
        if others or not isinstance(request, Hello):
            problem = "the first frame of a connection must contain only a HELLO"
            return bad_request(0, "request", problem)
        version = limits.PROTOCOL_VERSION
        if not request.version_min <= version <= request.version_max:
            return UnsupportedVersion(id=request.id, version_min=version, version_max=version)
        if request.cluster_id not in (None, self._cluster_id):
            problem = f"{request.cluster_id} is not this cluster, which is {self._cluster_id}"
            return bad_request(request.id, "cluster_id", problem)
        if self.access is not None and not _authenticate(origin, request.auth, self.access):
            status = int(Status.UNAUTHENTICATED)
            why = self.access.why_refused(origin.key) if origin.token is None else origin.token.why
            return Forbidden(id=request.id, status=status, final=False, why=why)
        is_member = origin.gateway and type(request) is OpenLink
        if type(request) is OpenLink:
            if why := self._why_no_link(origin, request):
                return Forbidden(id=request.id, final=False, why=why)
            origin.gateway = origin.is_link = True
            origin.access, origin.rights = self.access, None
        origin.greeted = True
        origin.client_name = request.client_name
        # A client behind a proxy would leave it for the leader's address, which it may not be able to reach.
        members = () if origin.proxied else membership.members
        nodes = [(m.node_id, m.peer_address if is_member else m.client_address) for m in members]
        bounds = {
            "frame_size_max": limits.FRAME_SIZE_MAX,
            "frame_messages_max": limits.FRAME_MESSAGES_MAX,
            "requests_max": limits.REQUESTS_PER_CONNECTION_MAX,
            "slots_max": limits.SLOTS_MAX,
        }
        if origin.token is not None:
            bounds[TOKEN_EXPIRES_IN] = origin.token.expires_in_ms
        welcome = Welcome(
            id=request.id,
            version=version,
            cluster_id=self._cluster_id,
            node_id=self._node_id,
            nodes=nodes,
            limits=bounds,
        )
        if placement is None:
            return welcome
        shards = client_map(
            placement, self._cluster_id, with_addresses=not origin.proxied, of_peers=is_member
        )
        return ShardWelcome(**asdict(welcome), shards=shards)

    def _why_no_link(self, origin: ClientConnection, request: OpenLink) -> str:
        if not (origin.may_link or (origin.rights and origin.rights.gateway)):
            return NO_GATEWAY
        if self.access is not None and not request.authenticates:
            return "this cluster has an access file, so its gateways need one too"
        # Members get their access files one at a time, and their gateways must reach each other meanwhile.
        if self.access is None and request.authenticates and not origin.gateway:
            return "this node has no access file, so nothing would enforce the gateway's"
        return ""

    def allow(self, access: Access) -> list[ClientConnection]:
        """Apply an access file, and return the connections whose key or link it no longer allows."""
        self.access = access
        revoked = []
        rights: dict[str, Rights] = {}
        for origin in self.local.values():
            name = origin.principal
            if origin.key and access.owner_of(origin.key) != name:
                revoked.append(origin)
                # Its queued frames get only the rights of everybody.
                name = ""
            if name not in rights:
                rights[name] = access.rights(name)
            if not origin.is_link:
                origin.rights = rights[name]
            elif origin.may_link or rights[name].gateway:
                origin.access = access
            elif name:
                revoked.append(origin)
        # They are closed in batches, and until then a link can state any sender.
        return sorted(revoked, key=lambda origin: not origin.is_link)

    # Forwarding (R7)

    @property
    def awaits_leader(self) -> bool:
        """Return whether a forwarded request is unanswered."""
        return bool(self._forwarding)

    def forwarding(self, origin: ClientConnection, frame: Frame) -> Refused:
        """Record the requests that go to the leader, and refuse those that reuse an unanswered id.

        The leader's answers are plain arrays, which `relay` interprets by the request of their id. If
        an acquire's were taken for an OPEN_SESSION's, a client could attach a session without its nonce.
        """
        outstanding = origin.outstanding
        refused: Refused = []
        for request in frame.requests:
            if request.id in outstanding:
                problem = (
                    f"{request.id} is the id of an unanswered request: give each request its own"
                )
                refused.append((request, bad_request(request.id, "request_id", problem)))
            else:
                outstanding[request.id] = type(request)
        # A client that has closed since its request needs no answer.
        if origin.conn_id in self.local:
            self._forwarding[origin.conn_id] = origin
        return refused

    def results(
        self, _leader: NodeId, results: Sequence[tuple[int, Sequence[Array]]], _now_us: int
    ) -> None:
        """Relay the leader's answers and events to the connections with these numbers."""
        for number, messages in results:
            origin = self._renumbered.get(number) or self.local.get(number)
            if origin is None or origin.number != number:
                origin = self.aliases.links.get(number)
            if origin is not None:
                relay(self._outbox, origin, messages)
                if not origin.outstanding:
                    self._forwarding.pop(origin.conn_id, None)

    def leader_lost(self) -> list[int]:
        """Answer UNKNOWN to all forwarded requests, and announce ROUTES_LOST (R6, R7).

        Return the numbers that this has retired.
        """
        retired = [origin.number for origin in self._forwarding.values()]
        for origin in self._forwarding.values():
            answers = [Unknown(id=request_id) for request_id in origin.outstanding]
            origin.outstanding.clear()
            self._outbox.answers(origin, answers)
            self._renumber(origin)
        self._forwarding.clear()
        self.untold = list(reversed(self.local.values()))
        self._telling.wake()
        return retired + self.aliases.retire(keep=0)

    def _tell_routes_lost(self, _now_us: int) -> None:
        """Send ROUTES_LOST to the next connections. It only hastens their keep-alives, so it may be late."""
        for _ in range(min(TOLD_AT_ONCE, len(self.untold))):
            origin = self.untold.pop()
            if (origin.attached or origin.is_link) and origin.conn_id in self.local:
                self._outbox.event(origin, RoutesLost())
        if self.untold:
            self._telling.wake()

    def _renumber(self, origin: ClientConnection) -> None:
        """Forward a connection's later requests under a new number.

        The client may reuse the ids that were answered UNKNOWN. A late result would then answer the
        wrong request, and the client would hold one lock with the token of another.
        """
        self._renumbered.pop(origin.number, None)
        origin.number = self._new_number()
        self._renumbered[origin.number] = origin

    def _new_number(self) -> int:
        self._last_number += 1
        return self._last_number


def _authenticate(origin: ClientConnection, key: str | None, access: Access) -> bool:
    """Set a client's principal and rights. Return False if its key is unknown or its token invalid."""
    if origin.token is not None:
        if not origin.token.principal:
            return False
        origin.name(origin.token.principal)
    elif key is not None:
        origin.key = digest_of(key)
        name = access.owner_of(origin.key)
        if name is None:
            return False
        origin.name(name)
    origin.rights = access.rights(origin.principal)
    return True


def refused_hello(origin: ClientConnection, answer: Answer) -> tuple[str, str]:
    """Return why a hello was refused: the reason that is counted, and the text of the goodbye."""
    if isinstance(answer, Forbidden) and answer.status == Status.FORBIDDEN:
        reason, text = "link", answer.why
    elif isinstance(answer, Forbidden):
        reason, text = origin.token.reason if origin.token else "access_key", answer.why
    elif isinstance(answer, UnsupportedVersion):
        low, high = answer.version_min, answer.version_max
        spoken = f"{low}" if low == high else f"{low} to {high}"
        reason, text = "version", f"this node speaks version {spoken}"
    else:
        assert isinstance(answer, BadRequest)
        reason = "cluster_id" if answer.field == "cluster_id" else "hello"
        text = f"{answer.field}: {answer.problem}"
    return reason, f"the hello was refused: {text}"


def goodbye(code: str, text: str) -> bytes:
    """Return the payload that says why the server closes a connection."""
    return pack_own((NO_NODE, Goodbye(cause=code, text=text)))
