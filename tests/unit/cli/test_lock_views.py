"""What `raftlock get` says of a holder."""

import pytest

from raftlock.cli.commands.locks.lock_views import details_text
from raftlock.client import Description
from raftlock.client.values import lock_info
from raftlock_wire.messages import GrantState
from tests.unit.client.scripted import info


@pytest.mark.parametrize(
    ("state", "shown"),
    [
        (GrantState.HELD, "held"),
        (GrantState.OFFERED, "offered (its waiter may already be using it)"),
    ],
)
def test_an_offer_may_be_in_use(state, shown):
    found = Description(
        resource="r", holders=(lock_info(info(state=state)),), queue=(), forcings=(),
        holder_count=1, waiters=0, weight=1, limit=1,
    )  # fmt: skip

    assert details_text(found).splitlines()[1].split(maxsplit=1) == ["state:", shown]
