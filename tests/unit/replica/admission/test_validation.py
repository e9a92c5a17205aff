"""A node accepts, refuses or disconnects exactly as the strict decoder and `check_request` say.

The node decodes frames straight into typed requests, with another msgpack library than the one that
defines the protocol's dialect. These tests send it valid, borderline and damaged frames, and
compare what it answers with that definition.
"""

import random
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

import msgpack
import pytest
from msgspec.structs import fields

from raftlock.locks.operations import OPERATIONS
from raftlock.replica.admission.local import is_local
from raftlock.replica.jobs.queries import RecordsRunner
from raftlock.upgrade.forwarding import LINKS_SINCE
from raftlock_wire import limits
from raftlock_wire.checks import FIELDS, GATEWAY_FIELDS, check_request
from raftlock_wire.codec import array_header, pack, unpack
from raftlock_wire.errors import BadField, BadFrame
from raftlock_wire.keys import Int64
from raftlock_wire.messages import Event, Op
from raftlock_wire.requests import TYPES, KeyRequest, Number, from_fields
from raftlock_wire.status import Status
from tests.unit.replica.clients.test_links import remembered
from tests.unit.replica.kit import Message, Nodes
from tests.unit.wire import document, samples
from tests.unit.wire.samples import USUAL, longest, signed
from tests.verification.fuzz.wire import check_snapshot

DOCUMENT = document.read()
NONCE = b"n" * limits.NONCE_SIZE
NAMES_SESSION = (Op.ACQUIRE, Op.CANCEL, Op.KEEP_ALIVE, Op.CLOSE_SESSION)
KEY_CODES = {code for code, kind in TYPES.items() if issubclass(kind, KeyRequest)}
FREQUENT = (Op.ACQUIRE, Op.RELEASE, Op.RENEW, Op.KEEP_ALIVE)


def encoded_map(*pairs: tuple[Any, Any]) -> bytes:
    """Encode a map whose keys may repeat."""
    return b"\xde" + len(pairs).to_bytes(2) + b"".join(pack(k) + pack(v) for k, v in pairs)


WRONG_TYPES = [
    *map(pack, (None, True, False, 0, 1, -1, 1.0, 5.0, float("nan"), 1 << 53, (1 << 64) - 1)),
    *map(pack, ("", "5", "\x00", b"", b"r", (), ((),), {}, {"k": "v"})),
    pack(msgpack.ExtType(5, b"x")),
    pack(msgpack.Timestamp(1)),
    b"\xa2\xc3\x28",  # not UTF-8
    b"\xa3\xed\xa0\x80",  # a surrogate
    b"\xc1",  # reserved by msgpack
    b"\xdd\xff\xff\xff\xff",  # announces 2^32-1 elements
    b"\xdf\xff\xff\xff\xff",
    b"\xdc\x10\x01" + b"\xc0" * 4_097,
    *(b"\x91" * depth + b"\x01" for depth in (30, 1_000, 1_100, 50_000)),
]
"""Encoded values to try in every field."""
METADATA = [
    encoded_map(("k", "v"), ("k", "v")),
    encoded_map(("k", "v"), ("j", "v"), ("k", "w")),
    encoded_map(("k", "x" * 2_000), ("k", "")),
    encoded_map(("k", 1), ("k", "v")),
    b"\x82\xa1k\xa0\xd9\x01k\xa0",  # one key in two encodings
    encoded_map(*[("k", "v")] * (limits.METADATA_KEYS_MAX + 1)),
    *(pack({str(key): "" for key in range(limits.METADATA_KEYS_MAX + more)}) for more in (0, 1)),
    *map(pack, ({"k": b"v"}, {b"k": "v"}, {1: "v"}, {"k": None}, {"k": {}}, {"": ""})),
    *(pack({"k": "🔒" * 254 + "x" * more}) for more in range(5)),
    *(longest({"k": "x" * size}) for size in range(1_016, 1_021)),
]


def borderline(field: document.Field) -> list[bytes]:
    """Return encoded values on both sides of each of a field's limits."""
    edges = [edge + step for span in field.ranges for edge in span for step in (-1, 0, 1)]
    values: list[Any] = []
    if "int" in field.types:
        values += edges
    if "bin" in field.types:
        values += [bytes(size) for size in edges]
    if "text" in field.types:
        for size in (size for size in edges if 0 <= size < 10_000):
            for letter in "xé€🔒":
                count, rest = divmod(size, len(letter.encode()))
                values.append(letter * count + "x" * rest)
    found = [pack(value) for value in values]
    if field.name == "metadata":
        found += METADATA
    if field.name == "leases":
        resource, token = DOCUMENT.requests[Op.RELEASE].fields
        leases = [
            *(b"\x92" + value + b"\x01" for value in (*borderline(resource), *WRONG_TYPES)),
            *(b"\x92\xa1r" + value for value in (*borderline(token), *WRONG_TYPES)),
            *map(pack, ((), ("r",), ("r", 1, 1), {"r": 1}, "r1")),
        ]
        found += [b"\x92\x92\xa1q\x01" + lease for lease in leases]
        found += [pack([("r", 1)] * (limits.RENEW_ITEMS_MAX + more)) for more in (0, 1)]
    return found


def elements(op: Op, request_id: int, session: int) -> list[bytes]:
    """Return the encoded elements of a valid request."""
    code, _, *values = USUAL[op]
    if op in NAMES_SESSION:
        values[0] = session
    return [pack(value) for value in (code, request_id, *values)]


def array(items: list[bytes]) -> bytes:
    """Return an array of encoded values."""
    return array_header(len(items)) + b"".join(items)


def variants(op: Op, request_id: int, session: int) -> Iterator[bytes]:
    """Yield a request with each element replaced by each odd value, and with other lengths."""
    valid = elements(op, request_id, session)
    for at, field in enumerate((None, None, *DOCUMENT.requests[op].fields)):
        for value in (*WRONG_TYPES, *(borderline(field) if field else ())):
            yield array([*valid[:at], value, *valid[at + 1 :]])
    for code in (float(op), Op.EXPIRE_LOCK - 1, *(code for code in Op if code >= Op.EXPIRE_LOCK)):
        yield array([pack(code), *valid[1:]])
    for length in range(len(valid) + 1):
        yield array(valid[:length])
    for extra in ([None], [""], ["why"], ["why", "why"]):
        yield array([*valid, *map(pack, extra)])
    yield longest(unpack(array(valid)))
    yield signed(unpack(array(valid)))


class Client:
    """A connection with a session. It reconnects when the node closes it."""

    def __init__(self, *, on_follower: bool) -> None:
        self.nodes = Nodes(3 if on_follower else 1)
        leader = self.nodes.lead()
        self.nodes.run(5)
        self.node = self.nodes.follower() if on_follower else leader
        self.conn = self.nodes.connect(self.node)
        opening = (int(Op.OPEN_SESSION), 1, NONCE, limits.SESSION_TTL_MS_MAX)
        self.session: int = self.nodes.ask(self.conn, opening)[3]

    def check(self, payload: bytes) -> None:
        """Send a frame, and compare the node's reaction with the definition."""
        nodes = self.nodes
        if self.conn in nodes.closed:
            self._reconnect()
        nodes.send_bytes(self.conn, payload)
        try:
            requests = self._requests(payload)
        except BadFrame as error:
            nodes.until(lambda: self.conn in nodes.closed, ms=20)
            ((*goodbye, text),) = self._received()
            assert goodbye == [0, Event.GOODBYE, "bad_frame"], payload[:200]
            assert str(error) in ("", text), payload[:200]
            return

        received: list[Message] = []

        def all_answered() -> bool:
            while nodes.record_jobs:
                page = RecordsRunner(None).run(nodes.record_jobs.pop())
                nodes.replicas[self.node].audit_queries.done(page)
            received.extend(self._received())
            return len(received) >= len(requests) or self.conn in nodes.closed

        nodes.until(all_answered)
        assert self.conn not in nodes.closed, payload[:200]
        assert sorted(answer[0] for answer in received) == sorted(map(id_of, requests))
        self._check_refusals(requests, list(filter(is_from_validation, received)))

    def _reconnect(self) -> None:
        self.conn = self.nodes.connect(self.node)
        self.nodes.ask(self.conn, (int(Op.ATTACH), 1, self.session, NONCE))

    def _requests(self, payload: bytes) -> Sequence[Any]:
        """Return a frame's requests. Raise BadFrame, with the goodbye's text if that is defined."""
        requests = unpack(payload)
        if type(requests) is not tuple or not requests:
            raise BadFrame(f"not an array of 1 to {limits.FRAME_MESSAGES_MAX} messages")
        return requests

    def _check_refusals(self, requests: Sequence[Any], refusals: list[Message]) -> None:
        expected = [answer for request in requests if (answer := refusal(request))]
        if self.node != self.nodes.leader():
            expected += self._repeated_ids(requests)
        assert sorted(refusals) == sorted(expected)

    def _repeated_ids(self, requests: Sequence[Any]) -> list[Message]:
        """Return a follower's refusals of the requests that it would forward under an id in use."""
        valid = [from_fields(request) for request in requests if not refusal(request)]
        ids = [
            request.id
            for request in valid
            if not is_local(request)
            and not (OPERATIONS[type(request)].in_session and request.session != self.session)
        ]
        problem = "{} is the id of an unanswered request: give each request its own"
        return [
            (request_id, Status.BAD_REQUEST, False, "request_id", problem.format(request_id))
            for at, request_id in enumerate(ids)
            if request_id in ids[:at]
        ]

    def _received(self) -> list[Message]:
        """Return the answers and goodbyes since the last call. Other events are of no interest."""
        return [
            message
            for message in self.nodes.took(self.conn)
            if message[0] or message[1] in (Status.BAD_REQUEST, Event.GOODBYE)
        ]

    def check_replicas_agree(self) -> None:
        """The leader applies what it admitted, and followers what they decode from the log."""
        replicas = self.nodes.replicas.values()
        self.nodes.until(lambda: len({replica.table.digest() for replica in replicas}) == 1)


class LinkClient(Client):
    """The same on a gateway's link."""

    def __init__(self, role: str) -> None:
        super().__init__(on_follower=role != "leader")
        if role == "old leader":
            self.nodes.replicas[self.node].link_made(self.nodes.leader(), LINKS_SINCE - 1)
        self._reconnect()

    def _reconnect(self) -> None:
        self.conn = self.nodes.connect(self.node, greet=False, gateway=True)
        assert self.nodes.ask(self.conn, USUAL[Op.LINK])[1] == Status.OK

    def _requests(self, payload: bytes) -> Sequence[Any]:
        with suppress(BadFrame):
            match unpack(payload):
                case (tuple(senders), tuple(requests)) if all(map(is_sender, senders)):
                    if 0 < len(senders) == len(requests) == len(set(map(id_of, requests))):
                        return requests
        raise BadFrame("")

    def _check_refusals(self, requests: Sequence[Any], refusals: list[Message]) -> None:
        """Only their types define key requests, so the valid ones are listed here."""
        refused = {answer[0]: answer for answer in refusals}
        for request in requests:
            answer = refused.get(id_of(request))
            if id_of(request) and type(request[0]) is int and request[0] in KEY_CODES:
                assert (answer is None) == is_valid_key_request(request), request
            else:
                assert answer == refusal(request, GATEWAY_FIELDS)

    def check_replicas_agree(self) -> None:
        """No node is left with a sender, and what they have stored survives a snapshot."""
        super().check_replicas_agree()
        assert remembered(self.nodes) == []
        check_snapshot(self.nodes.table())


def is_sender(value: Any) -> bool:
    """Return whether a value may be an element of a link's senders."""
    match value:
        case (str(principal), str(address)):
            return (
                len(principal) <= limits.PRINCIPAL_SIZE_MAX
                and len(address) <= limits.ADDRESS_SIZE_MAX
            )
    return value is None


def is_valid_key_request(request: Message) -> bool:
    """Judge the key requests that these tests send, or make by changing a code."""
    match request:
        case (Op.REPORT_REFUSAL, _, str(reason), str(why)):
            return bool(re.fullmatch("[a-z_]{1,32}", reason)) and len(why) <= limits.REASON_SIZE_MAX
        case (Op.REPORT_ACCESS, _, str(name), str(fingerprint), bool()):
            return bool(
                re.fullmatch(r"[\w.:-]{0,128} [0-9a-f]{1,64}", f"{name} {fingerprint}", re.ASCII)
            )
        case (code, _, int()):
            return [field.type for field in fields(TYPES[code])][1:] in ([Number], [Int64])
    return request[0] in (Op.LIST_LEASES, Op.ACK_KEY_EVENTS) and len(request) == 2


def id_of(request: Any) -> int:
    """Return the id under which a request is answered: 0 if it has no valid one."""
    request_id = request[1] if type(request) is tuple and len(request) > 1 else 0
    return request_id if type(request_id) is int and 0 < request_id <= limits.NUMBER_MAX else 0


def refusal(request: Any, known: Any = FIELDS) -> Message | None:
    """Return the answer that the definition gives to a malformed request."""
    try:
        check_request(request, known)
    except BadField as error:
        return (id_of(request), Status.BAD_REQUEST, False, error.field, error.problem)
    return None


def is_from_validation(answer: Message) -> bool:
    """Return whether an answer refuses a request for its form, whatever the node's state."""
    if answer[1:3] != (Status.BAD_REQUEST, False):
        return False
    stateful = (
        "is not attached",
        "HELLO was answered",
        "is open on this connection",
    )
    return not any(words in answer[4] for words in stateful)


EITHER_ROLE = pytest.mark.parametrize("on_follower", [False, True], ids=["leader", "follower"])


@pytest.mark.parametrize("op", USUAL, ids=lambda op: op.name)
def test_every_odd_value_in_every_field_is_judged_as_defined(op: Op) -> None:
    """Each request is alone in its frame, and is sent twice: a leader remembers valid renewals."""
    client = Client(on_follower=False)

    for request in variants(op, 7, client.session):
        client.check(array([request]))
        client.check(array([request]))


@EITHER_ROLE
@pytest.mark.parametrize("op", FREQUENT, ids=lambda op: op.name)
def test_an_odd_request_does_not_affect_the_valid_ones_in_its_frame(
    op: Op, on_follower: bool
) -> None:
    """Unless it is not msgpack as the protocol allows it: that closes the connection."""
    client = Client(on_follower=on_follower)
    before = array(elements(Op.RELEASE, 70, client.session))
    after = array(elements(Op.ACQUIRE, 71, client.session))

    for request in variants(op, 7, client.session):
        client.check(array([before, request, after]))

    client.check_replicas_agree()


@EITHER_ROLE
def test_random_and_damaged_frames_are_judged_as_defined(on_follower: bool) -> None:
    """Frames of several requests, half of them with a byte changed, added or removed."""
    rng = random.Random(int(on_follower))
    client = Client(on_follower=on_follower)
    # The others change the members or end the session, after which requests go unanswered.
    ops = (*FREQUENT * 3, Op.GET, Op.LIST, Op.CHECK, Op.CANCEL, Op.CHANGE_TTL, Op.NODE_STATUS)
    odd = {op: [r for r in variants(op, 7, client.session) if len(r) < 2_000] for op in set(ops)}

    for _ in range(1_000):
        requests = [
            rng.choice(odd[op]) if rng.random() < 0.2 else array(elements(op, at, client.session))
            for at, op in enumerate(rng.choices(ops, k=rng.randint(1, 5)), 100)
        ]
        payload = array(requests)
        if rng.random() < 0.5:
            at = rng.randrange(len(payload))
            payload = (
                payload[:at] + rng.randbytes(rng.randint(0, 1)) + payload[at + rng.randint(0, 1) :]
            )
        client.check(payload)

    client.check_replicas_agree()


@EITHER_ROLE
def test_the_frames_of_the_wire_vectors_are_judged_as_defined(on_follower: bool) -> None:
    """They include frames that are no array, empty, too long, or followed by more bytes."""
    client = Client(on_follower=on_follower)

    for requests in samples.GOOD.values():
        for encode in (pack, longest, signed):
            client.check(encode(requests))
    for bad in samples.bad_frames():
        client.check(bad.payload)


@EITHER_ROLE
def test_a_repeated_id_is_refused_only_where_it_would_be_forwarded(on_follower: bool) -> None:
    """A malformed, a local and an unattached request do not use up their id."""
    client = Client(on_follower=on_follower)
    unforwarded = [(Op.RELEASE, 7), (Op.NODE_STATUS, 7), (Op.KEEP_ALIVE, 7, client.session + 1)]

    client.check(pack([*unforwarded, *[(Op.RELEASE, 7, "r", 1)] * 3]))


def test_a_frame_may_have_as_many_requests_as_the_limit_and_no_more() -> None:
    """The requests are valid, so only their number can be refused."""
    client = Client(on_follower=False)

    for count in (limits.FRAME_MESSAGES_MAX, limits.FRAME_MESSAGES_MAX + 1):
        client.check(pack([(int(Op.RELEASE), n + 1, "r", 1) for n in range(count)]))


# Links

ON_A_LINK = pytest.mark.parametrize("role", ["leader", "follower", "old leader"])
ANN = pack(("ann", "192.0.2.8:1"))
REPORT = (Op.REPORT_REFUSAL, 7, "access_key", "why")


@ON_A_LINK
def test_every_odd_sender_is_judged_as_defined(role: str) -> None:
    """Those that are accepted get a lock, which takes them through the log and into the table."""
    client = LinkClient(role)
    sizes = (limits.PRINCIPAL_SIZE_MAX, limits.ADDRESS_SIZE_MAX)
    texts = [pack(letter * (size + more)) for letter in "x🔒" for size in sizes for more in (0, 1)]
    senders = [
        *WRONG_TYPES,
        *(array([value, pack("host")]) for value in (*WRONG_TYPES, *texts)),
        *(array([pack("ann"), value]) for value in (*WRONG_TYPES, *texts)),
    ]

    for n, sender in enumerate(senders):
        acquire = (Op.ACQUIRE, 8, client.session, n, 1, f"r{n}", "me", 60_000, 0, None)
        client.check(array([array([sender, sender]), pack([REPORT, acquire])]))
    for payload in (*WRONG_TYPES, *samples.bad_link_frames().values()):
        client.check(payload)

    client.nodes.run(limits.REFUSALS_EVERY_MS + 100)
    client.check_replicas_agree()


@ON_A_LINK
def test_every_odd_report_of_a_refusal_is_judged_as_defined(role: str) -> None:
    """Each of its elements is replaced in turn, and one is added."""
    client = LinkClient(role)
    sizes = (32, 33, limits.REASON_SIZE_MAX, limits.REASON_SIZE_MAX + 1)
    texts = ["A", "a b", "a\n", *("a" * size for size in sizes)]
    valid = list(map(pack, REPORT))

    for at in range(len(valid) + 1):
        for value in (*WRONG_TYPES, *map(pack, texts)):
            report = array([*valid[:at], value, *valid[at + 1 :]])
            client.check(array([array([ANN]), array([report])]))

    client.check_replicas_agree()


@ON_A_LINK
def test_an_odd_request_on_a_link_does_not_affect_other_senders(role: str) -> None:
    """Every request is tried as it should be, and the frequent ones with every odd value."""
    client = LinkClient(role)
    senders = array([pack(None), ANN, pack(("bob", "192.0.2.9:1"))])
    before = array(elements(Op.RELEASE, 70, client.session))
    after = pack((Op.LIST_LEASES, 71))
    odd = [request for op in FREQUENT for request in variants(op, 7, client.session)]
    keyed = list(map(pack, (Op.ACQUIRE_KEYED, 7, NONCE, [("r", 1, 1)], "me", 100, 0, None)))
    odd += [
        array([*keyed[:at], value, *keyed[at + 1 :]])
        for at in range(len(keyed))
        for value in (*WRONG_TYPES, *METADATA)
    ]

    for request in (*odd, *(array(elements(op, 7, client.session)) for op in USUAL)):
        client.check(array([senders, array([before, request, after])]))

    client.check_replicas_agree()
