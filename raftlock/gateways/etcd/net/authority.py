"""Lets clients connect whose `:authority` is no host name.

etcd's Go client 3.5.0 sends `#initially=[host:port]`, which etcd ignores. libnghttp2 resets such a stream, and ngh2
cannot turn that check off. So the value is overwritten before the library sees it, without decoding any header.
"""

from collections.abc import Callable

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

_FRAME_HEADER_SIZE = 9
_FRAME_SIZE_MAX = 16 << 10
"""HTTP/2's default. The library closes a connection that exceeds it."""
_HEADERS, _SETTINGS = 1, 4
_END_STREAM, _END_HEADERS, _PADDED, _PRIORITY = 0x01, 0x04, 0x08, 0x20
_PRIORITY_SIZE = 5
_AUTHORITY_INDEX = 1
_HUFFMAN = 0x80
_GET_ROOT = b"\x82\x86\x84\x01"
"""In HPACK: GET, http, /, and an authority whose value follows."""


class AuthorityFilter:
    """Passes on a connection's input. If the first authority is refused, it overwrites every one."""

    def __init__(self, accepts: Callable[[bytes], bool]) -> None:
        """`accepts` tells whether the library takes the one request in a connection's input."""
        self._accepts = accepts
        self._is_odd = self._is_sound = False
        """Neither is set before the first request."""
        self._held = bytearray()
        self._passing_size = len(PREFACE)
        """The bytes before the next frame."""

    def filtered(self, data: bytes) -> bytes:
        """Return the input that can be parsed now. An incomplete HEADERS frame is held back."""
        if self._is_sound:
            return data
        held, at = self._held, self._passing_size
        held += data
        while not self._is_sound and at + _FRAME_HEADER_SIZE <= len(held):
            size, kind, flags = int.from_bytes(held[at : at + 3]), held[at + 3], held[at + 4]
            start = at + _FRAME_HEADER_SIZE
            if kind == _HEADERS and size <= _FRAME_SIZE_MAX:
                if start + size > len(held):
                    break
                held[start : start + size] = self._rewritten(held[start : start + size], flags)
            at = start + size
        ready_size = len(held) if self._is_sound else min(at, len(held))
        self._passing_size = at - ready_size
        ready = bytes(held[:ready_size])
        del held[:ready_size]
        return ready

    def _rewritten(self, payload: bytearray, flags: int) -> bytearray:
        first = bool(flags & _PADDED) + _PRIORITY_SIZE * bool(flags & _PRIORITY)
        value = _authority_in(payload, first)
        if not self._is_odd:
            self._is_sound = value is None or self._accepts(_request_to(payload[value]))
            self._is_odd = not self._is_sound
        if self._is_odd and value is not None:
            # Encoders use Huffman's code only where it is shorter. So this entry of the header table is no
            # larger than the client's, and is not evicted before it.
            size, start = _integer(payload, value.start, 7)
            payload[value.start] &= ~_HUFFMAN
            # It has dots, since the JSON API trusts a host name without any.
            payload[start : start + size] = (b"-." * size)[:size]
        return payload


def _authority_in(block: bytearray, at: int) -> slice | None:
    """Return where a header block spells out its authority, with the length before it (RFC 7541, section 6)."""
    try:
        while True:
            first = block[at]
            if first & 0x80 or first & 0xE0 == 0x20:
                # A field of the table, or a change of the table's size.
                _, at = _integer(block, at, 7 if first & 0x80 else 5)
                continue
            index, at = _integer(block, at, 6 if first & 0x40 else 4)
            is_authority = index == _AUTHORITY_INDEX
            if not index:
                size, start = _integer(block, at, 7)
                at = start + size
                is_authority = block[start:at] == b":authority"
            size, start = _integer(block, at, 7)
            if is_authority and start + size <= len(block):
                return slice(at, start + size)
            at = start + size
    except IndexError:
        return None


def _integer(block: bytearray, at: int, bits: int) -> tuple[int, int]:
    """Return an integer of HPACK that starts in the low bits of a byte, and its end. Raise IndexError."""
    mask = (1 << bits) - 1
    value = block[at] & mask
    if value < mask:
        return value, at + 1
    for count in (1, 2, 3):
        value += (block[at + count] & 0x7F) << 7 * (count - 1)
        if not block[at + count] & 0x80:
            return value, at + count + 1
    raise IndexError


def _request_to(authority: bytearray) -> bytes:
    """Return the input of a connection that only sends a GET with this encoded authority."""
    block = _GET_ROOT + authority
    return (
        PREFACE
        + _frame(_SETTINGS, 0, 0, b"")
        + _frame(_HEADERS, _END_STREAM | _END_HEADERS, 1, block)
    )


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload
