"""Single calls through raftlock's own interfaces. programs/client.mjs has the same for JavaScript.

Each call returns when its work is complete, with an answer that can be checked.
"""

import asyncio
import contextlib
import http.client
import json
import subprocess
import urllib.parse
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Protocol

from bench.interfaces.processes import raftlock
from bench.interfaces.stage import Target
from bench.report.results import BenchError
from raftlock.client import AsyncClient, AuditQuestion, Client

TTL_S = 30
PAGE = 1_000

type Terms = Mapping[str, Any]
"""`shared` or `limit`, which have the same names in every interface."""


class Way(Protocol):
    """One way to reach a node."""

    def lock(self, names: list[str], terms: Terms) -> int:
        """Acquire and release, and return the token."""

    def elect(self, name: str, value: str) -> str | None:
        """Campaign, read the leader and resign. Return the value that was read."""

    def holders(self, name: str) -> int:
        """Read all holders of a name, and return their number."""

    def locks(self, prefix: str) -> int:
        """List the locks under a prefix, and return their number."""

    def watch(self, prefix: str, names: list[str]) -> int:
        """Watch a prefix until it is synced, then lock `names`, if any, and see them all end.

        Return the number of holders and ends that were reported.
        """

    def history(self, name: str) -> int:
        """Read a name's audit records, and return how often it was released."""


def _watched(way: Way, kinds: Iterator[str], names: list[str]) -> int:
    holders = sum(kind == "holder" for kind in iter(kinds.__next__, "synced"))
    if names:
        way.lock(names, {})
    ends = (kind for kind in kinds if kind == "ended")
    return holders + len(list(zip(names, ends, strict=False)))


def _releases(records: Iterable[Mapping[str, Any]]) -> int:
    return sum(record["operation"] == "release" for record in records)


class Threads(contextlib.ExitStack):
    """The blocking client."""

    def __init__(self, target: Target) -> None:
        super().__init__()
        self._client = self.enter_context(Client(**target.client_options))

    def lock(self, names: list[str], terms: Terms) -> int:
        with self._client.lock(names, ttl=TTL_S, **terms) as lock:
            return lock.token

    def elect(self, name: str, value: str) -> str | None:
        election = self._client.election(name)
        with election.campaign(value, ttl=TTL_S):
            leader = election.leader()
        return leader.value if leader else None

    def holders(self, name: str) -> int:
        return len(self._client.describe(name).holders)

    def locks(self, prefix: str) -> int:
        return len(self._client.list(prefix=prefix))

    def watch(self, prefix: str, names: list[str]) -> int:
        with self._client.watch(prefix=prefix) as watch:
            return _watched(self, (change.kind for change in watch), names)

    def history(self, name: str) -> int:
        return _releases(self._client.audit_records(AuditQuestion(resource=name)))


class Tasks(contextlib.ExitStack):
    """The asyncio client. Starting a task for each call is part of the time."""

    def __init__(self, target: Target) -> None:
        super().__init__()
        self._run = self.enter_context(asyncio.Runner()).get_loop().run_until_complete
        self._client = self._run(AsyncClient(**target.client_options).__aenter__())
        self.callback(lambda: self._run(self._client.close()))

    async def _lock(self, names: list[str], terms: Terms) -> int:
        async with self._client.lock(names, ttl=TTL_S, **terms) as lock:
            return lock.token

    def lock(self, names: list[str], terms: Terms) -> int:
        return self._run(self._lock(names, terms))

    def elect(self, name: str, value: str) -> str | None:
        async def call() -> str | None:
            election = self._client.election(name)
            async with election.campaign(value, ttl=TTL_S):
                leader = await election.leader()
            return leader.value if leader else None

        return self._run(call())

    def holders(self, name: str) -> int:
        return len(self._run(self._client.describe(name)).holders)

    def locks(self, prefix: str) -> int:
        return len(self._run(self._client.list(prefix=prefix)))

    def watch(self, prefix: str, names: list[str]) -> int:
        async def call() -> int:
            holders = ends = 0
            async with self._client.watch(prefix=prefix) as watch:
                while (kind := (await anext(watch)).kind) != "synced":
                    holders += kind == "holder"
                if names:
                    await self._lock(names, {})
                while ends < len(names):
                    ends += (await anext(watch)).kind == "ended"
            return holders + ends

        return self._run(call())

    def history(self, name: str) -> int:
        async def call() -> int:
            records = self._client.audit_records(AuditQuestion(resource=name))
            return _releases([record async for record in records])

        return self._run(call())


class Http(contextlib.ExitStack):
    """The HTTP API, on one connection that is kept alive, and a new one for each watch."""

    def __init__(self, target: Target) -> None:
        super().__init__()
        self._target, self._headers = target, {"Content-Type": "application/json"}
        if target.access_key:
            self._headers["Authorization"] = f"Bearer {target.access_key}"
        self._connection = self.enter_context(self._connect())

    def _connect(self) -> contextlib.closing[http.client.HTTPConnection]:
        address, tls = self._target.http_address, self._target.tls
        if tls:
            return contextlib.closing(http.client.HTTPSConnection(address, context=tls))
        return contextlib.closing(http.client.HTTPConnection(address))

    def _ask(
        self, connection: http.client.HTTPConnection, path: str, body: Terms | None = None
    ) -> http.client.HTTPResponse:
        method, data = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
        connection.request(method, f"/api/v1/{path}", data, self._headers)
        response = connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            raise BenchError(f"HTTP {response.status}: {response.read(500).decode()}")
        return response

    def _call(self, path: str, body: Terms | None = None) -> Any:
        return json.load(self._ask(self._connection, path, body))

    def _pages(self, path: str, items: str, query: Terms) -> Iterator[Any]:
        """Yield the items of all pages."""
        query = {**query, "limit": PAGE}
        while True:
            page = self._call(f"{path}?{urllib.parse.urlencode(query)}")
            yield from page[items]
            if page.get("cursor"):
                query["cursor"] = page["cursor"]
            elif page.get("next"):
                query["from"] = page["nextFrom"]
            else:
                return

    @contextlib.contextmanager
    def _holding(self, name: str, body: Terms) -> Iterator[int]:
        grant = self._call("locks/acquire", {"clientId": "bench", "ttl": TTL_S, **body})
        yield grant["lockToken"]
        lock = {"resourceId": name, "lockToken": grant["lockToken"]}
        if not self._call("locks/release", lock)["released"]:
            raise BenchError(f"{name} was not released")

    def lock(self, names: list[str], terms: Terms) -> int:
        claims = [{"resourceId": name, **terms} for name in names]
        with self._holding(names[0], {"claims": claims} if claims[1:] else claims[0]) as token:
            return token

    def elect(self, name: str, value: str) -> str | None:
        with self._holding(
            name, {"resourceId": name, "blocking": True, "metadata": {"value": value}}
        ):
            return str(self._call(f"leaders/{name}")["value"])

    def holders(self, name: str) -> int:
        return len(list(self._pages(f"locks/{name}", "holders", {})))

    def locks(self, prefix: str) -> int:
        return len(list(self._pages("locks", "locks", {"prefix": prefix})))

    def watch(self, prefix: str, names: list[str]) -> int:
        with self._connect() as connection:
            lines = self._ask(connection, f"watch?prefix={prefix}")
            kinds = (json.loads(line[6:])["kind"] for line in lines if line.startswith(b"data: "))
            return _watched(self, kinds, names)

    def history(self, name: str) -> int:
        return _releases(self._pages("audit", "records", {"resource": name}))


class Command(contextlib.ExitStack):
    """The command line: a new process for each call."""

    def __init__(self, target: Target) -> None:
        super().__init__()
        self._environment = target.environment

    def _output(self, *arguments: str) -> str:
        done = subprocess.run(
            raftlock(*arguments), env=self._environment, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise BenchError(
                f"raftlock {arguments[0]} exited with {done.returncode}: {done.stderr}"
            )
        return done.stdout

    def lock(self, names: list[str], terms: Terms) -> int:
        flags = [
            f"--{key}" if value is True else f"--{key}={value}" for key, value in terms.items()
        ]
        flags += [f"--and={name}" for name in names[1:]]
        return int(self._output("lock", names[0], *flags, "--", "printenv", "RAFTLOCK_TOKEN"))

    def elect(self, name: str, value: str) -> str | None:
        return self._output("elect", name, value, "--", *raftlock("leader", name)).strip()

    def holders(self, name: str) -> int:
        return len(json.loads(self._output("get", name, "--json"))["holders"])

    def locks(self, prefix: str) -> int:
        return self._output("list", "--prefix", prefix, "--json").count("\n")

    def watch(self, prefix: str, names: list[str]) -> int:
        command = raftlock("watch", "--prefix", prefix)
        with subprocess.Popen(command, env=self._environment, stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout is not None
                return _watched(self, (line.split()[0].decode() for line in process.stdout), names)
            finally:
                process.kill()

    def history(self, name: str) -> int:
        holds = json.loads(self._output("history", name, "--json"))
        return sum(hold["end"] == "released" for hold in holds)
