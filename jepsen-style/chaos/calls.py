"""Calls of the Python client, each recorded in the history with what it was told."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Any, Protocol

from msgspec.structs import astuple

from chaos.history import Recorder, deadline_ns
from raftlock.client import (
    AcquireResult,
    AsyncClient,
    BadRequest,
    Claim,
    Deadlock,
    Lock,
    LockLost,
    NotAcquired,
    OutcomeUnknown,
    Overloaded,
    QuotaExceeded,
    RaftlockError,
    Unavailable,
)
from raftlock.client.locking.acquiring import Acquirer

_LIMITS = {"exclusive": 1, "shared": 0}


class _CountingAcquirer(Acquirer):
    keys: int = 0

    async def _once(self, *arguments: Any, **options: Any) -> AcquireResult:
        self.keys += 1
        return await super()._once(*arguments, **options)


class CountingClient(AsyncClient):
    """Counts the keys under which it asks: an acquire takes a new one when it has lost its session, or an offer."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._acquirer = self.counted = _CountingAcquirer(*astuple(self._acquirer))


class Held(Protocol):
    """A lock of either API, as its holder sees it."""

    @property
    def resource(self) -> str:
        """Return its name."""

    @property
    def token(self) -> int:
        """Return its fencing token."""

    @property
    def held(self) -> bool:
        """Return whether its holder counts on it."""

    def raise_if_lost(self) -> None:
        """Raise LockLost unless it is held."""


def believed_ns(lock: Held) -> int:
    """Return the time now if the lock is still held, or else 0."""
    now_ns = time.monotonic_ns()
    return now_ns if lock.held else 0


class Calls:
    """The calls of one process of the history, one at a time."""

    def __init__(self, process: str, recorder: Recorder) -> None:
        self._process, self._recorder = process, recorder

    def begin(self, f: str, value: dict[str, Any]) -> None:
        """Record an invocation."""
        self._recorder.event(self._process, "invoke", f, value, None)

    def end(self, f: str, kind: str, value: dict[str, Any]) -> None:
        """Record a response."""
        self._recorder.event(self._process, kind, f, value, None)

    def failed(self, f: str, error: RaftlockError, **more: Any) -> None:
        """Record what an error says: only an outcome that is not known may take effect later."""
        kind, value = "info", {"status": type(error).__name__, "why": str(error)}
        if isinstance(error, OutcomeUnknown):
            value = {"status": "UNKNOWN"}
        elif isinstance(error, Unavailable):
            kind, value = "fail", {"status": "NO_QUORUM"}
        elif isinstance(error, Overloaded):
            kind, value = "fail", {"status": "OVERLOADED"}
        elif isinstance(error, QuotaExceeded):
            kind, value = "fail", {"status": "QUOTA_EXCEEDED"}
        elif isinstance(error, BadRequest):
            kind, value = "fail", {"status": "BAD_REQUEST", "why": str(error)}
        self.end(f, kind, value | more)

    # acquire and release

    async def acquire(
        self, client: CountingClient, claims: Sequence[Claim], ttl: float | None, wait: float
    ) -> Lock | None:
        """Acquire a lock outside any block."""
        self._begin_acquire(client, claims, self._process, ttl, wait)
        try:
            result = await client.try_acquire(list(claims), ttl=ttl, wait=wait)
        except RaftlockError as error:
            self.failed("acquire", error, keys=client.counted.keys)
            return None
        if isinstance(result, Lock):
            self._granted(client, result)
            return result
        self._refused(client, result)
        return None

    @contextlib.asynccontextmanager
    async def block[Held: Lock](
        self,
        client: CountingClient,
        block: contextlib.AbstractAsyncContextManager[Held],
        claim: Claim,
        *,
        owner: str,
        ttl: float | None,
        wait: float,
    ) -> AsyncIterator[Held]:
        """Enter and leave a block that asks for `claim` on these terms. Its errors are raised."""
        async with contextlib.AsyncExitStack() as stack:
            self._begin_acquire(client, [claim], owner, ttl, wait)
            try:
                with self._cancellable("acquire", client):
                    lock = await stack.enter_async_context(block)
            except NotAcquired as refusal:
                self._refused(client, refusal)
                raise
            except RaftlockError as error:
                self.failed("acquire", error, keys=client.counted.keys)
                raise
            self._granted(client, lock)
            try:
                yield lock
            finally:
                # The end of the block would release it too, but without showing the response.
                await self.release(client, lock)

    @contextlib.contextmanager
    def _cancellable(self, f: str, client: CountingClient) -> Iterator[None]:
        """Record an unknown outcome if the loss of an enclosing block's lock cancels the call."""
        try:
            yield
        except asyncio.CancelledError:
            self.end(f, "info", {"status": "UNKNOWN", "keys": client.counted.keys})
            raise

    def _begin_acquire(
        self,
        client: CountingClient,
        claims: Sequence[Claim],
        owner: str,
        ttl: float | None,
        wait: float,
    ) -> None:
        value: dict[str, Any] = {
            "resource": claims[0].resource,
            "owner": owner,
            "ttl_ms": None if ttl is None else int(ttl * 1_000),
            "wait_ms": wait * 1e3,
        }
        if len(claims) > 1 or claims[0].kind != "exclusive":
            value["claims"] = [[c.resource, c.weight, _LIMITS.get(c.kind, c.limit)] for c in claims]
        self.begin("acquire", value)
        client.counted.keys = 0

    def _granted(self, client: CountingClient, lock: Lock) -> None:
        value = {"status": "OK", "token": lock.token, "deadline_ns": deadline_ns(lock)}
        self.end("acquire", "ok", value | {"keys": client.counted.keys})

    def _refused(self, client: CountingClient, refusal: AcquireResult | NotAcquired) -> None:
        token = refusal.token if isinstance(refusal, NotAcquired) else refusal.holder_token
        value: dict[str, Any] = {
            "status": refusal.status.name,
            "resource": refusal.resource,
            "holder_token": token,
            "keys": client.counted.keys,
        }
        if isinstance(refusal, Deadlock):
            value["cycle"] = refusal.cycle
        self.end("acquire", "fail", value)

    async def release(
        self, client: CountingClient, lock: Lock, *, name: str = "", held_until_ns: int = 0
    ) -> None:
        """Release a lock by one of its names. `held_until_ns` counts if it has been lost since."""
        name = name or lock.resource
        held_until_ns = believed_ns(lock) or held_until_ns
        self.begin(
            "release", {"resource": name, "token": lock.token, "held_until_ns": held_until_ns}
        )
        try:
            with self._cancellable("release", client):
                held = await client.release_token(name, lock.token)
                await lock.release()
        except RaftlockError as error:
            self.failed("release", error)
            return
        if held:
            self.end("release", "ok", {"status": "OK"})
        else:
            self.end("release", "fail", {"status": "NOT_HELD"})

    # the others

    async def check(self, client: AsyncClient, resource: str, token: int) -> None:
        """Ask whether a token holds a name."""
        self.begin("check", {"resource": resource, "token": token})
        try:
            current = await client.check(resource, token)
        except RaftlockError as error:
            self.failed("check", error)
            return
        status = {"status": "OK"} if current else {"status": "NOT_HELD"}
        self.end("check", "ok" if current else "fail", status)

    async def change_ttl(self, lock: Lock, ttl: float) -> None:
        """Change a lock's TTL. Raise LockLost."""
        value = {"resource": lock.resource, "token": lock.token, "ttl_ms": int(ttl * 1_000)}
        self.begin("change_ttl", value)
        try:
            await lock.change_ttl(ttl)
        except LockLost:
            self.end("change_ttl", "fail", {"status": "NOT_HELD"})
            raise
        except RaftlockError as error:
            self.failed("change_ttl", error)
            return
        self.end("change_ttl", "ok", {"status": "OK", "deadline_ns": deadline_ns(lock)})

    async def get(self, client: AsyncClient, resource: str) -> None:
        """Ask for a name's oldest holder."""
        self.begin("get", {"resource": resource})
        try:
            info = await client.get(resource)
        except RaftlockError as error:
            self.failed("get", error)
            return
        token = 0 if info is None else info.token
        self.end("get", "ok", {"status": "OK", "holder_token": token})

    async def force_release(self, client: AsyncClient, resource: str, *, now: bool) -> None:
        """Take a name from its oldest holder."""
        try:
            info = await client.get(resource)
        except RaftlockError:
            return
        if info is None or not info.token:
            return
        value = {"resource": resource, "token": info.token, "now": now}
        self.begin("force_release", value)
        try:
            held = await client.force_release(resource, info.token, reason="chaos", now=now)
        except RaftlockError as error:
            self.failed("force_release", error)
            return
        status = {"status": "OK"} if held else {"status": "NOT_HELD"}
        self.end("force_release", "ok" if held else "fail", status)
