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
from tests.unit.gateways.local_requests import CALLER, GRANTED, UNKNOWN
from tests.unit.replica.simulated import TOKEN, ScriptedCore, gateway, run


class SlowCore(ScriptedCore):
    """Takes 150 ms for each answer."""

    @staticmethod
    def push(port: Any, message: Any) -> None:
        asyncio.get_running_loop().call_later(0.15, ScriptedCore.push, port, message)


@pytest.fixture(autouse=True)
def _no_socket(monkeypatch: pytest.MonkeyPatch) -> None:
    async def read(request: Any) -> Any:
        return request.body

    monkeypatch.setattr(locks, "read", read)
    monkeypatch.setattr(locks, "caller_of", lambda _request: CALLER)


def post(core: ScriptedCore, operation: str, ttl: float) -> dict[str, Any]:
    """Return the body of the response, once the node has been asked all that follows from the request."""
    body = {"resourceId": "r", "clientId": "me", "lockToken": TOKEN, "ttl": ttl}
    request = SimpleNamespace(body=body, header={}.get, is_open=True)

    async def main() -> Any:
        client = gateway(core)
        router: Any = SimpleNamespace(of=lambda _name: client, clock=client.clock)
        handler = getattr(locks.LockHandlers(router), operation)
        try:
            return (await handler(request)).body
        except (Refused, NotServed) as error:
            return problem_of(error).body()
        except Problem as problem:
            return problem.body()
        finally:
            await asyncio.sleep(1)

    return dict(json.loads(run(main)))


def renewed(rev: int, ttl_s: int) -> tuple[Any, ...]:
    return (Status.OK, True, [(Status.OK, None, rev, ttl_s * 1_000, ttl_s * 1_000)])


def changes(core: ScriptedCore) -> list[Any]:
    """Return the TTL and rev of each change that was sent."""
    return [request[4:] for request in core.asked if request[0] == Op.CHANGE_TTL]


@pytest.mark.parametrize("ttl_s", [10, 0])
def test_an_equal_ttl_is_a_plain_renewal(ttl_s: int) -> None:
    core = ScriptedCore(renew=[renewed(5, ttl_s)])

    assert (post(core, "renew", ttl_s)["ttl"], core.names) == (ttl_s, ["renew"])


@pytest.mark.parametrize("current_s", [61, 0])
def test_a_shorter_ttl_or_one_for_a_session_bound_lock_is_refused(current_s: int) -> None:
    core = ScriptedCore(renew=[renewed(5, current_s)])

    problem = post(core, "renew", 60)

    assert (problem["status"], problem["field"], changes(core)) == (400, "ttl", [])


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
    core = ScriptedCore(
        renew=[renewed(5, 10), renewed(6, meanwhile_s)],
        change_ttl=[(Status.HELD, True, 6, meanwhile_s * 1_000), (Status.OK, True, 7, 60_000)],
    )

    response = post(core, "renew", 60)

    assert (response.get("status"), changes(core)) == (status, sent)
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
    core = ScriptedCore(renew=[renewed(5, 10), then], change_ttl=[answer])

    assert post(core, "renew", 60)["type"] == f"urn:raftlock:problem:{kind}"


@pytest.mark.parametrize(("operation", "last"), [("acquire", "cancel"), ("renew", "renew")])
def test_a_lease_that_is_over_when_the_answer_comes_is_no_success(
    operation: str, last: str
) -> None:
    """The grant of such an acquire is withdrawn."""
    core = SlowCore(acquire=[GRANTED], renew=[(Status.OK, True, [(Status.OK, None, 5, 100, 100)])])

    problem = post(core, operation, 0.1)

    assert (problem.get("status"), problem.get("outcome"), core.names[-1]) == (503, "unknown", last)
