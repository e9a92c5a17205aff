"""Claims, elections, forcings and watches over HTTP, on three nodes with an access file.

Every response is also checked against the OpenAPI document.
"""

import asyncio
import contextlib
import json
import signal
import time

import aiohttp
import jsonschema
import pytest

from raftlock.gateways.http.schemas import SCHEMAS
from raftlock_wire.limits import SHORT_WAIT_MS_MAX
from tests.e2e.test_access import guarded  # noqa: F401

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("http_claims")]

ANSWERS = {
    "acquire": "Granted", "renew": "Granted", "release": "Released", "check": "Checked",
    "force-release": "Ended", "change-metadata": "MetadataChanged",
    "begin-run": "RunBegun", "finish-run": "RunFinished", "cancel": "Cancelled",
}  # fmt: skip


class Api:
    def __init__(self, nodes, session):
        self.cluster, self._keys, self._session = nodes.cluster, nodes.keys, session

    def request(self, method, path, *, node=1, who="ops", headers=None, **more):
        headers = {"Authorization": f"Bearer {self._keys[who]}", **(headers or {})}
        url = f"{self.cluster.http(node)}/api/v1/{path}"
        return self._session.request(method, url, headers=headers, **more)

    async def _json(self, schema, method, path, **more):
        async with self.request(method, path, **more) as response:
            body = await response.json(content_type=None)
        jsonschema.validate(body, SCHEMAS[schema if response.status == 200 else "Problem"])
        return body

    async def post(self, operation, body, **more):
        return await self._json(ANSWERS[operation], "POST", f"locks/{operation}", json=body, **more)

    async def get(self, path, **more):
        schema = "Leader" if path.startswith("leaders") else "Locks" if "locks?" in path else "Lock"
        return await self._json(schema, "GET", path, **({"node": 2} | more))

    async def acquire(self, owner, name=None, *, node=1, who="ops", key=None, **terms):
        body = {"resourceId": name, "clientId": owner, "ttl": 60, **terms}
        headers = {"Idempotency-Key": key} if key else {}
        return await self.post("acquire", body, node=node, who=who, headers=headers)

    async def hold(self, owner, name, **terms):
        return {
            "resourceId": name,
            "lockToken": (await self.acquire(owner, name, **terms))["lockToken"],
        }

    async def waiters(self, name, count):
        async with asyncio.timeout(30):
            while (found := await self.get(f"locks/{name}"))["waiters"] != count:
                await asyncio.sleep(0.01)
        return found

    @contextlib.asynccontextmanager
    async def watch(self, query, **more):
        async with self.request("GET", f"watch?{query}", **more) as response:
            assert (response.status, response.content_type) == (200, "text/event-stream")
            assert response.headers["X-Request-Id"]
            yield Events(response.content)


class Events:
    def __init__(self, stream):
        self.stream = stream
        self.last_id = None

    async def until(self, kind):
        found = []
        async with asyncio.timeout(30):
            while not found or found[-1]["kind"] != kind:
                block = (await self.stream.readuntil(b"\n\n")).decode()
                assert block, found
                fields = dict(line.split(": ", 1) for line in block.strip().split("\n"))
                self.last_id = fields.get("id", self.last_id)
                if "data" in fields:
                    found.append(json.loads(fields["data"]))
                    jsonschema.validate(found[-1], SCHEMAS["Event"])
        return found


@pytest.fixture
async def api(guarded):  # noqa: F811
    async with aiohttp.ClientSession() as session:
        yield Api(guarded, session)


def kind(problem):
    return problem["type"].rpartition(":")[2]


def owners(locks):
    return [lock["clientId"] for lock in locks]


async def test_readers_and_a_writer_are_shown_in_pages_and_lists(api):
    readers = [await api.hold(f"r{n}", "cache", shared=True, node=n) for n in (1, 2, 3)]
    writer = asyncio.create_task(api.acquire("writer", "cache", blocking=True))
    await api.waiters("cache", 1)

    first = await api.get("locks/cache?limit=2")
    second = await api.get(f"locks/cache?limit=2&cursor={first['cursor']}")
    assert (first["clientId"], second["clientId"], first["holderCount"]) == ("r1", "r1", 3)
    assert (owners(first["holders"] + second["holders"]), owners(second["queue"])) == (
        ["r1", "r2", "r3"],
        ["writer"],
    )
    assert (first["holders"][0]["shared"], second["queue"][0]["shared"]) == (True, False)
    assert first["holders"][0]["expiresInMs"] > 0
    assert first["expiresInMs"] > 0
    assert kind(await api.acquire("late", "cache", shared=True)) == "held"
    for query, shown in [
        ("prefix=cache", ["r1"]),
        ("prefix=cache&show=holders", ["r1", "r2", "r3"]),
        ("owner=r2&show=holders", ["r2"]),
        ("owner=writer&show=waiters", ["writer"]),
    ]:
        assert owners((await api.get(f"locks?{query}"))["locks"]) == shown

    for grant in readers:
        assert (await api.post("release", grant))["released"]
    assert (await writer)["lockToken"] > readers[-1]["lockToken"]


async def test_a_semaphore_admits_weights_up_to_its_limit(api):
    await api.hold("a", "gpus", limit=8, weight=5)

    refused = await api.acquire("b", "gpus", limit=8, weight=4)
    await api.hold("c", "gpus", limit=8, weight=3)

    assert (kind(refused), refused["resourceId"], refused["holder"]["clientId"]) == (
        "held",
        "gpus",
        "a",
    )
    found = await api.get("locks/gpus")
    assert (found["totalWeight"], found["smallestLimit"]) == (8, 8)


async def test_64_long_names_are_one_grant_also_on_a_retry(api):
    names = [f"{n:02}" + "é" * 255 for n in range(64)]
    claims = [{"resourceId": name, "shared": True} for name in names]

    tokens = {
        (await api.acquire("me", claims=claims, key="k", node=n))["lockToken"] for n in (1, 2)
    }
    other = await api.acquire("me", claims=claims[1:], key="k", node=3)

    (token,) = tokens
    assert kind(other) == "key-reused"
    assert (await api.post("release", {"resourceId": names[63], "lockToken": token}))["released"]
    assert not (await api.post("check", {"resourceId": names[0], "lockToken": token}))["held"]


async def test_a_caller_that_hangs_up_or_times_out_leaves_every_queue(api):
    await api.hold("holder", "busy")
    claims = [{"resourceId": "free"}, {"resourceId": "busy"}]
    waiting = asyncio.create_task(api.acquire("both", claims=claims, blocking=True))

    found = await api.waiters("free", 1)
    assert (found["status"], owners(found["queue"]), found["queue"][0]["names"]) == (
        404,
        ["both"],
        2,
    )
    waiting.cancel()
    await api.waiters("free", 0)

    late = await api.acquire("both", claims=claims, blocking=True, timeout=0.05)
    assert (kind(late), late["resourceId"], late["holder"]["clientId"]) == (
        "timeout",
        "busy",
        "holder",
    )
    assert (await api.get("locks/busy"))["queue"] == []


async def test_a_forced_out_holder_is_told_by_whom_and_why(api):
    grant = await api.hold("stuck", "billing/forced", shared=True, who="billing")
    other = await api.hold("fine", "billing/forced", shared=True)
    why = {"resourceId": "billing/forced", "reason": "host is gone"}

    assert kind(await api.post("force-release", why)) == "several-holders"
    await api.post("force-release", why | grant)
    change = grant | {"metadata": {}}
    told = [await api.post(op, change, who="billing") for op in ("renew", "change-metadata")]
    await api.post("force-release", why | grant | {"now": True})
    for operation in ("renew", "change-metadata", "check", "release"):
        told.append(await api.post(operation, change, who="billing"))

    assert [kind(one) for one in told[:4]] == ["ending", "ending", "not-held", "not-held"]
    assert {(one["forcing"]["forcedBy"], one["forcing"]["reason"]) for one in told} == {
        ("ops", "host is gone")
    }
    assert "host is gone" in told[0]["detail"]
    assert (await api.get("locks/billing/forced"))["forcings"][0]["clientId"] == "stuck"
    assert (await api.post("force-release", why))["lockToken"] == other["lockToken"]


async def test_a_cancel_through_another_node_ends_a_wait_and_a_grant(api):
    body = {"resourceId": "cancelled", "clientId": "me", "ttl": 60, "blocking": True}

    def post(operation, key, node):
        return api.post(operation, body, node=node, headers={"Idempotency-Key": key})

    assert (await post("acquire", "holds", 1))["success"]
    waiting = asyncio.create_task(post("acquire", "waits", 1))
    while not (await api.get("locks/cancelled"))["queue"]:
        await asyncio.sleep(0.01)

    for key in ("waits", "holds", "late"):
        assert await post("cancel", key, 2) == {"success": True}
        assert kind(await post("acquire", key, 2)) == "cancelled"
    assert kind(await waiting) == "cancelled"
    assert kind(await api.get("locks/cancelled")) == "not-found"
    assert (await api.post("cancel", body))["field"] == "Idempotency-Key"


async def test_a_job_is_due_until_it_has_succeeded(api):
    period_s, answers = 4 * 604_800, []
    for exit_code in (-9, 0, 1):
        job = await api.hold("host", "job") | {"period": period_s}
        answers.append(await api.post("begin-run", job | {"waited": 0.5}))
        answers.append(await api.post("finish-run", job | {"exitCode": exit_code}, node=2))
        await api.post("release", job)
    late = await api.post("finish-run", job | {"exitCode": 0})

    assert [one["due"] for one in answers[::2]] == [True, True, False]
    assert [one["success"] for one in answers[1::2]] == [True, True, False]
    assert 0 < time.time() + 30 - answers[0]["periodStart"] / 1_000 < period_s
    assert kind(late) == "not-held"


async def test_a_leader_changes_its_value_and_an_offer_does_not_lead(api):
    term = await api.hold("one", "chief", metadata={"value": "a"})
    for serial, value in enumerate("bcd", 1):
        changed = await api.post("change-metadata", term | {"metadata": {"value": value}})
        assert changed["serial"] == serial
    late = await api.post("change-metadata", term | {"metadata": {"value": "b"}, "serial": 1})
    assert (kind(late), late["serial"]) == ("stale-serial", 3)
    assert (await api.get("leaders/chief"))["value"] == "d"

    # With a key it stays in the queue, and nobody takes its offer up.
    absent = asyncio.create_task(api.acquire("two", "chief", blocking=True, key="two"))
    await api.waiters("chief", 1)
    absent.cancel()
    await asyncio.sleep(SHORT_WAIT_MS_MAX / 1_000)
    await api.waiters("chief", 1)
    await api.post("release", term)
    assert kind(await api.get("leaders/chief")) == "not-found"


async def test_access_rules_cover_every_name_and_every_read(api):
    claims = [{"resourceId": "billing/a"}, {"resourceId": "orders/a"}]
    theirs = await api.hold("ops", "billing/theirs")

    refused = [
        await api.acquire("me", claims=claims, who="billing"),
        await api.post("change-metadata", theirs | {"metadata": {}}, who="billing"),
    ]
    for path in (
        "locks/x",
        "leaders/x",
        "locks?show=holders",
        "watch?prefix=b",
    ):
        refused.append(await api.get(path, who="billing"))

    assert {kind(one) for one in refused} == {"forbidden"}
    await api.hold("ops", "orders/theirs")
    readable = await api.get("locks?owner=ops", who="billing")
    assert [lock["resourceId"] for lock in readable["locks"]] == ["billing/theirs"]
    async with api.watch("prefix=billing/theirs", who="billing") as events:
        assert owners((await events.until("synced"))[1:-1]) == ["ops"]


async def test_a_watch_resumes_on_another_node_without_loss(api):
    first = await api.hold("first", "jobs/1")
    async with api.watch("prefix=jobs/") as events:
        begin = await events.until("synced")
        await api.hold("other", "elsewhere")
        await api.post("release", first)
        (ended,) = await events.until("ended")
    assert [one["kind"] for one in begin] == ["reset", "holder", "synced"]
    assert (ended["lockToken"], ended["cause"]) == (first["lockToken"], "released")

    second = await api.hold("second", "jobs/2")
    await api.post("change-metadata", second | {"metadata": {"k": "v"}})
    async with api.watch(
        "prefix=jobs/", node=3, headers={"Last-Event-ID": events.last_id}
    ) as events:
        granted, changed = await events.until("metadata")
    assert (granted["kind"], granted["clientId"], changed["metadata"]) == (
        "granted",
        "second",
        {"k": "v"},
    )

    async with api.watch("resource=jobs/2&after=another:5:0", node=2) as events:
        assert (await events.until("reset"))[0]["cause"] == "unknown"


async def test_a_stopping_node_says_so_to_its_watchers(api):
    async with api.watch("resource=quiet", node=3) as events:
        await events.until("synced")
        api.cluster.signal(3, signal.SIGTERM)
        (closed,) = await events.until("closed")
        assert (closed["detail"], await events.stream.read()) == ("this node is being stopped", b"")

    assert await asyncio.to_thread(api.cluster.processes[3].wait, 30) == 0
    # Back for the module's other tests, in whatever order they run.
    api.cluster.start(3)
    async with asyncio.timeout(60):
        while not (status := await asyncio.to_thread(api.cluster.status, 3)) or not status.healthy:
            await asyncio.sleep(0.02)
