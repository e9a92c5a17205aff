"""Transfers between accounts under one grant of both names, and totals under a shared grant of all (P3).

Every balance starts at 0. A transfer is two separate writes, so the sum is off while one is in progress.
If the lock is lost between them, fencing refuses the credit, and the client records the dropped amount.
"""

import math

from chaos.calls import CountingClient
from chaos.register import StaleToken
from chaos.workloads.base import MIXED, Findings, Records, Tried, Workload
from raftlock.client import Claim, Lock

NAMES = tuple(f"{MIXED}{{bank}}:{number}" for number in range(4))
"""They share a placement key, since they are acquired together."""
TRANSFERS_MIN = 5
TOTALS_MIN = 2


class Teller(Workload):
    """Moves an amount between two accounts, or adds up all of them."""

    async def once(self, client: CountingClient) -> None:
        """See Workload."""
        if self.rng.random() < 0.3:
            claims = [Claim(name, shared=True) for name in self.rng.sample(NAMES, len(NAMES))]
        else:
            claims = [Claim(name) for name in self.rng.sample(NAMES, 2)]
        await self.hold(client, claims)

    async def use(self, lock: Lock) -> None:
        """See Workload."""
        with self.fenced(lock):
            await (self._total(lock) if lock.claims[0].shared else self._transfer(lock))

    async def _total(self, lock: Lock) -> None:
        first, *others = map(self.register, NAMES)
        total = first.read(lock.token)
        await self.work()
        total += sum(account.read(lock.token) for account in others)
        self.note("total", token=lock.token, total=total)

    async def _transfer(self, lock: Lock) -> None:
        source, target = (self.register(claim.resource) for claim in lock.claims)
        token, amount = lock.token, self.rng.randint(1, 100)
        debited, credited = source.read(token) - amount, target.read(token) + amount
        source.write(token, debited)
        await self.work()
        try:
            target.write(token, credited)
        except StaleToken:
            self.note("dropped", token=token, amount=amount)
            raise
        self.note("transferred", token=token)


def judge(records: Records) -> Findings:
    """Check every total, and the balances at the end, against the amounts that were dropped before."""
    dropped, totals = records.noted("dropped"), records.noted("total")
    balances = sum([0, *records.values(name)][-1] for name in NAMES)
    found = [(f"under token {one['token']}", one["token"], one["total"]) for one in totals]
    problems = records.refused_holders(NAMES)
    for when, token, total in [*found, ("at the end", math.inf, balances)]:
        expected = -sum(one["amount"] for one in dropped if one["token"] < token)
        if total != expected:
            problems.append(f"the accounts add up to {total} {when}, not {expected}")
    return Findings(
        problems,
        [
            Tried("transfers", len(records.noted("transferred")), TRANSFERS_MIN),
            Tried("totals", len(totals), TOTALS_MIN),
        ],
    )
