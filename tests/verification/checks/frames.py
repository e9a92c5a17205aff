"""Reads the requests in clients' and links' frames, each with its sender."""

from collections.abc import Iterator
from typing import Any

from raftlock.replica import peer_messages
from raftlock_wire.codec import unpack
from raftlock_wire.link import Sender
from tests.verification.model import Request

type Sent = tuple[Sender, Request]


def requests_in(payload: bytes, own: Sender, *, is_link: bool) -> list[Sent]:
    """Return the requests of a frame from the connection of `own`."""
    if not is_link:
        return [(own, request) for request in unpack(payload)]
    pairs = zip(*unpack(payload), strict=True)
    return [(Sender(*stated) if stated else own, request) for stated, request in pairs]


def forwarded_in(payload: bytes) -> Iterator[Sent]:
    """Yield the requests that a peer's frame forwards, if any."""
    if payload[1] in (peer_messages.FORWARD, peer_messages.FORWARD_LINK):
        message: Any = peer_messages.decode(payload)
        is_link = payload[1] == peer_messages.FORWARD_LINK
        for _, principal, address, frame in message[1]:
            yield from requests_in(frame, Sender(principal, address), is_link=is_link)
