"""The codes of the messages between client and server.

Every message is a msgpack array, and a frame's payload is an array of messages.

    client to server   [request, ...]              request = [code, request_id, *fields]
    server to client   [leader_id, message, ...]   answer  = [request_id, status, final, *fields]
                                                   event   = [0, code, *fields]

The client chooses request ids, from 1 to 2^53-1. PROTOCOL.md describes every field; `checks` has
their ranges, and `requests` and `answers` their types.
"""

from enum import IntEnum

ACCESS_HIDDEN = "hidden"
"""In a node's status, in place of an access file's fingerprint that the client may not see."""
TOKEN_EXPIRES_IN = "token_expires_in_ms"
"""A key among the bounds in the answer to a hello with a JWT."""


class Op(IntEnum):
    """The code of a request, or of a log command."""

    HELLO = 1
    OPEN_SESSION = 2
    ATTACH = 3
    KEEP_ALIVE = 4
    CLOSE_SESSION = 5
    ACQUIRE = 6
    CANCEL = 7
    RENEW = 8
    CHANGE_TTL = 9
    RELEASE = 10
    CHECK = 11
    GET = 12
    LIST = 13
    FORCE_RELEASE = 14
    NODE_STATUS = 15
    """The status of the node that is asked, which need not be the leader."""
    MEMBERS = 16
    """The members as the leader sees them."""
    ADD_MEMBER = 17
    """Add a learner, or change the addresses of a member."""
    PROMOTE_MEMBER = 18
    """Make a learner a voter."""
    REMOVE_MEMBER = 19
    AUDIT_READ = 20
    """Audit records of the node that is asked, which need not be the leader."""
    SETTINGS = 21
    CHANGE_SETTING = 22
    SHORTEN_RECOVERY_WAIT = 23
    """End the wait that follows a recovery (T2) within a given time."""
    ACQUIRE_CLAIMS = 24
    """Acquire a shared lock, a semaphore or several names (P1 to P3)."""
    CHANGE_METADATA = 25
    DESCRIBE = 26
    """All holders of a resource, its queue, and who was forced out of it."""
    WATCH = 27
    WATCH_ACK = 28
    """Ask for a watch's next changes, or close it."""
    TRANSFER_LEADER = 29
    IDENTIFY_NODE = 30
    """Have the node that is asked find out which node is at a peer address."""
    BACKUP = 31
    """A page of what a recovery needs."""
    REPLACE_SHARD = 60
    """Give the number of a lost shard to a new cluster."""
    CONFIRM_SHARD = 61
    """Tell a shard whose nodes have all restarted that it has not been replaced (S4)."""
    ACQUIRE_KEYED = 62
    """An acquire that its idempotency key identifies. Only a gateway sends it."""
    NODE_DETAILS = 64
    """What the web page shows of the node that is asked, beyond its status."""
    TOP = 66
    """The principals, owners and prefixes that have the most locks."""
    BEGIN_RUN = 67
    """Ask whether the job of a held lock is due in this period (P8)."""
    FINISH_RUN = 68
    """Record the job's exit code."""
    CANCEL_KEYED = 69
    """Withdraw a keyed acquire. Only a gateway sends it."""

    LINK = 63
    """The hello of a gateway, whose requests then state their senders."""
    REPORT_REFUSAL = 65
    """A gateway has refused a caller's credential."""
    LIST_WITHIN = 71
    """What a node makes of a LIST by owner or principal, if the client may read only some prefixes."""
    REPORT_ACCESS = 70
    """A gateway says which access file it has loaded."""

    # Commands that only a leader writes to the log. `requests` describes them.
    EXPIRE_LOCK = 32
    EXPIRE_SESSION = 33
    WAIT_TIMEOUT = 34
    SWEEP_SESSION = 35
    SWEEP_RESOURCE = 36
    LOGGED_RENEW = 37
    GENESIS = 38
    NEW_LIFE = 39
    SET_SETTINGS = 40
    SET_VERSION = 41
    REFUSALS = 42
    RENEWALS = 43
    MEMBER_CHANGE = 44
    END_DEADLOCK = 45
    SHARD_GENESIS = 46
    SET_SHARDS = 47

    # Requests about the key space, which only a gateway sends.
    WRITE_KEYS = 48
    READ_KEYS = 49
    COMPACT_KEYS = 50
    GRANT_LEASE = 51
    REVOKE_LEASE = 52
    KEEP_LEASE = 53
    READ_LEASE = 54
    LIST_LEASES = 55
    WATCH_KEYS = 56
    CANCEL_KEY_WATCH = 57
    FLUSH_KEY_WATCH = 58
    ACK_KEY_EVENTS = 59


class Event(IntEnum):
    """The code of a pushed event. One that names a session carries its event count (L9)."""

    OFFERED = 1
    TIMEOUT = 2
    LOST = 3
    """Somebody else ended a lock of the session."""
    CUT = 4
    """A lock was detached from its session, and ends when its lease expires."""
    ROUTES_LOST = 5
    """The leader changed, or this node lost contact with it. The client sends a keep-alive."""
    SESSION_ENDED = 6
    GOODBYE = 7
    """`[0, 7, code, text]`: the server is closing this connection."""
    DEADLOCK = 8
    """A wait was ended because it closed a cycle (P6)."""
    WATCHED = 9
    """The next changes of a watch (P7)."""
    WATCH_ENDED = 10

    KEYS_WATCHED = 48
    """The one event of a watch of keys. Only a gateway gets it."""


class ListBy(IntEnum):
    """What a LIST selects by."""

    PREFIX = 0
    """The oldest holder of each name."""
    OWNER = 1
    SESSION = 2
    HOLDERS_BY_PREFIX = 10
    """Every holder of each name. From here on, the infos also state their claims."""
    HOLDERS_BY_OWNER = 11
    WAITERS_BY_OWNER = 12
    HOLDERS_BY_PRINCIPAL = 13
    WAITERS_BY_PRINCIPAL = 14


class GrantState(IntEnum):
    """The state of a grant or waiter in the answer to a GET or LIST."""

    HELD = 0
    OFFERED = 1
    ENDING = 2
    WAITING = 3


class Transition(IntEnum):
    """What happens to a grant, as a watch reports it (P7)."""

    GRANTED = 1
    OFFERED = 2
    TAKEN_UP = 3
    METADATA_CHANGED = 4
    ENDING = 5
    """An administrator lets its lease run out."""

    # The grant is over.
    RELEASED = 6
    EXPIRED = 7
    SESSION_ENDED = 8
    CANCELLED = 9
    FORCED = 10
    """An administrator ended it at once, or the lease that was left to run out has expired."""

    @property
    def is_end(self) -> bool:
        """Return whether the grant is over."""
        return self >= Transition.RELEASED
