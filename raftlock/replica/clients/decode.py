"""Decodes a client's frame into typed requests, and validates them.

msgspec decodes and checks nearly every frame. If it finds any fault, the strict decoder reads the
frame again, because that one words the errors and tells a bad frame from a bad request.
"""

from collections.abc import Callable, Container, Sequence
from typing import Annotated, Any, NamedTuple, Union

from msgspec import DecodeError, Meta
from msgspec.msgpack import Decoder, encode

from raftlock.locks.operations import OPERATIONS, Route
from raftlock_wire import limits
from raftlock_wire.checks import FIELDS, GATEWAY_FIELDS, check_request
from raftlock_wire.codec import array_header, split_array, unpack
from raftlock_wire.errors import BadField, BadFrame
from raftlock_wire.requests import KeyedRequest, KeyRequest, ListWithin, Renew, Request, from_fields


class Malformed(NamedTuple):
    """A message that gets BAD_REQUEST. Its code and id are 0 if they could not be read."""

    code: int
    id: int
    field: str
    problem: str


type Message = Request | Malformed


def _decoder(kinds: Sequence[type[Request]]) -> Callable[[bytes], Any]:
    request: Any = Union[*kinds]
    # msgspec checks an array's length before it allocates, so a header cannot ask for much memory.
    length = Meta(min_length=1, max_length=limits.FRAME_MESSAGES_MAX)
    return Decoder(Annotated[tuple[request, ...], length]).decode


_SENT = [kind for kind, op in OPERATIONS.items() if op.route is not Route.INTERNAL]
_NOT_OF_CLIENTS = KeyRequest | KeyedRequest | ListWithin
_decode = _decoder([kind for kind in _SENT if not issubclass(kind, _NOT_OF_CLIENTS)])
_decode_with_keys = _decoder(_SENT)
_KEY_CODES = frozenset(kind.code for kind in _SENT if issubclass(kind, KeyRequest))


def decode_frame(
    payload: bytes, known: Container[bytes] = (), *, keys: bool = False
) -> Sequence[Message]:
    """Return the messages of a frame. Raise BadFrame unless it is an array of them.

    `known` holds encoded arrays of leases that were validated before. A renew that repeats one is
    not decoded. Without `keys`, the codes that only gateways send are unknown ones.
    """
    messages: Sequence[Message]
    try:
        messages = requests = _decode_with_keys(payload) if keys else _decode(payload)
        has_map = False
        for request in requests:
            if type(request) is not Renew or not known or request.encoded not in known:
                request.check()
                if getattr(request, "metadata", None):
                    has_map = True
        # msgspec accepts a map that has a key twice. Such a frame cannot encode to the same bytes.
        if has_map and encode(requests) != payload:
            messages = _decode_strictly(payload, keys)
    except DecodeError, UnicodeDecodeError, RecursionError, BadField:
        messages = _decode_strictly(payload, keys)
    return messages


def _decode_strictly(payload: bytes, keys: bool) -> list[Message]:
    values = unpack(payload)
    if type(values) is not tuple or not 1 <= len(values) <= limits.FRAME_MESSAGES_MAX:
        raise BadFrame(f"not an array of 1 to {limits.FRAME_MESSAGES_MAX} messages")
    messages = [_validated(value, keys) for value in values]
    if keys:
        # `check_request` knows no key requests, and those of other callers must not fail too.
        for at, encoded in enumerate(split_array(payload)):
            if messages[at].code in _KEY_CODES and messages[at].id:
                messages[at] = _key_request(messages[at], encoded)
    return messages


def _key_request(head: Message, encoded: bytes) -> Message:
    try:
        request: Request = _decode_with_keys(array_header(1) + encoded)[0]
        request.check()
    except BadField as error:
        return Malformed(head.code, head.id, error.field, error.problem)
    except (DecodeError, RecursionError) as error:
        return Malformed(head.code, head.id, "request", str(error))
    return request


def _validated(value: Any, keys: bool) -> Message:
    try:
        check_request(value, GATEWAY_FIELDS if keys else FIELDS)
    except BadField as error:
        code, request_id, *_ = (*value, 0, 0) if type(value) is tuple else (0, 0)
        return Malformed(_number(code), _number(request_id), error.field, error.problem)
    return from_fields(value)


def _number(value: Any) -> int:
    return value if type(value) is int and 0 < value <= limits.NUMBER_MAX else 0
