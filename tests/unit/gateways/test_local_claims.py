"""Claims and metadata against a scripted node: what a real cluster does too rarely to be tested."""

import pytest
from raftlock.gateways.cluster.model import (
    Claim,
    Grant,
    MetadataRequest,
)

from raftlock.gateways.core import errors
from raftlock_wire.messages import GrantState
from raftlock_wire.status import Status
from tests.unit.gateways.local_requests import CALLER, described, info, order
from tests.unit.replica.simulated import SESSION, TOKEN, ScriptedCore, gateway, run

SHARED = Claim("r", 1, 0)
EXPIRED = (Status.SESSION_EXPIRED, True)


def call(core, method, *arguments, **more):
    async def main():
        return await getattr(gateway(core), method)(*arguments, caller=CALLER, **more)

    return run(main)


def test_an_orphan_is_found_among_the_holders_of_a_shared_name():
    pages = [described(info(session=1, token=5), cursor="next"), described(info(session=SESSION))]
    core = ScriptedCore(acquire_claims=[EXPIRED], describe=pages)

    with pytest.raises(errors.Cancelled):
        call(core, "acquire", order(SHARED), key=None)

    assert core.names[2:] == ["describe", "describe", "release"]
    assert (core.asked[-2][3], core.asked[-1][2:]) == ("next", ("r", TOKEN))


def test_the_search_for_an_orphan_ends_at_the_queue():
    waiter = info(session=SESSION, token=0, state=int(GrantState.WAITING))
    page = described(info(session=1), waiter, cursor="next")
    core = ScriptedCore(acquire_claims=[EXPIRED], describe=[page])

    with pytest.raises(errors.Cancelled):
        call(core, "acquire", order(SHARED), key=None)

    assert core.names[2:] == ["describe"]


def test_an_orphan_with_an_exclusive_claim_is_found_by_that_name():
    core = ScriptedCore(acquire_claims=[EXPIRED], get=[(Status.OK, True, 0, info(session=SESSION))])

    with pytest.raises(errors.Cancelled):
        call(core, "acquire", order(Claim("big", 1, 0), Claim("r")), key=None)

    assert (core.names[2:], core.asked[-2][2]) == (["get", "release"], "r")


def test_claims_during_an_upgrade_are_not_taken():
    core = ScriptedCore(acquire_claims=[(Status.OVERLOADED, False, 100, "version")])

    with pytest.raises(errors.NotServed, match="all of its nodes are upgraded") as failed:
        call(core, "acquire", order(SHARED), key=None)

    assert not failed.value.unknown


@pytest.mark.parametrize(
    ("limit", "offer", "leads"), [(1, False, True), (1, True, False), (0, False, False)]
)
def test_only_an_exclusive_holder_that_took_up_its_offer_leads(limit, offer, leads):
    holder = (*info(session=8, state=int(GrantState.ENDING)), 1, limit, 1, offer)
    core = ScriptedCore(describe=[described(holder)])

    assert (call(core, "leader", "r", stale=False).leader is not None) == leads


def test_a_change_of_metadata_gives_up_when_others_keep_taking_the_next_serial():
    core = ScriptedCore(change_metadata=[(Status.HELD, True, 10 * n) for n in range(1, 20)])

    with pytest.raises(errors.StaleSerial):
        call(core, "change_metadata", MetadataRequest(Grant("r", TOKEN), {}, None))

    serials = [request[4] for request in core.asked if len(request) == 6]
    assert serials == [1, 11, 21, 31, 41, 51, 61, 71]
