"""Detects rare situations in the logged commands of the key space."""

from collections.abc import Iterator

from raftlock.locks import Result
from raftlock.locks.state import State
from raftlock_wire.keys import Compare, CompareTarget, Delete, KeysRefused, Problem, Txn
from raftlock_wire.requests import ExpireLock, LeaseRequest, WriteKeys

_REFUSALS = {
    Problem.LEASE_NOT_FOUND: "a request names a key lease that is over",
    Problem.FOREIGN_LEASE: "a request names another principal's key lease",
    Problem.NO_SPACE: "a quota of the key space is reached",
    Problem.TOO_MUCH_WORK: "a transaction is refused for its work",
}


def on_lease(table: State, request: LeaseRequest) -> Iterator[str]:
    """Yield the situations that the expiry or the logged renewal of a key lease is about to meet."""
    lease = table.grants.key_leases.get(request.token)
    if lease is None:
        return
    if not isinstance(request, ExpireLock):
        yield "a key lease is renewed through the log"
    elif lease.rev == request.rev and (count := table.keys.key_count_of(lease.lease)):
        yield "a key lease expires with " + ("several keys" if count > 1 else "a key")


def on_write(table: State, request: WriteKeys) -> Iterator[str]:
    """Yield the situation of a withdrawal, which alone deletes a key on the condition of its mod_revision."""
    match request.operation:
        case Txn((Compare(key, _, CompareTarget.MOD, _, revision),), (Delete(),), ()):
            if found := table.keys.by_key.get(key):
                outcome = "deletes its key" if found.mod_revision == revision else "finds its key written again"  # fmt: skip
                yield f"a cancelled Lock or Campaign {outcome}"


def in_answer(answer: Result) -> Iterator[str]:
    """Yield the situations that an answer shows."""
    if isinstance(answer, KeysRefused) and answer.problem in _REFUSALS:
        yield _REFUSALS[answer.problem]
