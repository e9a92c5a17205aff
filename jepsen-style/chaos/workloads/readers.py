"""Readers and writers of one guarded register (P5).

A reader reads twice, so a write during its hold gets the second read refused. A writer that overlaps a
later reader is refused too. Either refusal is a violation unless the refused client had lost its lock.
"""

from chaos.beliefs import overlaps
from chaos.calls import CountingClient
from chaos.workloads.base import MIXED, Findings, Records, Tried, Workload
from raftlock.client import Claim, Lock

NAME = f"{MIXED}document"
WRITES_MIN = 3
READS_MIN = 10
TOGETHER_MIN = 3


class ReaderOrWriter(Workload):
    """Reads under a shared lock, or adds one under an exclusive lock."""

    async def once(self, client: CountingClient) -> None:
        """See Workload."""
        await self.hold(client, [Claim(NAME, shared=self.rng.random() < 0.7)])

    async def use(self, lock: Lock) -> None:
        """See Workload."""
        if not lock.claims[0].shared:
            await self.increment(lock)
            return
        register = self.register(NAME)
        with self.fenced(lock):
            first = register.read(lock.token)
            await self.work()
            self.note("read", token=lock.token, values=[first, register.read(lock.token)])


def judge(records: Records) -> Findings:
    """Check that no update was lost, and that nothing was written while a reader held the lock."""
    reads = records.noted("read")
    changed = [
        f"reader {read['token']} saw the values {read['values']} in one hold"
        for read in reads
        if len(set(read["values"])) > 1
    ]
    together = sum(1 for _ in overlaps(records.on([NAME])))
    return Findings(
        [*changed, *records.lost_updates([NAME]), *records.refused_holders([NAME])],
        [
            Tried("guarded reads", len(reads), READS_MIN),
            Tried("readers beside another", together, TOGETHER_MIN),
            Tried("writes between readers", records.writes([NAME]), WRITES_MIN),
        ],
    )
