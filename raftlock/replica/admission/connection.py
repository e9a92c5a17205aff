"""Where requests come from, and so where their answers go: a connection of this node, or one behind a follower."""

from raftlock.locks import LockTable
from raftlock.replica.admission.authorization import Rights
from raftlock_wire.codec import pack
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.limits import CLIENT_WAITING_SIZE_MAX, REQUESTS_PER_CONNECTION_MAX


class Origin:
    """One client connection, as the node sees it that answers for it.

    A connection that a follower serves has an Origin there, and another at the leader with the follower's `node`.
    """

    __slots__ = (
        "address",
        "attached",
        "client_name",
        "concealed",
        "conn_id",
        "envelope",
        "greeted",
        "in_flight",
        "key",
        "local",
        "looked_index",
        "node",
        "number",
        "opening",
        "outstanding",
        "principal",
        "renewing",
        "rights",
        "routed",
        "waiting_size",
    )

    def __init__(self, *, node: NodeId, conn_id: int, principal: str, address: str) -> None:
        self.node = node
        """The follower that serves the connection; NO_NODE: it is our own."""
        self.local = node == NO_NODE
        """Whether the connection is one of this node."""
        self.conn_id = conn_id
        self.number = conn_id
        """Under which the leader knows it, where another node leads (`Clients.leader_lost`)."""
        self.address = address
        self.name(principal)
        self.key = ""
        """The hash of the access key that was shown; empty: none was, or nobody looks."""
        self.rights: Rights | None = None
        """What it may do. None: everything, or the node that serves the connection has looked."""
        self.concealed: set[int] = set()
        """Ids of requests about locks that it may not read. They are kept until none of its requests is unanswered: a client
        that reuses an id must not clear it with the answer to another request."""
        self.client_name = ""
        self.greeted = False
        """Whether the hello was answered."""
        self.attached: set[int] = set()
        """Sessions that this connection may name (R6: memory of the node that serves the connection)."""
        self.routed: set[int] = set()
        """Sessions whose events this leader sends here."""
        self.opening: dict[int, int] = {}
        """Requests of open_session and attach that are not answered yet: request id to code."""
        self.outstanding: dict[int, None] = {}
        """Forwarded requests without an answer (R7): the ids, in order."""
        self.in_flight = 0
        """Requests without an answer."""
        self.renewing = 0
        """On the leader: leases in its renew requests that have no answer yet."""
        self.waiting_size = 0
        """Bytes of frames that came and are not looked at yet."""
        self.looked_index = 0
        """Up to which entry `forget_ended` has looked."""

    def name(self, principal: str) -> None:
        """Set who it is."""
        self.principal = principal
        self.envelope = pack(principal) + pack(self.address)
        """The first two elements of this connection's groups in a batch."""

    def forget_ended(self, table: LockTable) -> None:
        """Detach the sessions that are over, as far as this node's table knows."""
        if self.looked_index == table.applied_index:
            return
        self.looked_index = table.applied_index
        for session in list(self.attached):
            view = table.session(session)
            # Ids only grow: a session that this node has not applied yet is above the counter, and may live.
            if view.ended if view is not None else session <= table.session_counter:
                self.attached.discard(session)

    @property
    def wants_input(self) -> bool:
        """Return whether more is welcome: false while too much waits or is without an answer."""
        return (
            self.in_flight < REQUESTS_PER_CONNECTION_MAX
            and len(self.concealed) < REQUESTS_PER_CONNECTION_MAX
            and self.waiting_size < CLIENT_WAITING_SIZE_MAX
        )
