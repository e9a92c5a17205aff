"""The stored form of a grant, which is also its form in snapshots."""

import gc

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import DecodeError
from msgspec.structs import astuple, replace

from raftlock.locks.model import Grant
from raftlock.locks.store.encoding import decode, decode_all, encode, may_be_owned, owners_of
from raftlock_wire.codec import pack
from raftlock_wire.limits import NUMBER_MAX
from raftlock_wire.messages import GrantState
from tests.unit.locks.kit import Log

GRANT = Grant(
    resource="r",
    token=1 << 50,
    rev=7,
    state=GrantState.OFFERED,
    owner="ann",
    session=3,
    slot=4_095,
    n=1 << 40,
    ttl_ms=100,
    wait_ms=1,
    metadata={"why": "ünknown"},
    principal="p",
    address="10.0.0.1:5000",
    granted_wall_us=1 << 51,
    stamp_us=9,
    offer=True,
    detached=False,
)
STORED = pack(
    (1 << 50, 7, int(GrantState.OFFERED), "ann", 3, 4_095, 1 << 40, 100, 1, {"why": "ünknown"},
     "p", "10.0.0.1:5000", 1 << 51, 9, True, False)
)[3:]  # fmt: skip

# The header of a msgpack string grows at 32 and at 256 bytes.
texts = st.text(max_size=8) | st.sampled_from(["x" * 31, "x" * 32, "é" * 127, "é" * 128])
numbers = st.integers(0, NUMBER_MAX)
grants = st.builds(
    replace,
    st.just(GRANT),
    resource=texts,
    token=numbers,
    state=st.sampled_from(GrantState),
    owner=texts,
    ttl_ms=numbers,
    metadata=st.none() | st.dictionaries(texts, texts, max_size=2),
    offer=st.booleans(),
    detached=st.booleans(),
)


def test_the_stored_form_is_fixed() -> None:
    """It is the fields after the resource, without an array header. Snapshots on disk have it."""
    assert (encode(GRANT), decode("r", STORED)) == (STORED, GRANT)


@given(grants)
def test_grant_round_trips(grant: Grant) -> None:
    """The state is a member of its enum, since code compares it with `is`."""
    decoded = decode(grant.resource, encode(grant))

    assert (decoded, decoded.state is grant.state) == (grant, True)


@given(st.lists(grants, max_size=20))
def test_many_grants_are_decoded_as_each_one_is(some: list[Grant]) -> None:
    """That includes none, and more than a short array header can count."""
    stored = [encode(grant) for grant in some]

    assert decode_all([grant.resource for grant in some], stored) == some
    assert owners_of(stored) == [grant.owner for grant in some]


@given(grants)
def test_a_search_for_an_owner_never_misses_its_grant(grant: Grant) -> None:
    """It rules out grants whose bytes do not contain the owner."""
    stored = [encode(grant)]

    assert may_be_owned(stored, grant.owner) == [True]
    assert may_be_owned(stored, "nobody of this name") == [False]


@pytest.mark.parametrize(
    "stored",
    [
        b"",
        STORED[:-1],
        STORED + b"\0",
        STORED.replace(pack("ann"), pack(7)),
        pack((1, 7, 9, *astuple(GRANT)[4:]))[3:],
    ],
    ids=["empty", "missing field", "extra field", "wrong type", "unknown state"],
)
def test_other_bytes_are_refused(stored: bytes) -> None:
    """It is a ValueError, which the loader reports as a bad snapshot."""
    with pytest.raises(DecodeError):
        decode("r", stored)


def test_gc_does_not_track_stored_locks(log: Log) -> None:
    """With millions of locks, a collection would stall the event loop."""
    session = log.table.session(log.open())
    assert session is not None
    log.acquire(session.session_id, "r", metadata={"k": "v"})

    kept = [*log.table.grants.stored(["r"]), session.slots[0], session.slots[0].of]

    assert list(map(gc.is_tracked, kept)) == [False] * 3
