"""The copy of a session that a snapshot takes."""

import pytest

from raftlock.locks.model import Session


@pytest.mark.parametrize("field", sorted(set(Session.__slots__) - {"index"}))
def test_a_copy_of_a_session_keeps_each_field(field: str) -> None:
    """Also one that is added later. A snapshot streams the copy while commands change the original.

    The index only serves lists, and is no part of a snapshot.
    """
    session = Session(session_id=1, nonce=b"n", ttl_ms=2, rev=3, principal="p", address="a")
    mutable = isinstance(getattr(session, field), dict)
    setattr(session, field, {7: field} if mutable else field)

    copied = session.copy()
    session.replace_mappings(dict.copy)
    if mutable:
        getattr(session, field).clear()

    assert getattr(copied, field) == ({7: field} if mutable else field)
