"""The operations other than acquire, against a scripted node."""

import asyncio

import pytest

from raftlock.gateways.cluster import grants, reads
from raftlock.gateways.core import errors
from raftlock_wire import requests as r
from raftlock_wire.answers import AuditPage
from raftlock_wire.messages import GrantState, ListBy, Op
from raftlock_wire.status import Status
from tests.unit.gateways.rig import (
    CALLER,
    FORBIDDEN,
    NO_QUORUM,
    OK,
    TOKEN,
    UNKNOWN,
    Gateway,
    ScriptedNode,
    counts_from_s,
    described,
    failure,
    info,
    now_s,
    renewed,
    simulated,
)

GRANT = (0, "r", TOKEN)
NOT_HELD = (Status.NOT_HELD, True, 77)
OVER_RATE = (Status.OVERLOADED, False, 400, "principal_requests_per_s", 1)
OPERATIONS = {
    "renew": (grants.renew, r.LeaseRequest(*GRANT)),
    "release": (grants.release, r.Release(*GRANT)),
    "check": (grants.check, r.Check(*GRANT)),
    "change_metadata": (grants.change_metadata, r.ChangeMetadata(*GRANT, 0, {})),
    "force_release": (grants.force_release, r.ForceRelease(*GRANT, "stuck", False)),
    "describe": (reads.get, r.Describe(0, "r", "", 10, False)),
    "list": (
        lambda *arguments: reads.list_locks(*arguments, now_s() + 5),
        r.List(0, int(ListBy.PREFIX), "", "", 10, False),
    ),
    "audit_read": (
        lambda client, *arguments: client.page(*arguments, AuditPage),
        r.AuditRead(0, 1, 0, None, None, None, None, None, None, None, 10),
    ),
}


def perform(name, *answers):
    operation, request = OPERATIONS[name]
    return operation(Gateway(ScriptedNode(**{name: answers})).client, request, CALLER)


@pytest.mark.parametrize("name", OPERATIONS)
@pytest.mark.parametrize(
    ("answers", "shown", "took_s"),
    [
        ([FORBIDDEN], {"code": "forbidden"}, 0),
        ([NO_QUORUM, FORBIDDEN], {"code": "forbidden"}, 0),
        ([OVER_RATE], {"code": "quota", "retry_after_ms": 400}, 0),
        ([NO_QUORUM], {"unknown": False, "why": "no leader is known"}, 5),
        ([None], {"unknown": True}, 5),
        ([UNKNOWN, NO_QUORUM], {"unknown": True}, 5),
        ([UNKNOWN, OVER_RATE], {"unknown": True}, 5),
        ([UNKNOWN, FORBIDDEN], {"unknown": True, "why": "not you"}, 0),
    ],
)
@simulated
async def test_a_failure_says_whether_the_request_may_take_effect(name, answers, shown, took_s):
    began_s = now_s()

    error = await failure(perform(name, *answers))

    assert {field: getattr(error, field, None) for field in shown} == shown
    assert now_s() - began_s == pytest.approx(took_s, abs=0.02)


@simulated
async def test_a_renewal_counts_from_the_attempt_that_was_answered():
    node = ScriptedNode(renew=[(Status.OK, False, [(Status.UNKNOWN,)]), renewed()], delay_s=1)

    lease = await grants.renew(Gateway(node).client, r.LeaseRequest(*GRANT), CALLER)

    assert (counts_from_s(lease), node.names) == (now_s() - 1, ["renew"] * 2)
    assert (await perform("renew", renewed(ttl_s=0))).deadline_us is None


@pytest.mark.parametrize(("status", "unknown"), [(Status.UNKNOWN, True), (Status.NO_QUORUM, False)])
@simulated
async def test_the_outcome_of_a_renewal_is_that_of_its_lease(status, unknown):
    assert (await failure(perform("renew", (Status.OK, False, [(status,)])))).unknown == unknown


@simulated
async def test_a_token_that_no_longer_holds_is_a_result():
    assert (await perform("release", NOT_HELD)).status == Status.NOT_HELD
    assert (await perform("check", NOT_HELD)).token == 77
    assert await perform("force_release", NOT_HELD) == (TOKEN, False)
    assert (await perform("check", UNKNOWN, NOT_HELD)).token == 77


@simulated
async def test_a_repeated_force_release_does_not_claim_that_it_changed_nothing():
    assert (await failure(perform("force_release", UNKNOWN, NOT_HELD))).unknown


@pytest.mark.parametrize(
    ("name", "answer", "error"),
    [
        ("renew", (*OK, [(Status.NOT_HELD, 77)]), errors.NotHeld),
        ("renew", (*OK, [(Status.ENDING, None, 5, 10_000, 9)]), errors.ForceReleased),
        ("renew", (*OK, [(Status.FORBIDDEN, "not you")]), errors.Forbidden),
        ("change_metadata", NOT_HELD, errors.NotHeld),
        ("audit_read", (Status.REFUSED, True, "no_audit", "off"), errors.AuditDisabled),
        ("audit_read", (Status.REFUSED, True, "damaged", "torn"), errors.NotServed),
    ],
)
@simulated
async def test_refusals_have_their_own_types(name, answer, error):
    assert type(await failure(perform(name, answer))) is error


@simulated
async def test_a_list_skips_empty_pages():
    """An empty first page would read as "no locks"."""
    page = await perform("list", (*OK, 0, [], "a"), (*OK, 2, [info(session=8)], "b"))

    assert (page.cursor, page.age_ms, [one.session for one in page.locks]) == ("b", 2, [8])


@pytest.mark.parametrize(("holders", "tokens"), [([info(session=8, token=77)], [77] * 3), ([], [])])
@simulated
async def test_a_force_release_without_a_token_pins_the_current_one(holders, tokens):
    """No retry can end the next holder's grant. The lookup may have used up a low rate of requests."""
    node = ScriptedNode(
        describe=[described(*holders)], force_release=[OVER_RATE, UNKNOWN, (*OK, True)]
    )
    request = r.ForceRelease(0, "r", 0, "stuck", True)

    result = await grants.force_release(Gateway(node).client, request, CALLER)

    assert result == ((77, True) if tokens else (0, False))
    assert [fields[1] for fields in node.fields(Op.FORCE_RELEASE)] == tokens


@pytest.mark.parametrize(
    ("limit", "offer", "leads"), [(1, False, True), (1, True, False), (0, False, False)]
)
@simulated
async def test_only_an_exclusive_holder_that_took_up_its_offer_leads(limit, offer, leads):
    holder = (*info(session=8, state=int(GrantState.ENDING)), 1, limit, 1, offer)
    client = Gateway(ScriptedNode(describe=[described(holder)])).client

    leader, _ = await reads.leader(client, "r", CALLER, stale=False)

    assert (leader is not None) == leads


@simulated
async def test_a_change_of_metadata_gives_up_when_others_keep_taking_the_next_serial():
    node = ScriptedNode(change_metadata=[(Status.HELD, True, 10 * n) for n in range(1, 20)])
    request = r.ChangeMetadata(*GRANT, 0, {})

    error = await failure(grants.change_metadata(Gateway(node).client, request, CALLER))

    assert error.code == "stale-serial"
    assert [fields[2] for fields in node.fields(Op.CHANGE_METADATA)] == [*range(1, 80, 10)]


@simulated
async def test_a_watch_whose_caller_leaves_while_it_opens_is_closed():
    node = ScriptedNode(watch=[OK], delay_s=1)
    task = asyncio.create_task(Gateway(node).client.watch(r.Watch(0, 0, True, "", None), CALLER))
    await asyncio.sleep(0.5)

    task.cancel()
    await asyncio.sleep(1)

    assert node.fields(Op.WATCH_ACK) == [(1, False)]
