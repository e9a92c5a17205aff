"""Finds a client's address behind a trusted proxy, from a PROXY protocol header or X-Forwarded-For."""

import asyncio
import re
import socket
import struct
from collections.abc import Sequence
from ipaddress import ip_address
from typing import NamedTuple

from raftlock.transport.hosts import Networks, ip_of, unmapped

HEADER_SIZE_MAX = 4_096
"""Version 2 allows 64 KiB of extensions. Load balancers send a few hundred bytes at most."""
PEEK_AGAIN_S = 0.01
"""The pause before looking for the rest of a header. Proxies send it in one piece."""
HOPS_MAX = 16
"""The entries of X-Forwarded-For that are examined, from the right."""

_V1, _V2 = b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"
_V1_SIZE_MAX = 107
_V1_LINE = re.compile(r"PROXY TCP[46] (\S+) \S+ ([0-9]{1,5}) [0-9]{1,5}")
_V2_HEAD = struct.Struct("!12xBBH")
_V2_LOCAL, _V2_PROXY = 0x20, 0x21
_V2_SOURCES = {0x11: struct.Struct("!4s4xH2x"), 0x21: struct.Struct("!16s16xH2x")}
"""The source address and port, for TCP over IPv4 and over IPv6."""
_WITH_PORT = re.compile(r"(\[.*\]|[0-9.]+):([0-9]{1,5})")


class BadHeader(ValueError):
    """A PROXY protocol header is malformed."""


class Header(NamedTuple):
    """The start of a connection from a trusted proxy."""

    size: int
    """0 if there is no header."""
    address: str = ""
    """The client's host:port, or "" if the proxy connects for itself, as in a health check."""


class Proxied:
    """A protocol whose connection may come through a proxy."""

    stated_address = ""
    """The client's host:port, if a trusted proxy stated one. It is set before `connection_made`."""


def parse_header(data: bytes) -> Header | None:
    """Parse a connection's first bytes. Return None if more are needed, or raise BadHeader."""
    if data.startswith(_V1):
        return _version_1(data)
    if data.startswith(_V2):
        return _version_2(data)
    # No frame, TLS record or HTTP request begins like a header.
    return None if _V1.startswith(data) or _V2.startswith(data) else Header(0)


def _version_1(data: bytes) -> Header | None:
    line, end, _ = data[:_V1_SIZE_MAX].partition(b"\r\n")
    if not end:
        if len(data) >= _V1_SIZE_MAX:
            raise BadHeader(f"it has no CRLF within {_V1_SIZE_MAX} bytes")
        return None
    size = len(line + end)
    if line.startswith(b"PROXY UNKNOWN"):
        return Header(size)
    found = _V1_LINE.fullmatch(line.decode(errors="replace"))
    if found is None or not (address := _address(found[1], found[2])):
        raise BadHeader("it is not `PROXY TCP4|TCP6 SOURCE DESTINATION PORT PORT`")
    return Header(size, address)


def _version_2(data: bytes) -> Header | None:
    if len(data) < _V2_HEAD.size:
        return None
    command, family, length = _V2_HEAD.unpack_from(data)
    size = _V2_HEAD.size + length
    if command not in (_V2_LOCAL, _V2_PROXY):
        raise BadHeader(f"its version and command are {command:#04x}")
    if size > HEADER_SIZE_MAX:
        raise BadHeader(f"it has {size} bytes, and at most {HEADER_SIZE_MAX} are allowed")
    if len(data) < size:
        return None
    source = _V2_SOURCES.get(family)
    if command == _V2_LOCAL or source is None:
        return Header(size)
    if length < source.size:
        raise BadHeader("it is too short for its addresses")
    packed, port = source.unpack_from(data, _V2_HEAD.size)
    return Header(size, f"{unmapped(ip_address(packed))}:{port}")


async def read_header(sock: socket.socket) -> Header | None:
    """Consume a non-blocking socket's header, if any, and nothing else. Return None if it closes first."""
    await _readable(sock)
    while data := sock.recv(HEADER_SIZE_MAX, socket.MSG_PEEK):
        if (header := parse_header(data)) is not None:
            sock.recv(header.size)
            return header
        await asyncio.sleep(PEEK_AGAIN_S)
    return None


async def _readable(sock: socket.socket) -> None:
    loop, ready, descriptor = asyncio.get_running_loop(), asyncio.Event(), sock.fileno()
    loop.add_reader(descriptor, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(descriptor)


def forwarded_for(sender: str, headers: Sequence[str], trusted: Networks) -> str:
    """Return the client's host:port from X-Forwarded-For headers, or "" if they name none that counts.

    Each proxy appends the address that it was reached from, and a client can write anything before
    that. An entry therefore counts only if the hop to its right, at first `sender`, is trusted.
    """
    client = ""
    for entry in ",".join(headers).rsplit(",", HOPS_MAX)[::-1]:
        if (client or sender).rpartition(":")[0] not in trusted:
            break
        found = _WITH_PORT.fullmatch(entry.strip())
        address = _address(found[1], found[2]) if found else _address(entry.strip(), "0")
        if not address:
            break
        client = address
    return client


def _address(host: str, port: str) -> str:
    # The zone of an IPv6 address is free text, which must not reach the audit log.
    ip = None if "%" in host else ip_of(host)
    return "" if ip is None or int(port) > 65_535 else f"{unmapped(ip)}:{int(port)}"
