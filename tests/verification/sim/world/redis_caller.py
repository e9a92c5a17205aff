"""A simulated Redis client. Its threads acquire, extend, release and hand over one lock through any gateway."""

import asyncio
from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from raftlock.client.core.handles import Handle, HandleState, margin_us
from raftlock.gateways.redis import commands
from raftlock.gateways.redis.executor import Executor
from raftlock.gateways.redis.replies import Reply
from raftlock.gateways.redis.view import View
from raftlock_wire.requests import Claim
from tests.verification.checks.history import Op
from tests.verification.sim.world.gateway import FAILURES, Worker
from tests.verification.sim.world.http_caller import HANG_UP_CHANCE, TTLS_MS, HttpCaller

TTL_MS_MAX = 4_000

type Call = Callable[..., Reply]
type Script = Callable[[Call], Reply]
"""In Python, because Lua's limit on CPU time would make a run depend on its machine."""


def _acquire(names: list[str], value: str, ttl_ms: int, call: Call) -> Reply:
    return int(all(call("SET", name, value, "NX", "PX", ttl_ms) for name in names))


def _checked(names: list[str], value: str, then: Script, call: Call) -> Reply:
    return then(call) if all(call("GET", name) == value.encode() for name in names) else 0


def _extend(names: list[str], least_ms: int, more_ms: int, call: Call) -> Reply:
    """Return the new TTL, or 0 if it would not be longer."""
    left_ms = call("PTTL", names[0])
    assert isinstance(left_ms, int)
    if (ttl_ms := min(max(least_ms, left_ms + more_ms), TTL_MS_MAX)) <= left_ms:
        return 0
    for name in names:
        call("PEXPIRE", name, ttl_ms)
    return ttl_ms


def _hand_over(names: list[str], value: str, call: Call) -> Reply:
    return int(all(call("SET", name, value, "KEEPTTL") for name in names))


class RedisCaller(HttpCaller):
    """Counts each lease from when it sent the command, and relies on the longest that was acknowledged."""

    async def run(self) -> None:
        """Take one lock after another, until `stopping`."""
        rng = self._rng
        while True:
            await asyncio.sleep(rng.uniform(0.01, 0.4))
            if self.stopping:
                return
            names = [name for name, _, _ in self._draw_claims()]
            owner, ttl_ms = f"redis{self.number}/{next(self._serials)}", rng.choice(TTLS_MS)
            called_us = self._world.now_us
            self._checks.asks(owner, self._principal, is_keyed=False)
            patience_s = self._patience_s() if rng.random() < HANG_UP_CHANCE else None
            reply = await self._eval(owner, partial(_acquire, names, owner, ttl_ms), patience_s)
            if reply == 0:
                self._checks.holds_nothing(owner, "honest outcome")
            elif reply == 1:
                token, until_us = self._checks.token_of(owner), _end_us(called_us, ttl_ms)
                handle = Handle(names[0], token, owner, ttl_ms * 1_000, 0, 0, until_us)
                if self.believes(handle):
                    self._record("acquire", handle, called_us, "OK")
                    await self._use(handle, names)

    async def _eval(self, owner: str, script: Script, patience_s: float | None) -> Reply:
        """Return a script's reply, or None if its outcome is unknown."""
        gateway, caller = self._connect()
        self._note(f"sends c{gateway.number} a script of {owner} from {caller.address}")
        self._checks.sends(owner, caller.address)

        async def program(view: View) -> Reply:
            return script(
                lambda *words: commands.execute(view, [str(one).encode() for one in words])
            )

        async def serve(worker: Worker) -> Reply:
            return await Executor(lambda _: worker.shard, caller, owner, lambda: True).run(program)

        with suppress(TimeoutError, *FAILURES):
            return await asyncio.wait_for(gateway.call(serve), patience_s)
        return None

    async def _use(self, handle: Handle, names: list[str]) -> None:
        """Extend a lock from two threads at once, and then release it or let it expire."""
        self.handles, rng = [handle], self._rng
        self._monitor.holds(self, handle, [Claim(name, 1, 1) for name in names])
        while self._is_held(handle) and not self.stopping and rng.random() < 0.7:
            await asyncio.sleep(rng.uniform(0, min(0.5, self.relies_us(handle) / 1e6)))
            await asyncio.gather(
                self._extend(handle, names, handle.ttl_us // 1_000, 0),
                self._extend(handle, names, 0, rng.choice((10, 300))),
            )
        if self._is_held(handle) and rng.random() < 0.85:
            await self._release_and_hand_over(handle, names)
        else:
            until_us = min(handle.own_deadline_us, self._world.now_us)
            self._monitor.history.add(
                Op(self.number, "lost", handle.resource, handle.token, until_us, until_us, "")
            )

    async def _extend(self, handle: Handle, names: list[str], least_ms: int, more_ms: int) -> None:
        await asyncio.sleep(self._rng.uniform(0, 0.003))
        called_us, extend = self._world.now_us, partial(_extend, names, least_ms, more_ms)
        script = partial(_checked, names, handle.owner, extend)
        ttl_ms = await self._eval(handle.owner, script, max(0, self.relies_us(handle)) / 1e6)
        if self._is_held(handle) and isinstance(ttl_ms, int) and ttl_ms:
            self._monitor.outcomes["Redis extended"] += 1
            handle.own_deadline_us = max(handle.own_deadline_us, _end_us(called_us, ttl_ms))
            self._monitor.counts_on(self)

    async def _release_and_hand_over(self, handle: Handle, names: list[str]) -> None:
        """A successor that was told that the lock is now its own must not lose it to the checked release."""
        handle.state, called_us = HandleState.RELEASED, self._world.now_us
        self._record("release", handle, called_us, "")
        checked, successor = partial(partial, _checked, names, handle.owner), f"{handle.owner}+"
        released, handed = await asyncio.gather(
            self._eval(handle.owner, checked(lambda call: call("DEL", *names)), 1),
            self._eval(handle.owner, checked(partial(_hand_over, names, successor)), 1),
        )
        if handed == 1 and self.relies_us(handle) > 0:
            self._check_lease(handle, successor)
        if released == len(names):
            self._record("release", handle, called_us, "OK")

    def _is_held(self, handle: Handle) -> bool:
        if is_held := self.believes(handle):
            self._check_lease(handle, handle.owner)
            self._monitor.counts_on(self)
        return is_held

    def _check_lease(self, handle: Handle, value: str) -> None:
        if handle.token not in self._monitor.leases.forced:
            self._checks.still_has(handle.token, {"redis": b64encode(value.encode()).decode()})


def _end_us(called_us: int, ttl_ms: int) -> int:
    return called_us + ttl_ms * 1_000 - margin_us(ttl_ms * 1_000)
