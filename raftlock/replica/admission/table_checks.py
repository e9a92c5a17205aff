"""Refusals that depend on this node's lock table, of requests that must not reach the log."""

from collections.abc import Sequence

from raftlock.locks import LockTable
from raftlock.locks.operations import OPERATIONS, Route
from raftlock.replica.access.authorization import Rights, forbidden
from raftlock.replica.clients.frames import overloaded
from raftlock_wire.answers import Answer
from raftlock_wire.keys import Compare, KeysRefused, Problem, Put, parts_of
from raftlock_wire.requests import ForceRelease, ReadKeys, Request, WriteKeys

OLD_VERSION = "version"
"""A member's build lacks the command, or the cluster has not yet seen that all have it."""
BEHIND = "behind"
"""This node has not applied the grant that a request names."""
ALL_LOGGED_SINCE = max(op.since for op in OPERATIONS.values() if op.route is Route.LOG)
"""From this version on, every command that a client can send may be logged."""

_OTHER_NAMES = "the access file does not allow this client to force-release every name of this lock"


def refusals_by_version(logged: Sequence[Request], version: int) -> list[Answer]:
    """Return the answers to commands that this version lacks. Applying one would stop every node."""
    ids = {request.id for request in logged if OPERATIONS[type(request)].since > version}
    # Requests are removed from their frame by id, so two that share one are both refused.
    return [overloaded(request.id, OLD_VERSION) for request in logged if request.id in ids]


def refusals_of_values(requests: Sequence[Request], size_max: int) -> list[Answer]:
    """Return the answers to requests with larger values, which older builds could not even decode."""
    ids = {
        request.id
        for request in requests
        if isinstance(request, ReadKeys | WriteKeys)
        for part in parts_of(request.operation)
        if isinstance(part, Put | Compare) and len(part.value) > size_max
    }
    return [KeysRefused(id=r.id, problem=Problem.VALUE_TOO_LARGE) for r in requests if r.id in ids]


def refusals_of_forcing(
    logged: Sequence[Request], rights: Rights, table: LockTable, *, named: bool
) -> list[Answer]:
    """Return the answers to force-releases that could end a claim which the client may not force.

    A grant's names never change, so even a follower knows them once it has applied the token.
    """
    refused: list[Answer] = []
    if "" in rights.force:
        return refused
    for request in logged:
        if type(request) is not ForceRelease:
            continue
        grant = table.grants.get(request.resource, request.token)
        if request.token > table.token:
            refused.append(overloaded(request.id, BEHIND))
        elif (
            grant is not None
            and grant.token == request.token
            and not all(claim.resource.startswith(rights.force) for claim in grant.claims)
        ):
            refused.append(forbidden(request.id, _OTHER_NAMES, named=named))
    return refused
