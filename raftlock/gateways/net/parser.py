"""Turns a connection's bytes into requests. httptools checks the syntax, but has no limits of its own."""

import re
from collections import deque
from collections.abc import Callable

import httptools
from msgspec import Struct, field

from raftlock_wire.limits import HTTP_HEADER_SIZE_MAX

TARGET_SIZE_MAX = 8 << 10
HEADERS_MAX = 128
HEAD_SIZE_MAX = 64 << 10
"""The request line and all headers. It also bounds chunk extensions and trailers."""
_SINGLE = frozenset({b"host", b"content-type", b"transfer-encoding", b"authorization"})
"""A proxy might act on another of these than we do. httptools itself refuses a second Content-Length."""
_SCHEME_AND_HOST = re.compile(r"^https?://[^/?#]*", re.IGNORECASE)


class Message(Struct, eq=False):
    """A request, as far as it has arrived."""

    method: str = ""
    path: str = ""
    query: str = ""
    """Like `path`, it is ASCII and still percent-encoded."""
    headers: dict[bytes, bytes] = field(default_factory=dict)
    """By lower-case name. Of several the first counts, but those of X-Forwarded-For are joined."""
    is_1_1: bool = False
    keep_alive: bool = False
    """Clear it to close the connection after the response."""
    body: bytearray = field(default_factory=bytearray)
    """What has arrived and has not been read."""
    is_complete: bool = False
    is_answered: bool = False
    error: str = ""
    """Why the request is malformed. It quotes none of the input, which may hold a credential."""

    def header(self, name: bytes) -> str | None:
        """Return a header by its lower-case name."""
        value = self.headers.get(name)
        return None if value is None else value.decode(errors="replace")


class Parser[M: Message]:
    """The requests of one connection. The methods that begin with `on_` are httptools' callbacks."""

    def __init__(self, make: Callable[..., M]) -> None:
        self._make = make
        self._httptools = httptools.HttpRequestParser(self)
        self.waiting: deque[M] = deque()
        """Requests whose headers are complete, in order. A malformed one is the last."""
        self.reading: M | None = None
        """The request whose body is incomplete."""
        self.head_size = 0
        """The bytes fed since the end of a request or part of a body."""
        self.failed = False
        self._target = self._without_upgrade = b""
        self._headers: dict[bytes, bytes] = {}
        self._count = 0

    def feed(self, data: bytes) -> bytes:
        """Parse input, and return what must be fed again before any more."""
        self.head_size += len(data)
        try:
            self._httptools.feed_data(data)
        except httptools.HttpParserUpgrade as upgrade:
            # httptools stops before the body, and would take it for the next request. So start over without the header.
            self._httptools = httptools.HttpRequestParser(self)
            return self._without_upgrade + data[upgrade.args[0] :]
        except httptools.HttpParserError as error:
            self._fail(str(error.__context__ or error))
        if self.head_size > HEAD_SIZE_MAX and not self.failed:
            self._fail(f"the headers are larger than {HEAD_SIZE_MAX} bytes")
        return b""

    def close(self) -> None:
        """Let go of the requests, and of what refers back to the connection and the parser."""
        self.waiting.clear()
        self.reading = None
        del self._httptools, self._make

    def _fail(self, why: str) -> None:
        if (message := self.reading) is None:
            self.waiting.append(message := self._make())
        message.error, message.keep_alive, self.failed = why, False, True

    def on_url(self, part: bytes) -> None:
        self._target += part
        if len(self._target) > TARGET_SIZE_MAX:
            raise ValueError(f"the URL is longer than {TARGET_SIZE_MAX} bytes")

    def on_header(self, name: bytes, value: bytes) -> None:
        if self.reading is not None:
            # A trailer, which no proxy has checked, must not pass for a header.
            return
        self._count += 1
        if len(name) + len(value) > HTTP_HEADER_SIZE_MAX:
            raise ValueError(f"a line is too long; a header may have {HTTP_HEADER_SIZE_MAX} bytes")
        if (name := name.lower()) not in self._headers:
            self._headers[name] = value.rstrip()
        elif name == b"x-forwarded-for":
            self._headers[name] += b"," + value
        elif name in _SINGLE:
            raise ValueError(f"it has several {name.decode().title()} headers")

    def on_headers_complete(self) -> None:
        parser, target, headers = self._httptools, self._target, self._headers
        method, version = parser.get_method().decode(), parser.get_http_version()
        if self._count > HEADERS_MAX:
            raise ValueError(f"it has more than {HEADERS_MAX} headers")
        if version == "1.1" and b"host" not in headers:
            raise ValueError("it has no Host header")
        self._target, self._headers, self._count = b"", {}, 0
        text = target.decode()
        if parser.should_upgrade():
            if method == "CONNECT":
                raise ValueError("this is not a proxy")
            lines = b"".join(b"%b:%b\r\n" % one for one in headers.items() if one[0] != b"upgrade")
            self._without_upgrade = f"{method} {text} HTTP/{version}\r\n".encode() + lines + b"\r\n"
            return
        if text[0] != "/" or "#" in text:
            text = _SCHEME_AND_HOST.sub("", text).partition("#")[0]
        path, _, query = text.partition("?")
        keep_alive = parser.should_keep_alive()
        self.reading = self._make(method, path or "/", query, headers, version == "1.1", keep_alive)
        self.waiting.append(self.reading)

    def on_body(self, part: bytes) -> None:
        self.head_size = 0
        if (message := self.reading) is not None and not message.is_answered:
            message.body += part

    def on_message_complete(self) -> None:
        self.head_size = 0
        if self.reading is not None:
            self.reading.is_complete, self.reading = True, None
