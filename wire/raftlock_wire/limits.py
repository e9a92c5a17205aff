"""Every bound of the protocol and of the server's queues, in one place (decision 16).

Sizes are bytes, counts are items, times are milliseconds unless the name says otherwise.
"""

PROTOCOL_VERSION = 1

# Frames
FRAME_HEADER_SIZE = 4
FRAME_SIZE_MAX = 1 << 20
"""A client's frame, header excluded."""
FRAME_TIMEOUT_MS = 60_000
"""A client's frame that has begun is whole after so long: a megabyte over a line of 140 kbit/s. The time in which the
server does not read from the client does not count."""
FRAME_MESSAGES_MAX = 4_096
"""Requests in one frame."""
PEER_FRAME_SIZE_MAX = 64 << 20
"""A peer's frame: a message of entries, each of a batch of about a megabyte."""
HELLO_TIMEOUT_MS = 5_000
TLS_HANDSHAKES_MAX = 1_024
"""Callers of one port whose TLS handshake is under way; the others wait in the system's queue."""
HELLO_FRAME_SIZE_MAX = 64 << 10
"""A frame of one who has not been let in yet, on either port."""
CLIENT_SILENCE_MS = 30_000
"""A client whose host answers nothing for so long, not even TCP's probes, is disconnected."""
PEER_SILENCE_MS = 3_000
"""The same for a peer."""

# Names and values
RESOURCE_SIZE_MAX = 512
OWNER_SIZE_MAX = 256
METADATA_SIZE_MAX = 1_024
METADATA_KEYS_MAX = 64
REASON_SIZE_MAX = 1_024
SETTING_SIZE_MAX = 64
"""The name of a setting of the cluster, and its value as text."""
PRINCIPAL_SIZE_MAX = 256
AUTH_SIZE_MAX = 4_096
NONCE_SIZE = 16
TTL_MS_MIN = 100
TTL_MS_MAX = 24 * 3_600_000
SESSION_TTL_MS_MIN = 1_000
SESSION_TTL_MS_MAX = 300_000
SESSION_TTL_MS_DEFAULT = 10_000
WAIT_MS_MAX = 24 * 3_600_000
RENEW_ITEMS_MAX = 1_000
LIST_PAGE_MAX = 1_000
AUDIT_PAGE_MAX = 1_000
"""Records of a page of the audit."""
AUDIT_PAGE_SIZE_MAX = 256 << 10
"""Bytes of records after which such a page ends."""
OPERATION_SIZE_MAX = 32
"""The name of an operation, as records have it."""
CURSOR_SIZE_MAX = 1_024
SLOTS_MAX = 4_096
NUMBER_MAX = (1 << 53) - 1
"""Tokens, ids and counters fit in a double (rule T1)."""

# Members
NODE_ID_MAX = 65_535
INCARNATION_SIZE_MAX = 64
ADDRESS_SIZE_MAX = 261
"""A name of 253 bytes, a colon and a port; an IPv6 address in brackets is shorter."""
MEMBERS_MAX = 32
"""Members of a cluster, learners too: each gets every entry from the leader, and is named in each hello."""
REMOVED_KEPT_MAX = 64
"""Incarnations of removed members that the membership remembers, so that they do not come back."""
PROMOTE_BEHIND_MAX = 64
"""Entries that a learner may lack when it becomes a voter: a window of messages (RaftConfig), as any follower may that
keeps up. One that lacks more would count in the quorum long before it can help to commit."""
MEMBERS_RETRY_MS = 100
"""While one change of the members is under way, another is to be asked for again after so long."""

# Leases
OFFER_MS_MAX = 2_000
LOGGED_RENEWAL_TTL_MS_DEFAULT = 60_000

# Apply
STEPS_PER_COMMAND_MAX = 500
EXPIRIES_PER_ENTRY_MAX = 1_000
"""Leases and sessions that an entry ends at most: what others ask for comes between such entries."""
DUE_STEPS_PER_ENTRY_MAX = 500
"""Sessions and waits that it ends, and waiters that it may pass over: each costs far more than a lease that nobody waits for."""
TIMEOUTS_PER_ENTRY_MIN = 100
"""Waits that an entry ends however many leases are due: a TIMEOUT does not wait for a million of them."""

# Queues
WAITERS_PER_RESOURCE_MAX = 100_000
SESSIONS_MAX = 1_000_000
TABLE_SIZE_MIN = 1 << 20
"""The lowest `table_size_max`: a smaller number was probably meant in another unit."""
REQUESTS_PER_CONNECTION_MAX = 8_192
"""Requests of one connection without an answer; beyond it the server stops reading from it."""
ORDINARY_REQUESTS_MAX = 65_536
"""Requests of the ordinary budget without an answer, over all connections."""
RESERVED_REQUESTS_MAX = 262_144
"""What all other requests may add to that; each item of a renew counts as one."""
PAGES_PER_TURN_MAX = 16
"""Pages of lists that one turn answers, over all connections; more get OVERLOADED."""
PAGES_PER_CONNECTION_MAX = 4
"""And of one connection: a page may take 2.5 MiB, and who has WRITE_BUFFER_CLOSE_SIZE before it can read is cut off."""
AUDIT_READS_MAX = 256
"""Pages of the audit that wait to be read, over all connections; more get OVERLOADED."""
AUDIT_READS_PER_CONNECTION_MAX = 4
"""And of one connection: one page after the other is read, so nobody has more of the queue."""
AUDIT_SCAN_SIZE_MAX = 2 << 20
"""Bytes of entries and results that are looked at for one page, and ..."""
AUDIT_SCAN_FILES_MAX = 64
"""... files of which it takes or passes over anything; a page that finds nothing ends there too."""
REFUSALS_EVERY_MS = 10_000
"""What a node refused before the log is counted for so long, and then recorded, ..."""
REFUSALS_NAMED_MAX = 64
"""... so many of the largest counts by kind, principal and address, the rest by kind, ..."""
REFUSALS_REPORTED_MAX = 128
"""... both together in one report, ..."""
REFUSALS_COUNTED_MAX = 1_024
"""... and so many while they are counted: who comes after them is counted with the rest."""
REFUSAL_NAME_MAX = 256
"""Characters of a reason, a principal or an address there."""
RENEWALS_COUNTED_MAX = 1 << 17
"""Leases whose renewals outside of the log a leader counts at one time, at less than 100 bytes each."""
AUDIT_UNDER_WAY_SIZE_MAX = 64 << 20
"""Bytes that were applied and not yet recorded; beyond it apply waits for the audit."""
AUDIT_FULL_UNSTATED = "drop_oldest"
"""What an identity, a hello or a bootstrap means when it does not state `audit_full`. Stored data depends on it."""
AUDIT_FULL_CHOICES = (AUDIT_FULL_UNSTATED, "refuse_acquires")
"""What happens when audit segments that the store lacks run out of room: chosen at bootstrap."""
AUDIT_PART_SIZE_MAX = 256 << 10
"""Bytes of an audit segment's file that a member gives another one at a time."""
AUDIT_PARTS_MAX = 16
"""Parts that members have asked for and that are not read yet: who asks for more is hung up on."""
AUDIT_FETCH_BYTES_PER_S = 4 << 20
"""How fast a node fetches the segments that it lacks from another one."""
TURN_WORK_MAX = 1_000
"""What one turn of a node takes on of clients' frames, in units of about a microsecond; the rest waits for the next."""
TURN_RENEWALS_MAX = 1_000
"""So many leases a turn begins to renew, and so many it answers, about 10 us each: one frame may hold 70,000. The ordinary ones of a
large request count a quarter."""
TURN_FRAMES_FEW = 1_000
TURN_SIZE_FEW = 192 << 10
"""So many frames, of so many bytes in all, are about the work of one turn: they are handled in the order they came in, ..."""
TURN_FRAMES_OF_ANYONE = 64
"""... unless there are more than so many, and most of them are of connections that sent several."""
LEADERLESS_MS = 500
"""So long after a node has lost its leader it keeps what needs one; an election takes a fraction of that. Then it says
NO_QUORUM, at once from there on."""
CLOSED_UNTOLD_MAX = 16_384
"""Closed connections of which a follower tells its next leader; it forgets the oldest beyond."""
TURN_SHARE = 256
"""The same, of one connection before the next connection has its turn, while there are others."""
LIGHT_REQUESTS_MAX = 256
"""A connection with so few requests without an answer may use all of the ordinary budget; others leave a quarter."""
WAITING_SIZE_MAX = 64 << 20
"""Bytes of frames that came and are not looked at yet: more is told OVERLOADED. What a new leader holds until it has
applied an entry of its own term is among them."""
FRAME_KEPT_SIZE = 64
"""What a frame that waits counts beside its bytes: a thousand small ones are no less to keep, and more to handle."""
CLIENT_WAITING_SIZE_MAX = 16 << 10
"""Bytes of one client's frames that wait; beyond it the server stops reading from it."""
CONNECTIONS_MAX = 20_000
PEER_CALLERS_MAX = 256
"""Connections on the peer port of callers that are not known as members yet."""
CLIENT_SEND_BUFFER_SIZE = 64 << 10
"""What the system is asked to keep of a client's unread answers: its own choice grows to megabytes, each of which a
client that never reads may fill before anybody notices."""
WRITE_BUFFER_PAUSE_SIZE = 32 << 10
"""Unread answers of one client, beyond those, at which the server stops reading from it."""
WRITE_BUFFER_CLOSE_SIZE = 16 << 20
"""A client that does not read its answers is disconnected at this backlog."""
CLIENT_READ_SIZE_MAX = 16 << 10
"""Bytes read from one client before all others, and the peers, had their turn, ..."""
CLIENT_FRAMES_AT_ONCE = 64
"""... and frames of that which are handed on: the smallest request is nine bytes."""
UNREAD_MS = 10_000
"""One that has a backlog and reads nothing at all is disconnected after so long."""
SESSIONS_PER_CONNECTION_MAX = 4_096

# HTTP
HTTP_BODY_SIZE_MAX = 16 << 10
HTTP_CONNECTIONS_MAX = 4_096
HTTP_REQUESTS_MAX = 2_048
"""Requests under way on one node, withdrawals of callers who left included, at which a blocking acquire is refused."""
HTTP_HEADER_TIMEOUT_S = 10
"""A request's first byte to its last header, and as long again for its body."""
HTTP_IDLE_TIMEOUT_S = 60
"""A kept-alive connection without a request is closed."""
HTTP_WAIT_S_MAX = 3_600
HTTP_IDEMPOTENCY_KEY_SIZE_MAX = 256
