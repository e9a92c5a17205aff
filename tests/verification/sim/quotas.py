"""Puts quotas by principal in force for a while, and checks what the nodes have counted."""

from collections import Counter
from collections.abc import Iterable

from raftlock.locks import LockTable
from raftlock.locks.store import keyed
from raftlock.replica.access.quotas import QuotaRule, Quotas
from raftlock.replica.tenants.usage import Usage
from tests.verification.checks.invariants import Violation
from tests.verification.sim.world.node import SimNode

TIGHT = Quotas(
    [
        QuotaRule(frozenset({"*"}), {"locks": 4, "waiters": 2}),
        QuotaRule(frozenset({"bob"}), {"sessions": 4, "requests_per_second": 10}),
    ]
)


def set_quotas(nodes: Iterable[SimNode], quotas: Quotas | None) -> None:
    """Reload the quotas of the running nodes. One that restarts has none, as if its file differed."""
    for node in nodes:
        if node.replica is not None:
            _check_usage(node, node.replica.table)
            node.replica.quotas.configure(quotas)


def _check_usage(node: SimNode, table: LockTable) -> None:
    usage = table.ledger.meter
    if not isinstance(usage, Usage) or not usage.is_complete:
        return
    waiters = list(table.iter_waiters())
    live = [session for session in table.sessions if not session.ended]
    outcomes = [one for page in table.keyed.pages for one in page.stored.values()]
    expected = (
        Counter([one.principal for one in (*table.grants, *waiters) for _ in one.claims]),
        Counter([waiter.principal for waiter in waiters]),
        Counter([session.principal for session in live])
        + Counter([lease.principal for lease in table.grants.key_leases.values()])
        + Counter([keyed.decode(one).principal for one in outcomes]),
    )
    for counts, wanted in zip((usage.locks, usage.waiters, usage.sessions), expected, strict=True):
        found = {name: count for shard in counts.shards for name, count in shard.items()}
        if found != wanted:
            raise Violation("usage is exact", f"n{node.node_id} counts {found}, not {wanted}")
