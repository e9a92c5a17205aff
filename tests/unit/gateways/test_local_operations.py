"""The local client's operations other than acquire: typed results and errors, without any gateway."""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from raftlock.gateways.cluster.model import (
    AuditPage,
    AuditRequest,
    CheckResult,
    DescribeRequest,
    Description,
    ForceReleaseRequest,
    ForceReleaseResult,
    GetResult,
    Grant,
    Lease,
    ListRequest,
    MetadataRequest,
    ReleaseResult,
)

from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core import errors
from raftlock_wire.messages import GrantState, ListBy
from raftlock_wire.status import Status
from tests.unit.gateways.local_requests import CALLER, described, info
from tests.unit.replica.simulated import TOKEN, ScriptedCore, gateway, run

GRANT = Grant("r", TOKEN)
ALL_RECORDS = AuditRequest(1, 0, None, None, None, None, None, None, None, 10)
OK = (Status.OK, True)
NOT_HELD = (Status.NOT_HELD, True, 77)

type Operation = Callable[[ShardClient], Awaitable[Any]]
OPERATIONS: dict[str, Operation] = {
    "renew": lambda client: client.renew(GRANT, CALLER),
    "release": lambda client: client.release(GRANT, CALLER),
    "check": lambda client: client.check(GRANT, CALLER),
    "describe": lambda client: client.get(DescribeRequest("r", "", 10, False), CALLER),
    "change_metadata": lambda client: client.change_metadata(
        MetadataRequest(GRANT, {}, None), CALLER
    ),
    "list": lambda client: client.list_locks(ListRequest(ListBy.PREFIX, "", "", 10, False), CALLER),
    "force_release": lambda client: client.force_release(
        ForceReleaseRequest("r", 5, "stuck", False), CALLER
    ),
    "audit_read": lambda client: client.read_audit(ALL_RECORDS, CALLER),
}


def outcome(name: str, *answers: tuple[Any, ...]) -> Any:
    """Run an operation against these answers, and check that it closes its connections."""
    core = ScriptedCore(**{name: list(answers)})

    async def main() -> Any:
        return await OPERATIONS[name](gateway(core))

    try:
        return run(main)
    finally:
        assert core.gone == core.ports


@pytest.mark.parametrize(
    ("name", "answer", "result"),
    [
        (
            "renew",
            (*OK, [(Status.OK, None, 5, 10_000, 9_900)]),
            Lease("r", TOKEN, 110 - 0.105, 10_000),
        ),
        ("renew", (*OK, [(Status.OK, None, 5, 0, 0)]), Lease("r", TOKEN, None, 0)),
        ("release", OK, ReleaseResult(True)),
        ("release", NOT_HELD, ReleaseResult(False)),
        ("check", OK, CheckResult(Status.OK, TOKEN)),
        ("check", NOT_HELD, CheckResult(Status.NOT_HELD, 77)),
        (
            "describe",
            (*OK, 3, 0, 0, 0, 0, (), "", ()),
            GetResult(None, Description(0, 0, 0, 0, [], [], [], "", age_ms=3)),
        ),
        ("force_release", OK, ForceReleaseResult(5, ended=True)),
        ("force_release", NOT_HELD, ForceReleaseResult(5, ended=False)),
        ("audit_read", (*OK, 9, (), 4, 2, False, (), "later"), AuditPage(9, (), 4, 2, False, ())),
    ],
)
def test_answers_become_typed_results(name: str, answer: tuple[Any, ...], result: object) -> None:
    """A token that no longer holds is a result, not an error, for everything but a renewal."""
    found = outcome(name, answer)

    assert (found, type(found)) == (result, type(result))


@pytest.mark.parametrize("name", OPERATIONS)
def test_every_operation_raises_neutral_errors(name: str) -> None:
    """A refusal is final, and a lost answer is unknown."""
    with pytest.raises(errors.Forbidden, match="not you"):
        outcome(name, (Status.FORBIDDEN, False, "not you"))
    with pytest.raises(errors.NotServed) as lost:
        outcome(name, (Status.UNKNOWN, False))

    assert lost.value.unknown


@pytest.mark.parametrize(
    ("name", "answer", "error"),
    [
        ("renew", (*OK, [(Status.NOT_HELD, 77)]), errors.NotHeld),
        ("renew", (*OK, [(Status.ENDING,)]), errors.ForceReleased),
        ("renew", (*OK, [(Status.FORBIDDEN, "not you")]), errors.Forbidden),
        ("audit_read", (Status.REFUSED, True, "no_audit", "off"), errors.AuditDisabled),
        ("audit_read", (Status.REFUSED, True, "damaged", "torn"), errors.NotServed),
    ],
)
def test_refusals_have_their_own_types(
    name: str, answer: tuple[Any, ...], error: type[Exception]
) -> None:
    """A gateway can tell them apart without reading the message."""
    with pytest.raises(error) as raised:
        outcome(name, answer)

    assert raised.type is error


def test_a_list_skips_empty_pages_and_names_the_fields() -> None:
    """An empty first page would read as "no locks". A field that a newer leader appends is ignored."""
    page = outcome("list", (*OK, 0, [], "a"), (*OK, 2, [(*info(session=8), "later")], "b"))

    (lock,) = page.locks
    assert (page.cursor, page.age_ms) == ("b", 2)
    assert (lock.owner, lock.session, lock.ttl_ms, lock.expires_in_ms) == ("me", 8, 10_000, 900)
    assert lock.state is GrantState.HELD


@pytest.mark.parametrize(("lock", "tokens"), [(info(session=8, token=77), [77, 77]), (None, [])])
def test_a_force_release_without_a_token_pins_the_current_one(
    lock: object, tokens: list[int]
) -> None:
    """Every retry names the same grant, so none can end the next holder's."""
    core = ScriptedCore(
        describe=[described(*[lock] * bool(lock))], force_release=[(Status.UNKNOWN, False), OK]
    )

    async def main() -> ForceReleaseResult:
        return await gateway(core).force_release(
            ForceReleaseRequest("r", None, "stuck", True), CALLER
        )

    assert run(main) == ((77, True) if tokens else (0, False))
    assert [request[3] for request in core.asked[3:]] == tokens
