"""A weighted semaphore whose clients disagree about its limit, as in a rolling deployment (P1)."""

from chaos.beliefs import no_two_believe, overlaps
from chaos.calls import CountingClient
from chaos.workloads.base import MIXED, Findings, Records, Tried, Workload
from raftlock.client import Claim

NAME = f"{MIXED}semaphore"
LIMITS = (3, 4, 6)
WEIGHTS = (1, 1, 2, 3)
TOGETHER_MIN = 3
REFUSALS_MIN = 1


class Permits(Workload):
    """Holds some of the semaphore for a moment."""

    pause_s = 0.1

    async def once(self, client: CountingClient) -> None:
        """See Workload."""
        claim = Claim(NAME, limit=self.rng.choice(LIMITS), weight=self.rng.choice(WEIGHTS))
        await self.hold(client, [claim])


def judge(records: Records) -> Findings:
    """Check that the holders at any moment were within the smallest of their limits."""
    ops = records.on([NAME])
    return Findings(
        no_two_believe(ops),
        [
            Tried("permits held beside others", sum(1 for _ in overlaps(ops)), TOGETHER_MIN),
            Tried("permits refused", sum(op.status == "HELD" for op in ops), REFUSALS_MIN),
        ],
    )
