"""Converts between JSON and protobuf messages as etcd does."""

import asyncio
import re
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
        fields = msgspec.json.decode(text)
        _check(message.DESCRIPTOR, fields)
        return json_format.ParseDict(fields, message, ignore_unknown_fields=True)
    except (msgspec.DecodeError, UnicodeError, json_format.ParseError) as error:
        raise _malformed(f"{error!s:.200}") from None


def _check(descriptor: Any, fields: object) -> None:
    """Refuse what json_format would misread: it skips characters that are not base64, and takes a list for a message."""
    if not isinstance(fields, dict):
        raise _malformed(f"a {descriptor.name} must be a JSON object")
    for field in descriptor.fields:
        for name in {field.name, field.json_name}:
            if (value := fields.get(name)) is None:
                continue
            for item in value if field.is_repeated and isinstance(value, list) else (value,):
                if field.type == field.TYPE_MESSAGE:
                    _check(field.message_type, item)
                elif field.type == field.TYPE_BYTES and not (
                    isinstance(item, str) and _BASE64.fullmatch(item)
                ):
                    raise _malformed(f"the field {name} must be a string in base64")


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
