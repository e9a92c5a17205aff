"""NODE_DETAILS: what the web page shows of a node beyond its status."""

import heapq
from collections.abc import Iterable
from itertools import islice

from raftlock.locks import LockTable
from raftlock.replica.access.authorization import Rights
from raftlock.replica.status import ReplicaView
from raftlock_wire import limits
from raftlock_wire.answers import Details, LockSummary, Sample
from raftlock_wire.requests import NodeDetails


def details(
    replica: ReplicaView,
    samples: Iterable[Sample | None],
    request: NodeDetails,
    rights: Rights | None,
) -> Details:
    """Answer from this node's table. Admission has checked that the caller may read the names that it gives."""
    table, own_id = replica.applier.table, replica.config.node_id
    queues, names = table.queues.by_resource, list(request.resources)
    if not names:
        readable = ("",) if rights is None else rights.read
        compared = islice(queues, limits.QUEUES_COMPARED_MAX)
        allowed = [name for name in compared if name.startswith(readable)]
        names = heapq.nlargest(limits.LONGEST_QUEUES_MAX, allowed, key=table.queues.length)
    return Details(
        id=request.id,
        summaries=[_summary(table, name) for name in names],
        sampled=not request.resources and len(queues) > limits.QUEUES_COMPARED_MAX,
        samples=list(samples),
        peers=[
            (member.node_id, member.client_address, replica.reaches(member.node_id))
            for member in replica.raft.membership.members
            if member.node_id != own_id
        ],
    )


def _summary(table: LockTable, name: str) -> LockSummary:
    grant = table.lookup(name)
    return LockSummary(
        resource=name,
        holders=table.grants.holder_count(name),
        waiters=table.queues.length(name),
        owner=grant.owner if grant else None,
        since_us=grant.granted_wall_us if grant else 0,
    )
