"""`http-load`: its schedule, and that each of its checks sees the fault that it looks for."""

import asyncio
import json
import math
import time
from collections import Counter
from datetime import UTC, datetime

import pytest

from bench.__main__ import main
from bench.harness.process import program
from bench.http_load import checks, tiers
from bench.http_load.audit import audited
from bench.http_load.callers import UNSTATED, Callers, Hold, Seen
from bench.http_load.pool import CLOSED, NO_RESPONSE, Response
from bench.http_load.schedule import HOT_NAMES, Load, arrivals
from bench.http_load.tokens import PRINCIPAL_PREFIX, client_id
from tests.tools import unavailable
from tests.unit.replica.simulated import run

NAME = HOT_NAMES[0]


def test_the_schedule_has_the_stated_rate_mix_and_bursts():
    load = Load(rate=500, seconds=100, bursts=1)
    planned, phases, due = list(arrivals(load)), load.phases(), Counter()
    for one in planned:
        for due_s in one.due_s, one.due_s + one.hold_s:
            if due_s < len(phases):
                due[phases[int(due_s)]] += 1
    acquires = [one for one in planned if one.name]
    unique = [one.name for one in acquires if one.name not in HOT_NAMES]

    assert Counter(phases) == {"warm-up": 30, "steady": 90, "burst": 10}
    assert due["steady"] / 90 == pytest.approx(500, rel=0.03)
    assert due["burst"] / 10 == pytest.approx(1_500, rel=0.03)
    assert (len(planned) - len(acquires)) / (500 * 150) == pytest.approx(0.05, rel=0.1)
    assert len({one.caller for one in acquires}) == 15_000
    assert len(set(unique)) == len(unique)
    assert 29 < max(one.hold_s for one in acquires if one.hold_s < math.inf) < 30


def test_only_the_addresses_of_the_shipped_configuration_are_replaced():
    shipped, used = tiers.SHIPPED.read_text(), tiers.balancer_config(1, [2, 3])

    changed = set(shipped.splitlines()) ^ set(used.splitlines())

    assert {line.split()[0] for line in changed} == {"bind", "server"}
    assert "10.0." not in used


def row(at_s, operation, caller, token=0, status="OK"):
    return {
        "shard": 0,
        "index": int(at_s),
        "time": datetime.fromtimestamp(at_s, UTC).isoformat(),
        "operation": operation,
        "status": status,
        "resource": NAME,
        "token": token,
        "owner": client_id(caller),
        "principal": PRINCIPAL_PREFIX + client_id(caller),
    }


def history():
    """Return a correct run: a release, a refusal, an expiry, and a grant that nobody heard of."""
    holds = [
        Hold(NAME, 0, "", 1, granted_s=1, deadline_s=31, released_s=3),
        Hold(NAME, 1, "refused"),
        Hold(NAME, 2, "", 2, granted_s=4, deadline_s=34),
        Hold(NAME, 3, "unknown"),
    ]
    rows = [
        row(1, "acquire", 0, 1),
        row(2, "acquire", 1, status="HELD"),
        row(3, "release", 0, 1),
        row(4, "acquire", 2, 2),
        row(35, "expire", 2, 2),
        row(36, "acquire", 3, 3),
    ]
    return holds, rows


def violated(holds, rows, **seen):
    lines = checks.violations(Seen(holds, **seen), audited(rows, 0))
    return [line.partition(":")[0] for line in lines]


def test_a_correct_run_has_no_violation():
    holds, rows = history()

    assert violated(holds, rows, errors=Counter({(1, "acquire: 502", "unknown"): 1})) == []
    assert list(checks.coverage(Seen(holds), audited(rows, 0)).values()) == [2, 2, 2, 1, 1, 1]


@pytest.mark.parametrize(
    ("number", "field", "value", "violation"),
    [
        (0, "released_s", 5, "two holders"),
        (0, "denied_s", 3, "lost locks"),
        (2, "deadline_s", 36, "lost locks"),
        (0, "caller", 9, "callers that the audit log does not name"),
        (1, "caller", 9, "callers that the audit log does not name"),
        (3, "outcome", "not_taken", "grants to acquires that were refused or not taken"),
    ],
)
def test_a_wrong_answer_is_a_violation(number, field, value, violation):
    holds, rows = history()
    setattr(holds[number], field, value)

    assert violated(holds, rows) == [violation]


@pytest.mark.parametrize(
    ("number", "change", "violation"),
    [
        (0, {"operation": "other"}, "lost locks"),
        (2, {"status": "NOT_HELD"}, "two holders"),
        (2, {"principal": "gateway"}, "callers that the audit log does not name"),
        (1, {"principal": ""}, "callers that the audit log does not name"),
    ],
)
def test_a_wrong_audit_record_is_a_violation(number, change, violation):
    holds, rows = history()
    rows[number] |= change

    assert violated(holds, rows) == [violation]


class Answering:
    """A pool that grants every acquire, and gives one response to another kind of request."""

    unanswered = 0

    def __init__(self, kind, status, body):
        self.kind, self.response, self.tokens = kind, (status, json.dumps(body).encode()), 0

    def send(self, request, done):
        self.tokens += b"/acquire" in request
        locks = [{"success": True}] * request.count(b"resourceId")
        good = {"lockToken": self.tokens, "released": True, "locks": locks}
        response = self.response if self.kind in request else (200, json.dumps(good).encode())
        done(Response(*response, time.monotonic(), time.monotonic()))


def problem(kind, status):
    return {"type": f"urn:raftlock:problem:{kind}", "status": status, "outcome": "refused"}


def seen_with(monkeypatch, *response):
    async def drive():
        monkeypatch.setattr(time, "monotonic", asyncio.get_running_loop().time)
        load = Load(rate=40, seconds=2, ttl_s=1, hold_s=2, bursts=0, callers=1_000)
        callers = Callers(load, Answering(*response), [b"jwt"] * 1_000, time.monotonic())
        await callers.run()
        monkeypatch.undo()
        return callers.seen

    return run(drive)


@pytest.mark.parametrize(
    "response",
    [
        (b"/release", 200, {"released": False}),
        (b"GET ", 404, problem("not-found", 404)),
        (b"/renew-many", 200, {"locks": [{"success": False, **problem("not-held", 409)}]}),
    ],
    ids=["release", "read", "renewal"],
)
def test_callers_notice_that_a_lock_is_gone(monkeypatch, response):
    seen = seen_with(monkeypatch, *response)

    assert any(hold.denied_s < hold.deadline_s for hold in seen.holds)


@pytest.mark.parametrize("response", [(NO_RESPONSE, ""), (502, "<html>"), (503, {})])
def test_a_failure_without_an_outcome_is_a_violation(monkeypatch, response):
    seen = seen_with(monkeypatch, b"/acquire", *response)

    assert {outcome for *_, outcome in seen.errors} == {UNSTATED}
    assert violated(seen.holds, [], errors=seen.errors) == ["failures without an outcome"]


def test_a_closed_connection_is_an_error_with_an_unknown_outcome(monkeypatch):
    seen = seen_with(monkeypatch, b"/acquire", CLOSED, "")

    assert {error[1:] for error in seen.errors} == {("acquire: connection closed", "unknown")}


@pytest.mark.slow
def test_no_lock_is_lost_when_a_gateway_and_a_leader_are_killed(tmp_path, monkeypatch):
    program("haproxy") or unavailable("haproxy is not installed")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    file = tmp_path / "result.json"
    options = "--rate 40 --seconds 24 --ttl 6 --hold 8 --callers 50 --kill gateway,leader"

    assert main(["http-load", *options.split(), "--json", str(file)]) == 0
    assert main(["plot", str(file), "--into", str(tmp_path)]) == 0

    results = json.loads(file.read_text())["results"]
    assert results["elections"]
    assert results["checked"]["callers"] == 50
    assert results["phases"]["steady"]["requests"]["renewed lease"]
    assert ">leader killed<" in (tmp_path / "http-load.svg").read_text()
