"""The transport's bounds."""

CONNECTIONS_MAX = 4_096
"""At this number, a new connection evicts the one that has been idle longest."""
CALLS_MAX = 65_536
"""Running handlers, including those that clean up after a cancellation."""
CALLS_PER_CONNECTION_MAX = 8_192
STREAMS_PER_CONNECTION_MAX = 2 * CALLS_PER_CONNECTION_MAX
"""What HTTP/2 advertises. A client at this limit queues its calls silently, an Unlock behind the Locks that wait for
it, so calls are refused with an error well before."""

MEMORY_SIZE_MAX = 128 << 20
"""Calls, requests and unsent responses of all connections. Above it, the connection that holds most is dropped."""
CALL_SIZE = 6 << 10
"""What a call's task and state are counted as."""
RECEIVED_SIZE_MAX = 16 << 20
"""One connection's unanswered requests. Above it, only small ones such as keep-alives are taken."""
SMALL_REQUEST_SIZE_MAX = 4 << 10
STREAM_WINDOW_SIZE = 256 << 10
"""How far a client may send ahead of a handler that does not read."""
CONNECTION_WINDOW_SIZE = 1 << 30
"""No bound in itself: stalled streams must not hold up the others of their connection."""
STREAM_UNSENT_SIZE_MAX = 64 << 10
"""Above this, a handler that sends waits for the client to read."""

REQUEST_SIZE_MAX = 3 << 19
"""One protobuf message: etcd's default of 1.5 MiB."""
JSON_REQUEST_SIZE_MAX = 2 << 20
"""The same in base64."""
JSON_RESPONSE_SIZE_MAX = 12 << 20
"""One message of a stream, as protobuf. Converting a larger one would take most of MEMORY_SIZE_MAX."""
JSON_MARKS_MAX = 16_384
"""Brackets, quotes, commas and escapes in one request: twice those of a full Txn. Parsing time grows with them."""
JSON_DEPTH_MAX = 64
HEADERS_SIZE_MAX = 16 << 10
REQUEST_TIMEOUT_S = 10
"""From the headers of a unary call to the end of its request."""

READ_SIZE_PER_TURN = 16 << 10
"""What one HTTP/2 connection may have parsed in one iteration of the event loop."""
MESSAGES_PER_TURN = 64
"""The same for the messages that one call reads, or converts to JSON."""
JSON_SLICE_SIZE = 4 << 10
"""A larger response is converted to JSON in parts, with other work in between."""
WRITE_SIZE_MAX = 64 << 10
"""One write to a transport. TLS passes a whole write on to a buffer that cannot be measured."""
RESETS_BURST = 4 * CALLS_PER_CONNECTION_MAX
RESETS_PER_S = 16_384
"""Go's client resets a stream after every wait for a lock, so libnghttp2's default of 33 drops busy clients."""
FINISH_TIMEOUT_S = 0.25
"""How long a stopping gateway lets calls finish. A write that it cancels has an unknown outcome."""
STOP_TIMEOUT_S = 2.0
