"""Converts between JSON and protobuf messages as etcd does."""

import asyncio
import re
from decimal import Decimal
from typing import Any

import msgspec
from google.protobuf import json_format
from google.protobuf.message import Message

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.net import limits
from raftlock.gateways.etcd.rpc import Code, RpcError

_MARK = re.compile(rb'[][{}",\\]')
_NOT_SPACE = re.compile(rb"[^ \t\r\n]")
_BASE64 = re.compile(r"[A-Za-z0-9+/_\r\n-]*+[=\r\n]*+")
"""Either alphabet, with or without padding and line breaks."""
_INTEGER = re.compile(r"[+-]?\d++")
_ROUNDED_FROM = 10**14
"""Lua's encoders write 14 digits, and revisions and lease IDs have 16."""
_DOUBLE_INTEGER_MAX = 2**53
_WATCH_START = "raftlock.etcd.WatchCreateRequest.start_revision"
_decode_json = msgspec.json.Decoder(float_hook=Decimal).decode


class Splitter:
    """Finds the objects in a body that arrives in pieces, in linear time. They need no separator."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._position = self._depth = self._marks = 0
        self._in_string = False

    def feed(self, data: bytes) -> None:
        """Add more of the body."""
        self._buffer += data

    def next(self) -> bytes | None:
        """Remove and return the next object with the space before it, or None if it is incomplete. Raise RpcError."""
        end = self._scan()
        if (end or len(self._buffer)) > limits.JSON_REQUEST_SIZE_MAX:
            raise Failure.TOO_LARGE.error()
        if end is None:
            return None
        text = bytes(self._buffer[:end])
        del self._buffer[:end]
        self._position = self._marks = 0
        return text

    def finish(self) -> None:
        """Raise RpcError if the body has ended within an object."""
        if self._depth:
            raise _malformed("unexpected EOF")

    def _scan(self) -> int | None:
        buffer = self._buffer
        while found := (_MARK if self._depth else _NOT_SPACE).search(buffer, self._position):
            mark, self._position = found[0], found.end()
            self._marks += 1
            if self._marks > limits.JSON_MARKS_MAX or self._depth > limits.JSON_DEPTH_MAX:
                raise Failure.TOO_LARGE.error()
            if not self._depth and mark != b"{":
                raise _malformed("a request must be a JSON object")
            if mark == b'"':
                self._in_string = not self._in_string
            elif mark == b"\\":
                self._position += 1
            elif not self._in_string and mark != b",":
                self._depth += 1 if mark in b"[{" else -1
                if not self._depth:
                    return self._position
        self._position = max(self._position, len(buffer))
        return None


def decode[M: Message](message_type: type[M], text: bytes) -> M:
    """Parse one object that a Splitter returned. Unknown fields are ignored. Raise RpcError."""
    message = message_type()
    try:
        fields = _checked(message.DESCRIPTOR, _decode_json(text))
        return json_format.ParseDict(fields, message, ignore_unknown_fields=True)
    except (msgspec.DecodeError, UnicodeError, json_format.ParseError) as error:
        raise _malformed(f"{error!s:.200}") from None
    except ArithmeticError:
        raise _malformed("a number is malformed or out of range") from None


def _checked(descriptor: Any, fields: object) -> dict[str, Any]:
    """Return the known fields of a message. Refuse what json_format would misread or skip."""
    if not isinstance(fields, dict):
        raise _malformed(f"a {descriptor.name} must be a JSON object")
    known: dict[str, Any] = {}
    for field in descriptor.fields:
        for name in {field.name, field.json_name}:
            value = fields.get(name)
            if field.is_repeated and isinstance(value, list):
                known[name] = [_checked_value(field, item) for item in value]
            elif value is not None:
                known[name] = _checked_value(field, value)
    return known


def _checked_value(field: Any, value: object) -> object:
    match field.type, value:
        case field.TYPE_MESSAGE, _:
            return _checked(field.message_type, value)
        case field.TYPE_BYTES, _ if not (isinstance(value, str) and _BASE64.fullmatch(value)):
            raise _malformed(f"the field {field.name} must be a string in base64")
        case field.TYPE_ENUM, str() as name if not _INTEGER.fullmatch(name):
            if name not in (names := field.enum_type.values_by_name):
                raise _malformed(f"the field {field.name} must be one of {', '.join(names)}")
        case field.TYPE_INT64 | field.TYPE_UINT64 | field.TYPE_ENUM, (str() | Decimal()) as number:
            if isinstance(number, Decimal) or not _INTEGER.fullmatch(number):
                return _integer(field, Decimal(number))
    return value


def _integer(field: Any, number: Decimal) -> int:
    """Return the integer that was written with a point or an exponent, unless digits may be missing."""
    if not number.is_finite() or number != number.to_integral_value():
        raise _malformed(f"the field {field.name} must be an integer")
    if abs(number) < _DOUBLE_INTEGER_MAX:
        missing_digits = int(number.as_tuple().exponent)
        if abs(number) < _ROUNDED_FROM or missing_digits <= 0:
            return int(number)
        if field.full_name == _WATCH_START:
            # The earliest revision that rounds to it. The watch may repeat events, but misses none.
            return int(number - 5 * 10 ** (missing_digits - 1))
    raise _malformed(
        f"raftlock: the field {field.name} is {number!s:.40}, which may have been rounded;"
        " send it as the string of digits that you received"
    )


async def to_fields(message: Message) -> dict[str, Any]:
    """Return a message's JSON object.

    Zero values are left out, which is a matter of safety: Patroni and tooz take `"TTL": "0"` for a live lease.
    """
    if message.ByteSize() <= limits.JSON_SLICE_SIZE:
        return _to_fields(message)
    # json_format is pure Python, and a large range would stall every other call.
    await asyncio.sleep(0)
    fields: dict[str, Any] = {}
    for field, value in message.ListFields():
        if field.type != field.TYPE_MESSAGE:
            fields |= _to_fields(type(message)(**{field.name: value}))
        elif not field.is_repeated:
            fields[field.name] = await to_fields(value)
        else:
            items = fields[field.name] = []
            for count, item in enumerate(value, 1):
                items.append(await to_fields(item))
                if count % limits.MESSAGES_PER_TURN == 0:
                    await asyncio.sleep(0)
    return fields


def _to_fields(message: Message) -> dict[str, Any]:
    return json_format.MessageToDict(message, preserving_proto_field_name=True)


def _malformed(why: str) -> RpcError:
    return RpcError(Code.INVALID_ARGUMENT, why)
