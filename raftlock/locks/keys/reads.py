"""What the key space answers without changing."""

from collections.abc import Callable

from raftlock.locks.keys.transaction import Refusal, Transaction, own_lease
from raftlock.locks.state import State
from raftlock_wire import limits
from raftlock_wire.answers import Answer, Overloaded
from raftlock_wire.keys import KeysRefused, KeysResult, LeaseFound, LeaseList
from raftlock_wire.requests import ListLeases, ReadKeys, ReadLease

BUSY_RETRY_MS = 5
_LEASES_PER_WORK = 4


def busy(request_id: int) -> Overloaded:
    """Return the answer to a request for which its entry or its turn has no work left."""
    return Overloaded(id=request_id, retry_after_ms=BUSY_RETRY_MS, reason="queue")


class KeyReads:
    """Answers reads, up to a bounded amount of work in each turn."""

    def __init__(self) -> None:
        self._work = 0

    def begin_turn(self) -> None:
        """Renew the budget."""
        self._work = 0

    def keys(self, state: State, request: ReadKeys) -> Answer:
        """Answer a range, or a transaction that cannot write."""
        if self._work >= limits.KEY_WORK_MAX:
            return busy(request.id)
        transaction = Transaction(state, "")
        try:
            result = transaction.run(request.operation)
        except Refusal as refusal:
            return KeysRefused(id=request.id, problem=refusal.problem)
        finally:
            self._work += transaction.work
        return KeysResult(id=request.id, revision=state.keys.revision, result=result)

    def lease(
        self,
        state: State,
        request: ReadLease,
        principal: str,
        left_ms: Callable[[int], int | None],
    ) -> Answer:
        """Answer with a lease's TTL and keys. `left_ms` gives the time that a token has left."""
        if self._work >= limits.KEY_WORK_MAX:
            return busy(request.id)
        try:
            lease = own_lease(state, request.lease, principal)
        except Refusal as refusal:
            return KeysRefused(id=request.id, problem=refusal.problem)
        keys = state.keys.keys_of(request.lease) if request.with_keys else []
        self._work += len(keys) + sum(map(len, keys)) // limits.KEY_BYTES_PER_WORK
        return LeaseFound(
            id=request.id,
            revision=state.keys.revision,
            ttl_ms=lease.ttl_ms,
            expires_in_ms=left_ms(lease.token) or 0,
            keys=keys,
        )

    def leases(self, state: State, request: ListLeases, principal: str) -> Answer:
        """Answer with the ids of a principal's leases."""
        if self._work >= limits.KEY_WORK_MAX:
            return busy(request.id)
        leases = state.grants.key_leases.values()
        self._work += len(leases) // _LEASES_PER_WORK
        own = [lease.lease for lease in leases if lease.principal == principal]
        return LeaseList(id=request.id, revision=state.keys.revision, leases=own)
