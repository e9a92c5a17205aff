"""What a shard refuses, and what it tells clients about its set.

A leader checks every request here before it is logged or answered. The check needs no counterpart in apply,
because a shard's number and count never change.
"""

from typing import Any

from raftlock.locks import LockTable, Placement
from raftlock.locks.operations import OPERATIONS, Scope
from raftlock_wire.answers import Answer, BadRequest, Overloaded
from raftlock_wire.requests import (
    AcquireClaims,
    Attach,
    KeepAlive,
    KeyedRequest,
    OpenSession,
    Renew,
    Request,
    Watch,
)
from raftlock_wire.shards import UNCONFIRMED, ShardMap, ShardRoute, mixed_keys, shard_of

NOT_JOINED = "shards"
JOIN_RETRY_MS = 100


def placement_of(table: LockTable, configured: Placement | None) -> Placement | None:
    """Return the cluster's placement. Before its first command, a leader is about to log the `configured` one."""
    return table.placement if table.initialised else configured


def refusal_by_placement(
    request: Request,
    placement: Placement,
    table: LockTable,
    *,
    is_confirmed: bool,
    on_link: bool = False,
) -> Answer | None:
    """Return the answer to a request for what this shard does not serve."""
    serves = placement.serves
    if serves and is_confirmed:
        return _misplaced(request, placement)
    resumes = _resumes(request, table) or (on_link and type(request) is KeepAlive)
    if OPERATIONS[type(request)].scope is not Scope.NONE or (serves and resumes):
        reason = UNCONFIRMED if serves else NOT_JOINED
        return Overloaded(id=request.id, retry_after_ms=JOIN_RETRY_MS, reason=reason)
    return None


def _resumes(request: Request, table: LockTable) -> bool:
    """Return whether a request takes up a lease or a session from before the restart (S4).

    A replaced shard must not prolong one beyond its successor's wait. A session that cannot be
    attached gets no keep-alive, and its waiters hear of no handover. New sessions hold nothing.
    A link need not attach its sessions, so its keep-alives are refused instead.
    """
    if isinstance(request, OpenSession):
        return request.nonce in table.sessions.by_nonce
    return isinstance(request, Renew | Attach)


def _misplaced(request: Any, placement: Placement) -> BadRequest | None:
    if OPERATIONS[type(request)].scope is Scope.NAME:
        name = request.resource
    elif type(request) is Watch and not request.prefix:
        name = request.name
    else:
        return None
    if isinstance(request, AcquireClaims | KeyedRequest) and (
        problem := mixed_keys([claim.resource for claim in request.claims])
    ):
        return BadRequest(id=request.id, final=False, field="claims", problem=problem)
    number = shard_of(name, placement.count)
    if number == placement.shard:
        return None
    problem = (
        f"this name belongs to shard {number} of {placement.count}, and this is shard {placement.shard}: "
        "use a client that routes between shards, or HTTP"
    )
    return BadRequest(id=request.id, final=False, field="resource", problem=problem)


def client_map(
    placement: Placement, cluster_id: str, *, with_addresses: bool, of_peers: bool = False
) -> ShardMap:
    """Return the set as the answer to a hello states it. A node's gateway uses the peer ports."""
    routes = []
    for one in placement.shards:
        addresses = one.peer_addresses if of_peers else one.client_addresses
        routes.append(
            ShardRoute(one.cluster_id, one.generation, addresses if with_addresses else ())
        )
    unjoined = [
        ShardRoute(cluster_id if number == placement.shard else "", 0, ())
        for number in range(placement.count)
    ]
    return ShardMap(placement.set_id, placement.shard, routes or unjoined)
