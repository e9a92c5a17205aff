"""The leases that HTTP reports, against a scripted node: changes of the TTL, and answers that come too late."""

import asyncio
import json
from types import SimpleNamespace
from typing import Any

import pytest

from raftlock.gateways.core.errors import NotServed, Refused
from raftlock.gateways.http.endpoints import locks
from raftlock.gateways.http.problems import Problem, problem_of
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.gateways.rig import CALLER, GRANTED, TOKEN, UNKNOWN, Gateway, ScriptedNode, renewed
from tests.unit.replica.simulated import run


@pytest.fixture(autouse=True)
def _no_socket(monkeypatch: pytest.MonkeyPatch) -> None:
    async def read(request: Any) -> Any:
        return request.body

    async def caller_of(_request: Any) -> Any:
        return CALLER

    monkeypatch.setattr(locks, "read", read)
    monkeypatch.setattr(locks, "caller_of", caller_of)


def post(node: ScriptedNode, operation: str, ttl: float, *, is_open: bool = True) -> dict[str, Any]:
    """Return the body of the response, once the node has been asked all that follows from the request."""
    body = {"resourceId": "r", "clientId": "me", "lockToken": TOKEN, "ttl": ttl}
    request = SimpleNamespace(body=body, header={}.get, is_open=is_open)

    async def main() -> Any:
        handler = getattr(locks.LockHandlers(Gateway(node).backend()), operation)
        try:
            return (await handler(request)).body
        except (Refused, NotServed) as error:
            return problem_of(error).body()
        except Problem as problem:
            return problem.body()
        finally:
            await asyncio.sleep(10)

    return dict(json.loads(run(main)))


def changes(node: ScriptedNode) -> list[Any]:
    """Return the TTL and rev of each change that was sent."""
    return [fields[2:] for fields in node.fields(Op.CHANGE_TTL)]


@pytest.mark.parametrize("ttl_s", [10, 0])
def test_an_equal_ttl_is_a_plain_renewal(ttl_s: int) -> None:
    node = ScriptedNode(renew=[renewed(5, ttl_s)])

    assert (post(node, "renew", ttl_s)["ttl"], node.names) == (ttl_s, ["renew"])


@pytest.mark.parametrize("current_s", [61, 0])
def test_a_shorter_ttl_or_one_for_a_session_bound_lock_is_refused(current_s: int) -> None:
    node = ScriptedNode(renew=[renewed(5, current_s)])

    problem = post(node, "renew", 60)

    assert (problem["status"], problem["field"], changes(node)) == (400, "ttl", [])


@pytest.mark.parametrize(
    ("meanwhile_s", "sent", "status"),
    [
        pytest.param(600, [(60_000, 5)], 400, id="a later request set a longer TTL"),
        pytest.param(60, [(60_000, 5)], None, id="another request set the same TTL"),
        pytest.param(30, [(60_000, 5), (60_000, 6)], None, id="another request set a shorter TTL"),
    ],
)
def test_a_change_that_was_overtaken_is_judged_by_the_new_ttl(
    meanwhile_s: int, sent: list[Any], status: int | None
) -> None:
    node = ScriptedNode(
        renew=[renewed(5, 10), renewed(6, meanwhile_s)],
        change_ttl=[(Status.HELD, True, 6, meanwhile_s * 1_000), (Status.OK, True, 7, 60_000)],
    )

    response = post(node, "renew", 60)

    assert (response.get("status"), changes(node)) == (status, sent)
    assert status or (response["ttl"], response["expiresInMs"] // 1_000) == (60, 59)


@pytest.mark.parametrize(
    ("answer", "then", "kind"),
    [
        ((Status.NOT_HELD, True, 0), (Status.OK, True, [(Status.NOT_HELD, 0)]), "not-held"),
        ((Status.QUOTA_EXCEEDED, False, "principal_ttl_ms", 30_000), None, "quota"),
        ((Status.HELD, True, 6, 10_000), renewed(5, 10), "unknown"),
        (UNKNOWN, None, "unknown"),
    ],
)
def test_a_change_that_fails_is_no_success(answer: Any, then: Any, kind: str) -> None:
    node = ScriptedNode(renew=[renewed(5, 10), then], change_ttl=[answer])

    assert post(node, "renew", 60)["type"] == f"urn:raftlock:problem:{kind}"


@pytest.mark.parametrize(("operation", "last"), [("acquire", "cancel"), ("renew", "renew")])
def test_a_lease_that_is_over_when_the_answer_comes_is_no_success(
    operation: str, last: str
) -> None:
    """The grant of such an acquire is withdrawn."""
    node = ScriptedNode(
        delay_s=0.15, acquire=[GRANTED], renew=[(Status.OK, True, [(Status.OK, None, 5, 100, 100)])]
    )

    problem = post(node, operation, 0.1)

    assert (problem.get("status"), problem.get("outcome"), node.names[-1]) == (503, "unknown", last)


def test_a_grant_is_released_if_its_connection_has_closed() -> None:
    node = ScriptedNode(acquire=[GRANTED])

    post(node, "acquire", 10, is_open=False)

    assert node.fields(Op.RELEASE) == [("r", TOKEN)]
