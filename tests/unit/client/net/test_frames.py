"""What a client asks at once goes into frames that a node takes, however much it is."""

from hypothesis import given
from hypothesis import strategies as st

from raftlock.client.net.connection import frames
from raftlock_wire import limits
from raftlock_wire.codec import unpack


@given(
    size=st.integers(0, 4_000),
    count=st.integers(1, 3 * limits.FRAME_MESSAGES_MAX),
    larger=st.integers(0, 900_000),
)
def test_each_frame_is_within_the_limits(size: int, count: int, larger: int) -> None:
    """Requests are split into frames that a node accepts, in order and without loss; what fits into one frame stays in one.

    Otherwise a thousand simultaneous acquires with long names make one oversized frame, and all of them fail.
    """
    messages = [(1, number, b"x" * size) for number in range(min(count, 8_000_000 // (size + 8)))]
    messages[-1] = (1, len(messages) - 1, b"x" * larger)

    payloads = [frame[limits.FRAME_HEADER_SIZE :] for frame in frames(messages)]

    assert [m for payload in payloads for m in unpack(payload)] == messages
    assert max(map(len, payloads)) <= limits.FRAME_SIZE_MAX
    assert max(len(unpack(payload)) for payload in payloads) <= limits.FRAME_MESSAGES_MAX
    all_size = sum(map(len, payloads))
    if all_size <= limits.FRAME_SIZE_MAX and len(messages) <= limits.FRAME_MESSAGES_MAX:
        assert len(payloads) == 1
