"""JWTs on every port of a real cluster, and clients that refresh theirs."""

import asyncio
import contextlib
import json
import os
import pickle
import sys
import time

import aiohttp
import pytest

from raftlock.client import (
    AsyncClient,
    Client,
    Forbidden,
    OutcomeUnknown,
    Unauthenticated,
    Unavailable,
)
from raftlock_wire.limits import AUTH_SIZE_MAX
from tests.e2e.conftest import Cluster
from tests.e2e.scrape import becomes, grows
from tests.e2e.test_javascript import installed  # noqa: F401
from tests.etcd.api import Grpc, Json
from tests.etcd.clusters import Raftlock
from tests.issuer import AUDIENCE, ISSUER, Signer, jwks, replace

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("jwt")]

SIGNER = Signer()
SHORT_S = 4.0
"""A lifetime that leaves time to refresh even if the machine stalls for a second."""
REFUSED = 'raftlock_client_connections_refused_total{{reason="token_{}"}}'
ACCESS = f"""
[[jwt]]
name = "api"
issuer = "{ISSUER}"
audience = "{AUDIENCE}"
jwks = "jwks.json"

[[allow]]
who = ["jwt:api:*"]
may = ["lock"]
locks = ["shared/", "users/{{subject}}/"]
"""


@pytest.fixture(scope="module")
def etcd(tmp_path_factory):
    native = Cluster(folder := tmp_path_factory.mktemp("jwt"))
    (folder / "access.toml").write_text(ACCESS)
    (folder / "jwks.json").write_text(jwks(SIGNER))
    for node_id in native.ids:
        native.environment[node_id] = {
            "RAFTLOCK_ACCESS": str(folder / "access.toml"),
            "RAFTLOCK_LOG_LEVEL": "debug",
        }
    with Raftlock(folder, native) as running:
        yield running
    # Every token begins with this.
    header = SIGNER.token().partition(".")[0].encode()
    for file in filter(os.path.isfile, folder.rglob("*")):
        content = file.read_bytes()
        assert (file, header in content, b"Traceback" in content) == (file, False, False)


@pytest.fixture
def cluster(etcd):
    return etcd.native


async def post(cluster, operation, token, key=None, **body):
    headers = {"Authorization": f"Bearer {token}"} | ({"Idempotency-Key": key} if key else {})
    url = f"{cluster.http(1)}/api/v1/locks/{operation}"
    async with aiohttp.ClientSession() as http, http.post(url, json=body, headers=headers) as got:
        return got.status, await got.json()


async def queue_of(client, name, length):
    """Wait until a lock has this many waiters, and return their owners."""
    async with asyncio.timeout(60):
        while len(waiters := (await client.describe(name)).queue) != length:
            await asyncio.sleep(0.02)
    return [waiter.owner for waiter in waiters]


def etcd_call(etcd, transport, token, path="kv/put", **request):
    with contextlib.closing(transport(etcd.endpoint(1), token)) as client:
        return client.call(path, request or {"key": b"users/ann/k"})


async def test_the_largest_token_works_on_every_port(cluster, etcd):
    sized = (SIGNER.token(groups="x" * size) for size in range(6_000, 0, -1))
    token = next(token for token in sized if len(token) <= AUTH_SIZE_MAX)
    assert len(token) > AUTH_SIZE_MAX - 8
    async with AsyncClient(cluster.endpoints, access_key=token) as ann:
        await ann.acquire("users/ann/1")
        assert (await ann.get("users/ann/1")).principal == "jwt:api:ann"
        with pytest.raises(Forbidden):
            await ann.acquire("users/anna/1")
    body = {"ttl": 5, "clientId": "c"}
    assert (await post(cluster, "acquire", token, resourceId="users/ann/2", **body))[0] == 200
    assert (await post(cluster, "acquire", token, resourceId="users/bob/2", **body))[0] == 403
    for transport in (Grpc, Json):
        login = etcd_call(etcd, transport, "", "auth/authenticate", name="x", password=token)
        assert "code" not in etcd_call(etcd, transport, login["token"])
        assert etcd_call(etcd, transport, token, key=b"users/bob/k")["code"] == 7
    for longer, status in ((token + "x" * 10, 401), (token * 2, 400)):
        answer = await post(cluster, "acquire", longer, resourceId="shared/1", **body)
        assert (answer[0], token[:20] in str(answer)) == (status, False)


async def test_every_port_says_why_it_refuses_and_counts_it(cluster, etcd):
    for reason, words, token in [
        ("expired", "has expired", SIGNER.token(ttl=-1)),
        ("not_yet_valid", "not valid yet", SIGNER.token(nbf=time.time() + 300)),
        ("unsigned", "not signed", SIGNER.token().rpartition(".")[0] + "."),
        ("issuer", "issuer", SIGNER.token(iss="https://other.test")),
        ("audience", "audience", SIGNER.token(aud="other")),
        ("key", "key ID", Signer("stranger").token()),
    ]:
        with grows(cluster.http(1), REFUSED.format(reason), by=5):
            async with AsyncClient([cluster.endpoint(1)], access_key=token) as client:
                with pytest.raises(Unauthenticated, match=words):
                    await client.get("shared/1")
            body = {"resourceId": "shared/1", "ttl": 5, "clientId": "c"}
            status, problem = await post(cluster, "acquire", token, "key", **body)
            assert (status, words in problem["detail"]) == (401, True)
            login = etcd_call(etcd, Grpc, "", "auth/authenticate", name="x", password=token)
            assert words in login["message"]
            assert words in etcd_call(etcd, Json, f"Bearer {token}")["message"]
            assert etcd_call(etcd, Grpc, token)["message"] == "etcdserver: invalid auth token"


JAVASCRIPT = """
import { Client } from "./src/index.js";
await using client = Client.fromEnv({ owner: "js" });
await using held = await client.acquire("users/ann/js", { ttl: 3000 });
await using next = await client.acquire("shared/queue", { wait: 60_000 });
process.exitCode = held.signal.aborted ? 1 : 0;
"""


async def test_clients_keep_their_locks_and_places_over_several_tokens(
    cluster,
    tmp_path,
    installed,  # noqa: F811
):
    file = tmp_path / "token"
    variables = {
        "RAFTLOCK_ENDPOINTS": ",".join(cluster.endpoints),
        "RAFTLOCK_ACCESS_KEY_FILE": str(file),
    }

    async def rotate():
        while True:
            replace(file, SIGNER.token(ttl=SHORT_S) + "\r\n")
            await asyncio.sleep(0.2)

    async def mint():
        return SIGNER.token(ttl=SHORT_S)

    async def process(*command):
        started = await asyncio.create_subprocess_exec(
            *command, env=os.environ | variables, cwd=installed
        )
        try:
            assert await started.wait() == 0
        finally:
            if started.returncode is None:
                started.kill()

    def blocking():
        made = Client(cluster.endpoints, owner="sync", access_key_file=file)
        with pickle.loads(pickle.dumps(made)) as client, client.lock("users/ann/sync", ttl=3):
            client.acquire("shared/queue", wait=60).release()

    rotating = asyncio.create_task(rotate())
    async with (
        AsyncClient(cluster.endpoints, access_key=mint) as client,
        asyncio.TaskGroup() as tasks,
    ):
        lock = await client.acquire("shared/queue")
        cli = [sys.executable, "-m", "raftlock.cli.main", "lock", "--owner=cli", "--wait=60s"]
        for length, waiter in enumerate(
            [
                asyncio.to_thread(blocking),
                process("node", "--input-type=module", "--eval", JAVASCRIPT),
                process(*cli, "shared/queue", "--", "true"),
            ],
            1,
        ):
            tasks.create_task(waiter)
            await queue_of(client, "shared/queue", length)
        async with client.watch("shared/queue") as watch:
            await asyncio.sleep(SHORT_S + 1)
            assert await queue_of(client, "shared/queue", 3) == ["sync", "js", "cli"]
            assert (await client.get("shared/queue")).token == lock.token
            await lock.release()
            async for change in watch:
                if change.owner == "cli":
                    break
    rotating.cancel()


async def test_nothing_outlives_its_token(cluster, etcd):
    token, wait = (
        SIGNER.token(ttl=SHORT_S),
        {"resourceId": "shared/end", "ttl": 5, "blocking": True},
    )
    # It has no new token until the old one has expired, and its function fails once.
    tokens = iter([token])
    expiry = time.time() + SHORT_S

    def late():
        return SIGNER.token() if time.time() > expiry else next(tokens)

    async with (
        AsyncClient(cluster.endpoints, access_key=late) as holder,
        AsyncClient(cluster.endpoints, access_key=token, owner="fixed") as fixed,
    ):
        lock = await holder.acquire("shared/end")
        await fixed.get("shared/end")
        assert "code" not in etcd_call(etcd, Grpc, token)
        keyed = asyncio.create_task(post(cluster, "acquire", token, "k", clientId="keyed", **wait))
        await queue_of(holder, "shared/end", 1)
        plain = await post(cluster, "acquire", token, clientId="plain", **wait)
        for status, problem in (plain, await keyed):
            assert (status, "expires during the wait" in problem["detail"]) == (401, True)
        await asyncio.sleep(expiry - time.time())
        # The outcome is unknown if the request is sent before the node has closed the connection.
        with pytest.raises((Unauthenticated, OutcomeUnknown), match="has expired"):
            await fixed.get("shared/end")
        assert etcd_call(etcd, Grpc, token)["code"] == 16

        fresh = SIGNER.token()
        bob = asyncio.create_task(
            post(cluster, "acquire", SIGNER.token("bob"), "k", clientId="bob", **wait)
        )
        assert await queue_of(holder, "shared/end", 2) == ["keyed", "bob"]
        keyed = asyncio.create_task(post(cluster, "acquire", fresh, "k", clientId="keyed", **wait))
        assert (await holder.get("shared/end")).token == lock.token
        await lock.release()
        status, granted = await keyed
        assert (status, bob.done()) == (200, False)
        await post(
            cluster, "release", fresh, resourceId="shared/end", lockToken=granted["lockToken"]
        )
        assert (await bob)[0] == 200


async def test_a_new_key_is_fetched_and_a_removed_one_ends_its_connections(cluster):
    new, newer = Signer("new"), Signer("newer")
    replace(cluster.folder / "jwks.json", jwks(SIGNER, new))
    async with AsyncClient(cluster.endpoints, access_key=new.token()) as client:
        await client.get("shared/1")
        replace(cluster.folder / "jwks.json", jwks(SIGNER, newer))
        for node_id in cluster.ids:
            async with AsyncClient([cluster.endpoint(node_id)], access_key=newer.token()) as other:
                await other.get("shared/1")
        with pytest.raises(Unauthenticated, match="key ID"):
            await client.acquire("shared/1", wait=30)
    becomes(cluster.http(1), 'raftlock_jwks_keys{issuer="api"}', 2)


async def test_the_failure_of_a_function_is_reported(cluster):
    async with AsyncClient(
        cluster.endpoints, access_key=lambda: json.loads(""), request_timeout=1.5
    ) as client:
        with pytest.raises(Unavailable, match="access_key function failed: JSONDecodeError"):
            await client.get("shared/1")
