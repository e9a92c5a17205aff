"""Every bound of the protocol and of the server's queues.

Sizes are bytes, counts are items, times are milliseconds unless the name says otherwise.
The limits on the fields of an acquire may never be lowered: stored logs are decoded against them.
"""

PROTOCOL_VERSION = 1

# Frames
FRAME_HEADER_SIZE = 4
FRAME_SIZE_MAX = 1 << 20
"""A client's frame, without its header."""
FRAME_TIMEOUT_MS = 60_000
"""The time to send one frame: a megabyte at 140 kbit/s. It pauses while the server is not reading."""
FRAME_MESSAGES_MAX = 4_096
"""Requests in one frame."""
PEER_FRAME_SIZE_MAX = 64 << 20
"""A peer's frame, which may hold many entries of about a megabyte each."""
HELLO_TIMEOUT_MS = 5_000
TLS_HANDSHAKES_MAX = 1_024
"""Concurrent TLS handshakes on one port. Further connections wait in the listen backlog."""
HELLO_FRAME_SIZE_MAX = 64 << 10
"""A frame before the hello is accepted, on either port."""
CLIENT_SILENCE_MS = 30_000
"""A client whose host answers nothing for this long, not even TCP keep-alives, is disconnected."""
PEER_SILENCE_MS = 3_000
"""The same for a peer."""

# Names and values
RESOURCE_SIZE_MAX = 512
OWNER_SIZE_MAX = 256
METADATA_SIZE_MAX = 1_024
METADATA_KEYS_MAX = 64
REASON_SIZE_MAX = 1_024
SETTING_SIZE_MAX = 64
"""The name of a cluster setting, and its value as text."""
PRINCIPAL_SIZE_MAX = 256
AUTH_SIZE_MAX = 8_192
"""An API key or a JWT. Proxies commonly allow no more in an HTTP header."""
NONCE_SIZE = 16
TTL_MS_MIN = 100
TTL_MS_MAX = 24 * 3_600_000
KEYED_TTL_MS = 60_000
"""How long an idempotency key is remembered after its last request."""
SESSION_TTL_MS_MIN = 1_000
SESSION_TTL_MS_MAX = 300_000
SESSION_TTL_MS_DEFAULT = 10_000
WAIT_MS_MAX = 24 * 3_600_000
PERIOD_MS_MIN = 1_000
PERIOD_MS_MAX = 28 * 24 * 3_600_000
JOBS_MAX = 100_000
"""Jobs whose latest run is remembered for one principal. All principals together stay below twice this."""
RENEW_ITEMS_MAX = 1_000
LIST_PAGE_MAX = 1_000
AUDIT_PAGE_MAX = 1_000
"""Records in one page of the audit log."""
AUDIT_PAGE_SIZE_MAX = 256 << 10
"""A page also ends after this many bytes of records."""
OPERATION_SIZE_MAX = 32
"""The name of an operation in an audit query."""
CURSOR_SIZE_MAX = 1_024
SLOTS_MAX = 4_096
CLAIMS_MAX = 64
"""Names in one acquire, and the grants that it may say its caller holds."""
CLAIM_LIMIT_MAX = 1_000_000_000
"""A claim's limit, and therefore its weight."""
NUMBER_MAX = (1 << 53) - 1
"""Tokens, ids and counters fit in a double (rule T1)."""

# Members
CLUSTER_ID_SIZE_MAX = 64
NODE_ID_MAX = 65_535
INCARNATION_SIZE_MAX = 64
ADDRESS_SIZE_MAX = 261
"""A name of 253 bytes, a colon and a port; an IPv6 address in brackets is shorter."""
ACTIVITY_PERIOD_S = 10
ACTIVITY_PERIODS_MAX = 90
"""Periods of the leader's activity in an answer to MEMBERS, and samples in one to NODE_DETAILS."""
QUEUES_COMPARED_MAX = 20_000
LONGEST_QUEUES_MAX = 8
"""NODE_DETAILS returns this many of the queues that it compares."""
MEMBERS_MAX = 32
"""Members, including learners. Each gets every entry, and is listed in every hello."""
REMOVED_KEPT_MAX = 64
"""Incarnations of removed members that are remembered, so that they cannot rejoin."""
PROMOTE_BEHIND_MAX = 64
"""Entries that a learner may lack when it is promoted: one replication window. With more, it would
count towards the quorum long before it could help to commit."""
LEADER_PREFERENCES = ("avoid", "neutral", "prefer")
"""In ascending order."""
MEMBERS_RETRY_MS = 100
"""The retry hint while another membership change is in progress."""

# Shards
SHARDS_MAX = 64
SHARD_ADDRESSES_MAX = 7
"""The members of a shard, voters first, whose addresses the other shards know."""
SHARD_FRAME_SIZE_MAX = 256 << 10
"""The first frame on a sharded node's peer port: room for all those addresses at their longest."""

# Leases
OFFER_MS_MAX = 2_000
SHORT_WAIT_MS_MAX = 2_000
LOGGED_RENEWAL_TTL_MS_DEFAULT = 60_000

# Apply
STEPS_PER_COMMAND_MAX = 500
STEPS_PER_ENTRY_MAX = 5_000
"""After this many steps, the commands of an entry leave waiters and orphans to sweeps."""
HOLDERS_PER_RESOURCE_MAX = 200_000
"""Beyond this many holders no claim fits, whatever the limits."""
FORCINGS_KEPT_MAX = 1_000
"""The table remembers who forced out the holders of this many names, the latest ones."""
FORCINGS_SHOWN_MAX = 8
"""How many of them a DESCRIBE shows for its resource."""
CYCLE_WAITERS_MAX = 32
"""The longest deadlock that is reported."""
EXPIRIES_PER_ENTRY_MAX = 1_000
"""Leases and sessions that one entry may end, so that clients' requests get in between."""
DUE_STEPS_PER_ENTRY_MAX = 500
"""Sessions and waits that one entry may end. Each costs far more than a lease."""
TIMEOUTS_PER_ENTRY_MIN = 100
"""Waits that an entry may end however many leases are due, so a mass expiry delays no TIMEOUT."""

# Queues
WAITERS_PER_RESOURCE_MAX = 100_000
SESSIONS_MAX = 1_000_000_000
"""The table's size limit is reached long before."""
TABLE_SIZE_MIN = 1 << 20
"""The lowest `table_size_max`: a smaller number was probably meant in another unit."""
REQUESTS_PER_CONNECTION_MAX = 8_192
"""Unanswered requests of one connection, beyond which the server stops reading from it."""
ORDINARY_REQUESTS_MAX = 65_536
"""Unanswered sheddable requests, over all connections."""
RESERVED_REQUESTS_MAX = 262_144
"""The additional budget of all other requests. Each lease of a renew counts as one."""
PAGES_PER_TURN_MAX = 16
"""Pages that one turn answers, over all connections. Further ones get OVERLOADED. A describe counts
as the part of a page that it can fill."""
PAGES_PER_CONNECTION_MAX = 4
"""The same for one connection. A page may take 2.5 MiB, and must not overflow its write buffer."""
IDENTIFICATIONS_MAX = 4
"""Pending IDENTIFY_NODE requests, each of which holds a connection to another node."""
AUDIT_READS_MAX = 256
"""Pending audit pages, over all connections. Further ones get OVERLOADED."""
AUDIT_READS_PER_CONNECTION_MAX = 4
"""The same for one connection. Pages are read one at a time, so this is its share of the queue."""
AUDIT_SCAN_SIZE_MAX = 2 << 20
"""Bytes of entries and results that are scanned for one page, even if it is still empty."""
AUDIT_SCAN_FILES_MAX = 64
"""The same for files."""
REFUSALS_EVERY_MS = 10_000
"""How long a node counts unlogged refusals before it reports them for the audit."""
REFUSALS_NAMED_MAX = 64
"""Counts in a report that name a principal and an address. The rest are summed by kind."""
REFUSALS_REPORTED_MAX = 128
"""All counts in one report."""
REFUSALS_COUNTED_MAX = 1_024
"""Distinct counters between two reports. Further clients are counted by kind alone."""
REFUSAL_NAME_MAX = 256
"""Characters of a reason, a principal or an address in a report."""
RENEWALS_COUNTED_MAX = 1 << 17
"""Leases whose unlogged renewals a leader counts at one time, at under 100 bytes each."""
AUDIT_UNDER_WAY_SIZE_MAX = 64 << 20
"""Bytes that are applied but not yet recorded, beyond which apply waits for the audit."""
AUDIT_FULL_UNSTATED = "drop_oldest"
"""What an identity, a hello or a bootstrap means when it does not state `audit_full`. Stored data depends on it."""
AUDIT_FULL_CHOICES = (AUDIT_FULL_UNSTATED, "refuse_acquires")
"""What happens when unshipped audit segments run out of room."""
AUDIT_PART_SIZE_MAX = 256 << 10
"""Bytes of an audit segment that one member sends to another at a time."""
AUDIT_PARTS_MAX = 16
"""Pending requests for such parts. A member that asks for more is disconnected."""
AUDIT_FETCH_BYTES_PER_S = 4 << 20
"""How fast a node fetches missing segments from another."""
TURN_WORK_MAX = 1_000
"""The work of admission in one turn, in units of about a microsecond. The rest waits."""
TURN_RENEWALS_MAX = 1_000
"""Renewals that one turn starts, and that it answers. One frame may hold 70,000. Leases that are
renewed as a group count a quarter."""
TURN_FRAMES_FEW = 1_000
TURN_SIZE_FEW = 192 << 10
"""Up to this many frames and bytes are one turn's work, and are handled in order of arrival."""
TURN_FRAMES_OF_ANYONE = 64
"""Beyond this many frames, connections take turns all the same if most have sent several."""
LEADERLESS_MS = 500
"""How long a node without a leader holds requests before it answers NO_QUORUM. An election takes
less."""
CLOSED_UNTOLD_MAX = 16_384
"""Closed connections that a follower remembers to report to its next leader."""
TURN_SHARE = 256
"""The work of admission for one connection before the next one has its turn."""
LIGHT_REQUESTS_MAX = 256
"""A connection with at most this many unanswered requests may use the last quarter of the
sheddable budget."""
WAITING_SIZE_MAX = 64 << 20
"""Bytes of frames that await admission, including those that a new leader holds back. Further
ones get OVERLOADED."""
FRAME_KEPT_SIZE = 64
"""The overhead that each waiting frame counts, so that tiny frames are bounded too."""
CLIENT_WAITING_SIZE_MAX = 16 << 10
"""Bytes of one client's waiting frames, beyond which the server stops reading from it."""
PEER_CALLERS_MAX = 256
"""Connections on the peer port that have not been identified as members."""
CLIENT_SEND_BUFFER_SIZE = 64 << 10
"""A client socket's send buffer. The default grows to megabytes, which a client that never reads
could fill unnoticed."""
WRITE_BUFFER_PAUSE_SIZE = 32 << 10
"""Further unread answers of one client, at which the server stops reading from it."""
WRITE_BUFFER_CLOSE_SIZE = 16 << 20
"""A client that does not read its answers is disconnected at this backlog."""
CLIENT_READ_SIZE_MAX = 16 << 10
"""Bytes read from one client before the other sockets have their turn."""
CLIENT_FRAMES_AT_ONCE = 64
"""The same in frames, since the smallest request has only nine bytes."""
UNREAD_MS = 10_000
"""A client that has a backlog and reads nothing for this long is disconnected."""
SESSIONS_PER_CONNECTION_MAX = 4_096

# Watches
WATCHES_PER_CONNECTION_MAX = 1_024
WATCHES_MAX = 50_000
"""On one node. A node that accepts more connections than this allows as many watches."""
WATCH_CHANGES_MAX = 1_000
"""Changes in one event."""
WATCH_UNACKNOWLEDGED_SIZE_MAX = 4 << 20
"""An event ends after its watch's share of this, so that a connection's write buffer holds all."""
WATCH_BACKLOG_SIZE_MAX = 8 << 20
"""Changes that wait for one watch, beyond which it gets the holders anew."""
WATCH_BACKLOGS_SIZE_MAX = 64 << 20
"""The same for all watches of a node. Watches of the same name or prefix share their backlog."""
WATCH_HISTORY_SIZE_MAX = 4 << 20
"""The latest changes, which every node keeps so that a watch can resume there."""
WATCH_HISTORY_PER_S_MAX = 20_000
WATCH_HISTORY_BURST_MAX = 50_000
"""A node keeps none of them while grants change faster than this rate and burst allow."""
WATCH_PROGRESS_MS = 5_000
"""A watch gets an event at least this often."""
WATCH_SILENCE_MS = 12_000
"""A client that gets no event of a watch for this long resumes it on another node."""
WATCH_CUT_OFF_MS = 3_000
"""A node that has not been up to date with a leader for this long closes its watches."""

# The key space for etcd's clients. Logs are decoded against the limits on a request.
KEY_SIZE_MAX = 1_024
KEY_VALUE_SIZE_MAX = FRAME_SIZE_MAX - (8 << 10)
"""The highest `key_value_size_max`. A frame must also hold the key and a few compares."""
KEY_VALUE_SIZE_DEFAULT = 256 << 10
KEY_TXN_DEPTH_MAX = 8
KEY_WORK_MAX = 20_000
"""The work of one request: one unit for each key that it examines, `KEY_CHANGE_WORK` for each that it
changes, and one for every `KEY_BYTES_PER_WORK` that it returns. Once the requests of an entry, or the
reads of a turn, have done this much, further ones get OVERLOADED."""
KEY_CHANGE_WORK = 2
KEY_BYTES_PER_WORK = 200
KEY_COMPARED_BYTES_PER_WORK = 4_096
"""The same for values that are compared or sorted."""
KEY_SPACE_SIZE_MAX = 512 << 20
"""The highest `key_space_size_max`, which counts keys and values with a fixed overhead for each."""
KEY_SPACE_SIZE_DEFAULT = 64 << 20
KEYS_MAX = 200_000
"""However large the key space may be: a snapshot lists its keys in one step."""
KEY_LEASES_MAX = 200_000
KEYS_PER_LEASE_MAX = 5_000
"""They are deleted in one step when the lease ends."""
KEY_EVENTS_SIZE_MAX = 8 << 20
"""The latest changes, from which watches are served."""
KEY_WATCHES_MAX = 20_000
"""A gateway's connection is shared by all clients with the same host and identity."""
KEY_WATCH_BATCH_SIZE = 256 << 10
"""An event takes no further revision once it has this many bytes."""
KEY_WATCH_WINDOW_SIZE = 1 << 20
"""After this many bytes of events, a connection gets no more until it has acknowledged them."""

# Backups
BACKUPS_MAX = 2
"""Backups that a leader serves at one time. Each may keep a whole key space in memory."""
BACKUP_IDLE_MS = 10_000
"""A backup whose next page is not requested for this long is forgotten."""
BACKUP_PAGE_MAX = 1_000
BACKUP_PAGE_SIZE_MAX = 256 << 10
"""A page also ends after this many bytes of keys and values."""

# HTTP
HTTP_BODY_SIZE_MAX = 256 << 10
"""Room for 64 names of the largest size with every byte written as a JSON escape."""
HTTP_HEADER_SIZE_MAX = AUTH_SIZE_MAX + 256
"""One header: room for the largest bearer token."""
HTTP_HEADER_TIMEOUT_S = 10
"""From a request's first byte to its last header, and as long again for its body."""
HTTP_IDLE_TIMEOUT_S = 60
"""A persistent connection without a request is closed after this time, unless it is a trusted proxy's."""
HTTP_WAIT_S_MAX = 3_600
HTTP_IDEMPOTENCY_KEY_SIZE_MAX = 256
