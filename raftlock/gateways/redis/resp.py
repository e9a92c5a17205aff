"""The wire format: commands in, and replies out in RESP 2 or 3.

hiredis cannot parse untrusted input: it allocates any array that a dozen bytes announce, at any depth.
"""

import re

from raftlock.gateways.redis.commands import ARGUMENTS_MAX
from raftlock.gateways.redis.replies import Reply, ReplyError, Status

COMMAND_SIZE_MAX = 128 << 10
"""Of a command's arguments, and of all those of a transaction."""
LINE_SIZE_MAX = 16 << 10
WORD_SIZE = 64
"""The memory that an argument takes beyond its bytes."""
_HEADER = re.compile(rb"([*$])([0-9]{1,18})\r\n").match
_HEADER_SIZE_MAX = 21
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")


class Aborted:
    """The reply to a transaction whose watched keys have changed."""


type Response = Reply | Aborted | dict[bytes, Reply]


class BadInput(Exception):
    """The connection's input is malformed or too large, so nothing that follows it can be trusted."""


class Parser:
    """Splits a connection's input into commands."""

    def __init__(self) -> None:
        self.unparsed = bytearray()
        self._words: list[bytes] = []
        self._count = self._size = 0

    @property
    def size(self) -> int:
        """Return about how many bytes are held. It is 0 only between commands."""
        return len(self.unparsed) + self._size + WORD_SIZE * self._count

    def next(self) -> list[bytes] | None:
        """Return the next command, which may be empty, or None if it is incomplete. Raise BadInput."""
        data, words = self.unparsed, self._words
        if not self._count:
            if data[:1] != b"*":
                return self._inline()
            if (header := self._header(b"*")) is None:
                return None
            self._count, start = header
            if self._count > ARGUMENTS_MAX:
                raise BadInput(f"a command has at most {ARGUMENTS_MAX} arguments")
            del data[:start]
        while len(words) < self._count:
            if (header := self._header(b"$")) is None:
                return None
            size, start = header
            if self._size + size > COMMAND_SIZE_MAX:
                raise BadInput(f"a command has at most {COMMAND_SIZE_MAX} bytes")
            if len(data) < (end := start + size) + 2:
                return None
            if data[end : end + 2] != b"\r\n":
                raise BadInput("an argument is longer than it says")
            words.append(bytes(data[start:end]))
            self._size += size
            del data[: end + 2]
        self._words, self._count, self._size = [], 0, 0
        return words

    def _header(self, kind: bytes) -> tuple[int, int] | None:
        head = self.unparsed[:_HEADER_SIZE_MAX]
        if (match := _HEADER(head)) and match[1] == kind:
            return int(match[2]), match.end()
        if b"\n" in head or len(head) == _HEADER_SIZE_MAX:
            raise BadInput(f"expected '{kind.decode()}' and a length")
        return None

    def _inline(self) -> list[bytes] | None:
        if (end := self.unparsed.find(b"\n", 0, LINE_SIZE_MAX)) < 0:
            if len(self.unparsed) >= LINE_SIZE_MAX:
                raise BadInput(f"an inline command has at most {LINE_SIZE_MAX} bytes")
            return None
        line = bytes(self.unparsed[:end])
        del self.unparsed[: end + 1]
        words = line.split()
        if words and words[-1].startswith(b"HTTP/"):
            # A web page can make a browser send commands here as the body of a request.
            raise BadInput("this is the Redis port, which does not serve HTTP")
        if b'"' in line or b"'" in line:
            raise BadInput("an inline command cannot have quotes; use a Redis client")
        return words


def encode(reply: Response, *, is_resp3: bool) -> bytes:
    """Encode a reply."""
    match reply:
        case int():
            return b":%d\r\n" % reply
        case bytes():
            return b"$%d\r\n%b\r\n" % (len(reply), reply)
        case Status() | ReplyError():
            line = _CONTROL.sub(" ", str(reply)).encode(errors="replace")
            return b"%b%b\r\n" % (b"+" if isinstance(reply, Status) else b"-", line)
        case list():
            items = [encode(item, is_resp3=is_resp3) for item in reply]
            return b"*%d\r\n%b" % (len(reply), b"".join(items))
        case dict():
            items = [encode(item, is_resp3=is_resp3) for pair in reply.items() for item in pair]
            head = b"%%%d\r\n" % len(reply) if is_resp3 else b"*%d\r\n" % len(items)
            return head + b"".join(items)
    return b"_\r\n" if is_resp3 else b"$-1\r\n" if reply is None else b"*-1\r\n"
