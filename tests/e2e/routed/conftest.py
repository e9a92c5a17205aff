"""A set of shards with TLS and an access file, and an HTTP client that checks each response against the document."""

import asyncio
import contextlib
import json

import aiohttp
import jsonschema
import pytest

from raftlock.gateways.http.schemas import SCHEMAS
from raftlock.replica.access.principals import digest_of
from raftlock.transport.tls import calling
from tests import issuer, pem
from tests.e2e.shard_set import ShardSet
from tests.e2e.web.conftest import KEYS, RULES, text_of

HANG_S = 60
ANSWERS = {
    "acquire": "Granted", "renew": "Granted", "release": "Released", "check": "Checked",
    "force-release": "Ended", "change-metadata": "MetadataChanged",
    "renew-many": "RenewedMany", "release-many": "ReleasedMany",
}  # fmt: skip
VALIDATORS = {name: jsonschema.Draft202012Validator(schema) for name, schema in SCHEMAS.items()}


class Api:
    """A client of one node. Results are the JSON of the response, whose `type` is reduced to its last part."""

    def __init__(self, session, root, bearer=None):
        self.session, self.root, self._bearer = session, root, bearer

    def request(self, method, path, *, headers=None, **more):
        bearer = {"Authorization": f"Bearer {self._bearer}"} if self._bearer else {}
        headers = bearer | (headers or {})
        return self.session.request(method, self.root + path, headers=headers, **more)

    async def _json(self, schema, method, path, **more):
        async with self.request(method, path, **more) as response:
            body = await response.json(content_type=None)
        VALIDATORS[schema if response.ok else "Problem"].validate(body)
        return body if response.ok else body | {"type": body["type"].rpartition(":")[2]}

    async def post(self, operation, body, **more):
        path = f"/api/v1/locks/{operation}"
        return await self._json(ANSWERS[operation], "POST", path, json=body, **more)

    async def acquire(self, name, owner="me", *, key=None, **terms):
        body = {"resourceId": name, "clientId": owner, "ttl": 600, **terms}
        return await self.post("acquire", body, headers={"Idempotency-Key": key} if key else {})

    async def hold(self, name, owner="me", **terms):
        granted = await self.acquire(name, owner, **terms)
        assert granted["success"], granted
        return {"resourceId": name, "lockToken": granted["lockToken"]}

    async def many(self, operation, *grants):
        """Return the elements of the response to a batch."""
        locks = (await self.post(f"{operation}-many", {"locks": grants}))["locks"]
        return [
            one if one["success"] else one | {"type": one["type"].split(":")[-1]} for one in locks
        ]

    async def get(self, schema, path, **query):
        return await self._json(schema, "GET", path, params=query or None)

    async def lock(self, name):
        return await self.get("Lock", f"/api/v1/locks/{name}")

    async def has_waiters(self, name, count):
        await until(lambda: self.lock(name), lambda found: found.get("waiters") == count)

    async def view(self, **query):
        headers = {"X-Raftlock-Page": "1"}
        async with self.request("GET", "/web/view", params=query, headers=headers) as response:
            assert response.status != 500
            return await response.text()

    async def shown(self, *wanted, **query):
        """Refresh a view of the web page until it has all these texts, and return all its text."""
        return text_of(
            await until(
                lambda: self.view(**query), lambda html: all(one in text_of(html) for one in wanted)
            )
        )

    @contextlib.asynccontextmanager
    async def watch(self, *, last_id=None, **query):
        headers = {"Last-Event-ID": last_id} if last_id else {}
        async with self.request("GET", "/api/v1/watch", params=query, headers=headers) as response:
            assert response.status == 200, await response.text()
            yield Events(response.content)


class Events:
    def __init__(self, stream):
        self._stream = stream
        self.last_id = None

    async def through(self, kind, name=None):
        """Return (kind, name or cause) of the events up to the first of this kind, and name if given."""
        seen = []
        async with asyncio.timeout(HANG_S):
            async for line in self._stream:
                field, _, value = line.decode().rstrip().partition(": ")
                if field == "id":
                    self.last_id = value
                elif field == "data":
                    VALIDATORS["Event"].validate(data := json.loads(value))
                    seen.append((data["kind"], data.get("resourceId") or data.get("cause")))
                    if data["kind"] == kind and name in (None, seen[-1][1]):
                        return seen
        raise AssertionError(seen)


async def until(ask, is_wanted):
    """Ask until the answer is wanted, and return it."""
    answer = None
    try:
        async with asyncio.timeout(HANG_S):
            while not is_wanted(answer := await ask()):
                await asyncio.sleep(0.02)
    except TimeoutError as error:
        error.add_note(str(answer))
        raise
    return answer


def logs_of(shards):
    return "".join(f.read_text() for shard in shards.shards for f in shard.folder.glob("*.log"))


class SecuredSet(ShardSet):
    """Three shards of one node, which ask for a certificate and know the keys of `billing` and `ops`."""

    def __init__(self, folder):
        super().__init__(folder, count=3)
        self.issuer = issuer.Signer()
        (folder / "jwks.json").write_text(issuer.jwks(self.issuer))
        keys = [f'{name} = "sha256:{digest_of(key)}"' for name, key in KEYS.items()]
        rule = '[[allow]]\nwho = ["carol"]\nmay = ["lock"]\nlocks = ["carol/"]'
        (folder / "access.toml").write_text("\n".join(["[keys]", *keys, RULES, rule]))
        self.members, clients = pem.Signer(folder, "members"), pem.Signer(folder, "clients")
        self.carol = calling(self.members.ca, *clients.sign("carol"))
        cert, key = self.members.sign("node", "127.0.0.1")
        for shard in self.shards:
            shard.tls = self.members.caller("operator")
            shard.environment[1] |= {
                "RAFTLOCK_ACCESS": str(folder / "access.toml"),
                "RAFTLOCK_TLS_CERT": cert,
                "RAFTLOCK_TLS_KEY": key,
                "RAFTLOCK_TLS_CA": self.members.ca,
                "RAFTLOCK_TLS_CLIENT_CA": clients.ca,
            }

    def names(self, stem):
        """Return one name of each shard."""
        return [self.name_on(number, stem) for number in range(len(self.shards))]


@pytest.fixture(scope="package")
def shards(tmp_path_factory):
    running = SecuredSet(tmp_path_factory.mktemp("routed"))
    try:
        running.start_all()
        yield running
        assert "Traceback" not in logs_of(running)
    finally:
        running.stop_all()


@pytest.fixture
async def via(shards):
    """Return a function that returns a client of a shard's node. It shows the certificate of `carol`."""
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=shards.carol)) as session:

        def api(number, bearer=KEYS["ops"]):
            return Api(session, shards.shards[number].http(1).replace("http", "https"), bearer)

        yield api
