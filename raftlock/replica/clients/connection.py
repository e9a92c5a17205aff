"""The state of one client connection."""

from collections.abc import Iterable, Sequence
from itertools import groupby

from raftlock.locks import LockTable
from raftlock.locks.operations import OPERATIONS
from raftlock.replica.access.authorization import Access, Rights
from raftlock.replica.access.principals import TokenVerdict
from raftlock.replica.clients.decode import Message
from raftlock.replica.clients.frames import Refused
from raftlock.replica.tenants.tenants import Tenant
from raftlock_wire import limits
from raftlock_wire.answers import QuotaExceeded
from raftlock_wire.codec import pack
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.limits import CLIENT_WAITING_SIZE_MAX, REQUESTS_PER_CONNECTION_MAX
from raftlock_wire.link import Sender, Senders
from raftlock_wire.requests import Request


class ClientConnection:
    """Where requests come from, and where their answers go.

    A connection to a follower has one of these there, and another on the leader.
    """

    __slots__ = (
        "_checked_index",
        "access",
        "address",
        "attached",
        "client_name",
        "concealed",
        "conn_id",
        "envelope",
        "gateway",
        "greeted",
        "in_flight",
        "is_link",
        "key",
        "leases_in_flight",
        "local",
        "may_link",
        "node",
        "number",
        "opening",
        "outstanding",
        "principal",
        "proxied",
        "rights",
        "sender",
        "senders",
        "tenant",
        "token",
        "waiting_size",
    )

    def __init__(self, *, node: NodeId, conn_id: int, principal: str, address: str) -> None:
        self.node = node
        """The follower that serves the connection, or NO_NODE if this node does."""
        self.local = node == NO_NODE
        self.conn_id = conn_id
        self.number = conn_id
        """The id under which its requests are forwarded. It changes when the leader is lost."""
        self.address = address
        self.waiting_size = 0
        """Bytes of its frames that have not been handled yet."""
        self.tenant = Tenant()
        """Shared with the principal's other connections, once the inbox has seen a frame."""
        self.name(principal)
        self.key = ""
        """The hash of its access key. Empty if it sent none, or there is no access file."""
        self.token: TokenVerdict | None = None
        """The verdict on its JWT, if it sent one."""
        self.rights: Rights | None = None
        """None if everything is allowed, or if a follower does the checking."""
        self.concealed: set[int] = set()
        """The ids of requests about locks that it may not read. They are kept until all requests
        are answered, so that reusing an id for another request cannot clear it."""
        self.gateway = False
        """Whether it comes from a gateway, and so may send key requests."""
        self.may_link = False
        """Whether it needs no rule of the access file to become a link."""
        self.is_link = False
        """Whether its requests state their senders."""
        self.senders: dict[int, Sender | None] = {}
        """Of a link: the sender of each unanswered request, by its id."""
        self.access: Access | None = None
        """Of a link: the rules for its senders. None as for `rights`."""
        self.proxied = False
        """Whether a trusted proxy stated its address."""
        self.client_name = ""
        self.greeted = False
        """Whether its hello was accepted."""
        self.attached: set[int] = set()
        """The sessions that it may name. Only the node that serves it knows them (R6)."""
        self.opening: set[int] = set()
        """The ids of unanswered requests that attach a session if they succeed."""
        self.outstanding: dict[int, type[Request]] = {}
        """The type of each unanswered forwarded request by its id, in order (R7)."""
        self.in_flight = 0
        """Unanswered requests."""
        self.leases_in_flight = 0
        """On the leader: the leases in its unanswered renew requests."""
        self._checked_index = 0
        """The applied index at which ended sessions were last detached."""

    def name(self, principal: str) -> None:
        """Set the principal."""
        self.principal = principal
        self.sender = Sender(principal, self.address)
        self.envelope = pack(principal) + pack(self.address)
        """The first two elements of this connection's groups in a batch."""
        self.join(Tenant())

    def join(self, tenant: Tenant) -> None:
        """Move to another tenant, along with the frames that wait."""
        self.tenant.size -= self.waiting_size
        tenant.size += self.waiting_size
        self.tenant = tenant

    def stated(self, messages: Sequence[Message], senders: Senders) -> None:
        """Record the senders of a link's frame. Raise BadFrame unless each request has its own."""
        count = len(self.senders) + len(messages)
        self.senders.update(zip([message.id for message in messages], senders, strict=False))
        if len(senders) != len(messages) or len(self.senders) != count:
            raise BadFrame("each request of a link needs a sender, and an id that is not in use")

    def answered(self, request_ids: Iterable[int]) -> None:
        """Forget these requests of a link, which is never without others."""
        for request_id in request_ids:
            self.senders.pop(request_id, None)
            self.concealed.discard(request_id)

    def sender_of(self, request_id: int) -> Sender:
        """Return whose an unanswered request is."""
        return self.senders.get(request_id) or self.sender

    def by_sender[R: Request](self, requests: Sequence[R]) -> Sequence[tuple[Sender, Sequence[R]]]:
        """Return unanswered requests in order, as runs that have one sender each."""
        if not self.is_link:
            return ((self.sender, requests),)
        # A stated sender may equal the gateway's own, and must not share its run.
        runs = groupby(requests, lambda request: self.senders.get(request.id))
        return [(sender or self.sender, list(run)) for sender, run in runs]

    def rights_of(self, sender: Sender) -> Rights | None:
        """Return what a sender may do, or None as for `rights`. A link may keep its own sessions."""
        if self.access is None or sender is self.sender:
            return self.rights
        return self.access.rights(sender.principal)

    def reserve_sessions(self, requests: Iterable[Request], table: LockTable) -> Refused:
        """Record the requests that will attach a session, and refuse those beyond the limit."""
        refused: Refused = []
        most, quota = limits.SESSIONS_PER_CONNECTION_MAX, "sessions_per_connection"
        for request in requests:
            if OPERATIONS[type(request)].attaches:
                if len(self.attached) + len(self.opening) >= most:
                    # A node that had lost the leader has missed the events of ended sessions.
                    self._detach_ended(table)
                if len(self.attached) + len(self.opening) < most:
                    self.opening.add(request.id)
                else:
                    refusal = QuotaExceeded(id=request.id, final=False, quota=quota, limit=most)
                    refused.append((request, refusal))
        return refused

    def _detach_ended(self, table: LockTable) -> None:
        if self._checked_index == table.applied_index:
            return
        self._checked_index = table.applied_index
        for session in list(self.attached):
            view = table.session(session)
            # An id above the counter is of a session that this node has not applied yet.
            if view.ended if view is not None else session <= table.session_counter:
                self.attached.discard(session)

    @property
    def is_limited(self) -> bool:
        """Return whether there can be locks that it, or a sender on it, may not read."""
        return self.access is not None or not (self.rights is None or self.rights.reads_all)

    @property
    def wants_input(self) -> bool:
        """Return False while too much of its input is queued or unanswered."""
        return (
            self.in_flight < REQUESTS_PER_CONNECTION_MAX
            and len(self.concealed) < REQUESTS_PER_CONNECTION_MAX
            and self.waiting_size < CLIENT_WAITING_SIZE_MAX
        )
