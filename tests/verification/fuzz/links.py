"""The fuzz target for the frames of a gateway's link, from admission to the leader's log."""

from typing import Any

from raftlock.locks import VERSIONS, LockTable
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.decode import Malformed, decode_frame
from raftlock.replica.clients.frames import Frame
from raftlock.replica.leader.batcher import Batcher
from raftlock.upgrade.forwarding import Aliases
from raftlock_wire import requests as r
from raftlock_wire.codec import pack
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NO_NODE
from raftlock_wire.invariant import InvariantViolation, check
from raftlock_wire.link import Sender, unwrap, wrap
from raftlock_wire.own import pack_own
from tests.verification.fuzz.judge import Target
from tests.verification.fuzz.keys import KEY_REQUESTS
from tests.verification.fuzz.wire import NESTED_MEMORY, REQUESTS, TOKEN, check_snapshot


def _admitted(data: bytes) -> tuple[ClientConnection, Frame]:
    """Return a link that has received a frame, and that frame without what no node forwards."""
    link = ClientConnection(node=NO_NODE, conn_id=1, principal="gateway", address="host")
    link.is_link = True
    senders, payload = unwrap(data)
    frame = Frame(payload, decode_frame(payload, keys=True))
    link.stated(frame.requests, senders)
    frame.drop(one for one in frame.requests if isinstance(one, Malformed | r.MemberRequest))
    frame.repack()
    return link, frame


def _stated(link: ClientConnection, requests: Any) -> list[tuple[Sender, bytes]]:
    return [(link.sender_of(one.id), pack_own(one)) for one in requests]


def _check_forwarded(link: ClientConnection, frame: Frame) -> None:
    """Check that a leader of either release reads the same requests of the same senders."""
    expected = _stated(link, frame.requests)
    senders = [link.senders[request.id] for request in frame.requests]
    try:
        remote, forwarded = _admitted(wrap(senders, frame.payload))
        aliased = [
            (Sender(principal, address), pack_own(one))
            for _, principal, address, payload in Aliases[int](lambda: 1).frames(
                0, link.by_sender(frame.requests)
            )
            for one in decode_frame(payload, keys=True)
        ]
    except BadFrame as error:
        raise InvariantViolation(f"a leader refuses what was forwarded: {error}") from error
    check(_stated(remote, forwarded.requests) == expected == aliased, "forwarding changes nothing")


def _link_frame(data: bytes) -> bytes:
    """Forward, log and apply the requests that pass validation, and return the answers."""
    link, frame = _admitted(data)
    if frame.requests:
        _check_forwarded(link, frame)
    batcher, table = Batcher(), LockTable()
    table.apply(1, 0, 0, (("", "", r.Genesis(0, TOKEN, 60_000), r.SetVersion(0, max(VERSIONS))),))
    table.apply(2, 0, 0, ((*link.sender, r.OpenSession(1, b"1" * 16, 10_000)),))
    batcher.add(link, frame.logged, frame.encode_logged(), sheddable=0)
    groups = table.decode(batcher.take().data)
    logged = [(Sender(*group[:2]), pack_own(one)) for group in groups for one in group[2:]]
    check(logged == _stated(link, frame.logged), "each command is logged under its sender")
    applied = table.apply(3, 1_000, 1_000, groups)
    check_snapshot(table)
    return pack_own(applied.answers)


def _seeds() -> list[bytes]:
    senders = (Sender("ann", "192.0.2.8:1"), None, Sender("", ""), Sender("jwt:a:ä", "[::1]:2"))
    unique = {request[1] + 100: request for request in REQUESTS}
    encoded = [
        *(pack((code, number, *rest)) for number, (code, _, *rest) in unique.items()),
        pack_own(r.AcquireKeyed(99, bytes(16), (r.Claim("order:1", 1, 1),), "me", 100, 900, None)),
        *map(pack_own, KEY_REQUESTS),
    ]
    return [
        wrap(senders, b"\x94" + b"".join(encoded[at : at + 4])) for at in range(len(encoded) - 3)
    ]


LINK_TARGET = Target(
    name="link-frame", seeds=_seeds, run=_link_frame, refuses=(BadFrame,), tree="msgpack",
    memory_flat=NESTED_MEMORY, steps_per_byte=400, steps_flat=400_000, memory_per_byte=400,
)  # fmt: skip
