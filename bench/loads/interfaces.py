"""The latency of single calls through the public interfaces: Client, AsyncClient and HTTP."""

import asyncio
import contextlib
import http.client
import json
import statistics
import time
import urllib.parse
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Protocol

from bench.report.results import BenchError
from raftlock.client import AsyncClient, Claim, Client

TTL_S = 30
TIMEOUT_S = 60.0
PAGE = 1_000


class Interface(Protocol):
    """One way to reach a node. Each method returns when its work is complete."""

    def lock(self, claims: Sequence[Claim]) -> None:
        """Acquire and release."""

    def get(self, name: str) -> int:
        """Read all holders of a name, and return their number."""

    def watch(self, name: str) -> int:
        """Open a watch, read it until it is synced, and return the number of holders."""


class Threads:
    """The blocking client."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def lock(self, claims: Sequence[Claim]) -> None:
        with self._client.lock(list(claims), ttl=TTL_S):
            pass

    def get(self, name: str) -> int:
        return len(self._client.describe(name).holders)

    def watch(self, name: str) -> int:
        holders = 0
        with self._client.watch(name) as watch:
            while (kind := next(watch).kind) != "synced":
                holders += kind == "holder"
        return holders


class Tasks:
    """The asyncio client. Starting a task for each call is part of the time."""

    def __init__(self, client: AsyncClient, runner: asyncio.Runner) -> None:
        self._client, self._run = client, runner.get_loop().run_until_complete

    def lock(self, claims: Sequence[Claim]) -> None:
        async def call() -> None:
            async with self._client.lock(list(claims), ttl=TTL_S):
                pass

        self._run(call())

    def get(self, name: str) -> int:
        return len(self._run(self._client.describe(name)).holders)

    def watch(self, name: str) -> int:
        async def call() -> int:
            holders = 0
            async with self._client.watch(name) as watch:
                while (kind := (await anext(watch)).kind) != "synced":
                    holders += kind == "holder"
            return holders

        return self._run(call())


class Http:
    """The HTTP API, on one connection that is kept alive."""

    def __init__(self, connection: http.client.HTTPConnection) -> None:
        self._connection = connection

    def _call(self, path: str, body: dict[str, Any] | None = None) -> Any:
        method, data = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
        headers = {"Content-Type": "application/json"}
        self._connection.request(method, f"/api/v1/locks/{path}", data, headers)
        return json.load(self._response())

    def _response(self) -> http.client.HTTPResponse:
        response = self._connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            raise BenchError(f"HTTP {response.status}: {response.read(500).decode()}")
        return response

    def lock(self, claims: Sequence[Claim]) -> None:
        asked = [
            {"resourceId": claim.resource}
            | ({"shared": True} if claim.shared else {})
            | ({"limit": claim.limit} if claim.kind == "semaphore" else {})
            for claim in claims
        ]
        grant = self._call("acquire", {"claims": asked, "clientId": "bench", "ttl": TTL_S})
        self._call("release", {"resourceId": claims[0].resource, "lockToken": grant["lockToken"]})

    def get(self, name: str) -> int:
        page = self._call(f"{name}?limit={PAGE}")
        holders = len(page["holders"])
        while page["cursor"]:
            page = self._call(f"{name}?limit={PAGE}&cursor={urllib.parse.quote(page['cursor'])}")
            holders += len(page["holders"])
        return holders

    def watch(self, name: str) -> int:
        holders = 0
        with contextlib.closing(self._connection):
            self._connection.request("GET", f"/api/v1/watch?resource={name}")
            for line in self._response():
                if line == b"event: synced\n":
                    break
                holders += line == b"event: holder\n"
        return holders


@contextlib.contextmanager
def interfaces(endpoint: str, http_address: str) -> Iterator[dict[str, Interface]]:
    """Yield every interface to one node, by name."""
    with contextlib.ExitStack() as stack:
        runner, client = stack.enter_context(asyncio.Runner()), AsyncClient(endpoint)
        runner.run(client.__aenter__())
        stack.callback(lambda: runner.run(client.close()))
        connection = http.client.HTTPConnection(http_address, timeout=TIMEOUT_S)
        stack.callback(connection.close)
        yield {
            "Client": Threads(stack.enter_context(Client(endpoint))),
            "AsyncClient": Tasks(client, runner),
            "HTTP": Http(connection),
        }


def locking(*claims: Claim) -> Callable[[Interface], None]:
    """Return the call that acquires and releases these claims."""
    return lambda interface: interface.lock(claims)


def reading(method: str, name: str, holders: int) -> Callable[[Interface], None]:
    """Return a call of `get` or `watch` that raises BenchError unless it finds all holders."""

    def call(interface: Interface) -> None:
        if (found := getattr(interface, method)(name)) != holders:
            raise BenchError(f"{method} found {found:,} of the {holders:,} holders of {name}")

    return call


def median_ms(call: Callable[[Interface], None], interface: Interface, seconds: float) -> float:
    """Repeat a call for `seconds`, at least once, and return its median duration."""
    took: list[float] = []
    while not took or sum(took) < seconds:
        began = time.perf_counter()
        call(interface)
        took.append(time.perf_counter() - began)
    return round(statistics.median(took) * 1e3, 3)
