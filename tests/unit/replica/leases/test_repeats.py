"""A frame says the same whether its renew requests are known or not, and what is no frame stays none."""

from collections.abc import Collection
from typing import Any
from unittest.mock import patch

from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftlock.replica.admission import classify
from raftlock.replica.leases import repeats
from raftlock.replica.leases.repeats import is_repeat
from raftlock_wire.codec import pack
from raftlock_wire.errors import BadFrame
from raftlock_wire.limits import NUMBER_MAX
from raftlock_wire.messages import Op
from tests.properties import examples

RENEW = int(Op.RENEW)
FEW = (("a", 1), ("é", 300))
MANY = tuple((f"lease:{n}", NUMBER_MAX - n) for n in range(40))
KNOWN = {pack(FEW), pack(MANY)}

ids = st.sampled_from([1, 2, 10, 127, 128, 70_000, NUMBER_MAX, NUMBER_MAX + 1, 0, -1, True, 1.0])
lists = st.sampled_from([FEW, FEW, MANY, FEW[:1], (), (("a", 1), ("é", 300.0))])
requests = st.one_of(
    st.tuples(st.just(RENEW), ids, lists),
    st.tuples(st.sampled_from([RENEW, float(RENEW), int(Op.KEEP_ALIVE)]), ids, lists),
    st.tuples(st.just(RENEW), ids, lists, st.none()),
    st.tuples(st.just(int(Op.RELEASE)), ids, st.just("r"), st.just(1)),
)
splices = st.lists(
    st.tuples(st.integers(0, 40), st.integers(0, 2), st.binary(max_size=2)), max_size=2
)


def sorted_out(payload: bytes, known: Collection[bytes]) -> Any:
    """Return what the door makes of a frame, with all leases decoded; or why it is none."""
    try:
        decoded = classify.decode_frame(payload, known)
    except BadFrame as error:
        return str(error)
    found = classify.sort_out(payload, decoded, None, 10, "queue")
    work = classify.work(decoded, found.others)
    found.others = [(*r[:2], tuple(r[2])) if is_repeat(r) else r for r in found.others]
    return found, work


@settings(max_examples=examples(400))
@given(st.lists(requests, min_size=1, max_size=3), splices)
@example([(RENEW, 1, FEW)], [(99, 0, b"\xc0")])  # a byte behind the frame
@example([(RENEW, 1, FEW)], [(0, 1, b"\x92")])  # a request is missing
@example([(RENEW, 1, FEW), (RENEW, 1, FEW)], [])
@example([(RENEW, 1, FEW), (RENEW, NUMBER_MAX + 1, FEW)], [])
@example([(RENEW, 1, FEW)], [(3, 1, b"\xcc\x00")])  # the id 0, in two bytes
@example([(RENEW, 1, FEW), (RENEW, 2, "x")], [(18, 1, b"\xff")])  # no UTF-8 beside it
@example([(RENEW, 1, FEW), 1], [(16, 0, b"\x91" * 1_024)])  # too deep, by the frame's own array
def test_a_frame_says_the_same_whatever_is_known(
    frame: list[Any], spliced: list[tuple[int, int, bytes]]
) -> None:
    """The same requests, refusals, work and errors, also of frames in which some bytes were replaced."""
    payload = bytearray(pack(frame))
    for at, size, other in spliced:
        payload[at : at + size] = other

    with patch.object(repeats, "REQUEST_SIZE_MIN", 1):
        assert sorted_out(bytes(payload), KNOWN) == sorted_out(bytes(payload), ())


def test_known_leases_are_not_decoded_at_the_door() -> None:
    """Also beside other requests in one frame."""
    payload = pack([(RENEW, 300, MANY), (RENEW, 2, MANY[1:])])

    decoded = classify.decode_frame(payload, KNOWN)
    found = classify.sort_out(payload, decoded, None, 10, "queue")
    classify.work(decoded, found.others)

    assert (list(map(is_repeat, found.others)), vars(decoded[0][2])) == (
        [True, False],
        {"encoded": pack(MANY)},
    )


def test_a_frame_of_small_requests_is_not_looked_through() -> None:
    """Nearly all load is such frames."""
    payload = pack([(int(Op.RELEASE), n, "r" * 128, NUMBER_MAX) for n in range(1, 257)])

    with patch.object(repeats, "split_array", side_effect=AssertionError):
        assert len(classify.decode_frame(payload, KNOWN)) == 256
