"""Decoded results are frozen, comparable and can be pickled."""

import pickle
from dataclasses import FrozenInstanceError

import pytest

from raftlock.client import Claim, LockInfo
from raftlock.client.values import lock_info
from raftlock_wire.answers import ClaimInfo
from raftlock_wire.messages import GrantState

INFO = ClaimInfo.from_array(("r", 2, 7, 3, "ann", 9, 0, 1, 1_500, 2_500_000, "ops", "h:1", {"k": "v"}, 4, 250, 2, 5, 6, True))  # fmt: skip


def test_a_decoded_lock_equals_a_constructed_one():
    expected = LockInfo(
        resource="r", state=GrantState.ENDING, token=7, rev=3, owner="ann", session=9, ttl=1.5,
        since=2.5, principal="ops", address="h:1", metadata={"k": "v"}, waiters=4, expires_in=0.25,
        claim=Claim("r", limit=5, weight=2), names=6, offer=True,
    )  # fmt: skip

    assert lock_info(INFO) == pickle.loads(pickle.dumps(lock_info(INFO))) == expected


def test_a_decoded_lock_is_frozen():
    info = lock_info(INFO)
    with pytest.raises(FrozenInstanceError):
        info.token = 8
    with pytest.raises(FrozenInstanceError):
        info.claim.weight = 1
