"""Nested blocks that take two names in any order, so that they deadlock (P6).

Each round has an owner of its own. An owner and a name in a reported cycle therefore identify one
acquire in the history, and the check rebuilds the cycle from what the other clients recorded.
"""

import contextlib
from collections.abc import Iterator, Sequence

from chaos.beliefs import grants
from chaos.calls import CountingClient
from chaos.workloads.base import MIXED, Findings, Records, Tried, Workload
from raftlock.client import Claim, Lock, RaftlockError
from raftlock_wire.cycles import Wait
from tests.verification.linearizability import Operation, Outcome
from tests.verification.linearizability.history import NEVER_NS
from tests.verification.linearizability.lock_model import fit_together

NAMES = tuple(f"{MIXED}{{nested}}:{number}" for number in range(3))
APART = f"{MIXED}nested:apart"
"""In a set it is on another shard, so a cycle through it is not detected and lasts until a wait ends."""
APART_SHARE = 0.1
WAIT_S = 2.0
DEADLOCKS_MIN = 1


class Nested(Workload):
    """Takes one name, and inside that block another."""

    async def once(self, client: CountingClient) -> None:
        """See Workload."""
        names = (NAMES[0], APART) if self.rng.random() < APART_SHARE else NAMES
        outer, inner = self.rng.sample(names, 2)
        with contextlib.suppress(RaftlockError):
            async with self._block(client, outer):
                await self.work()
                async with self._block(client, inner):
                    await self.work()

    def _block(
        self, client: CountingClient, name: str
    ) -> contextlib.AbstractAsyncContextManager[Lock]:
        kinds = [Claim(name), Claim(name), Claim(name, shared=True), Claim(name, limit=2)]
        claim, ttl = self.rng.choice(kinds), self.any_ttl()
        block = client.lock(claim, owner=self.label, ttl=ttl, wait=WAIT_S)
        return self.calls.block(client, block, claim, owner=self.label, ttl=ttl, wait=WAIT_S)


class Cycles:
    """Checks reported cycles against a history."""

    def __init__(self, ops: Sequence[Operation]) -> None:
        self._acquires = {(op.asked["owner"], op.resource): op for op in ops if op.f == "acquire"}
        self._grants = {op.token: op for op in grants(ops)}
        self._ended_ns = {op.token: op.return_ns for op in ops if op.f == "release"}

    def flaws(self, victim: Operation) -> Iterator[str]:
        """Yield each reason why the cycle that an acquire was told did not exist."""
        cycle = [Wait(*step) for step in victim.told.get("cycle", ())]
        waiters = [op for w in cycle if (op := self._acquires.get((w.owner, w.resource)))]
        if len(waiters) < len(cycle) or waiters[:1] != [victim]:
            yield "it does not start with this acquire, or has a wait that nobody asked for"
            return
        for wait, waiter, other in zip(cycle, waiters, waiters[1:] + waiters[:1], strict=True):
            if wait.other != other.asked["owner"]:
                yield f"{wait.other} is not the next to wait"
            elif wait.token and not self._keeps_out(wait, waiter, other):
                yield f"{wait.other} did not keep {wait.owner} out with token {wait.token}"
            elif not wait.token and not _is_ahead(other, waiter):
                yield f"{wait.other} was not ahead of {wait.owner}"
        ends = [op.return_ns for op in waiters]
        ends += [self._ended_ns.get(wait.token, NEVER_NS) for wait in cycle]
        if max(op.call_ns for op in waiters) > min(ends):
            yield "its waits and grants did not all exist at one moment"

    def _keeps_out(self, wait: Wait, waiter: Operation, other: Operation) -> bool:
        """Return whether `other` waits inside the block of a grant that leaves no room for `waiter`."""
        grant = self._grants.get(wait.token)
        return (
            grant is not None
            and grant is self._acquires.get((wait.other, wait.resource))
            and grant.return_ns <= other.call_ns
            and not fit_together([*grant.claims, *waiter.claims])
        )


def _is_ahead(first: Operation, second: Operation) -> bool:
    """Return whether `first` can have been ahead of `second` in a queue."""
    # An acquire that used a second key has lost its place once.
    served = all(op.outcome is Outcome.OK and op.told.get("keys") == 1 for op in (first, second))
    overtaken = served and first.token > second.token
    return first is not second and first.resource == second.resource and not overtaken


def judge(records: Records) -> Findings:
    """Check that every reported deadlock was real."""
    victims, problems = 0, []
    for shard in records.by_shard():
        cycles = Cycles(shard.on([*NAMES, APART]))
        for op in shard.ops:
            if op.status == "DEADLOCK":
                victims += 1
                problems += [f"false deadlock: {flaw}: {op}" for flaw in cycles.flaws(op)]
    return Findings(problems, [Tried("deadlocks reported", victims, DEADLOCKS_MIN)])
