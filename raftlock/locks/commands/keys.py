"""The commands of the key space.

Its leases are grants without a resource, so the leader times, renews and expires them with the
code that does so for locks (L1 to L7). Its revisions are drawn from the fencing tokens (T1, T2).
"""

from msgspec.structs import replace

from raftlock.locks.context import Applied, Context
from raftlock.locks.keys.reads import busy
from raftlock.locks.keys.space import KeySpace
from raftlock.locks.keys.transaction import Refusal, Transaction, own_lease
from raftlock.locks.model import KeyLease
from raftlock.locks.state import State
from raftlock.locks.versions import KEY_SHARES_SINCE
from raftlock_wire import limits
from raftlock_wire.answers import Answer, Overloaded
from raftlock_wire.effects import Effect
from raftlock_wire.keys import KeysAnswer, KeysRefused, KeysResult, LeaseGranted, Problem
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import CompactKeys, GrantLease, Request, RevokeLease, WriteKeys


def write_keys(state: State, request: WriteKeys, context: Context) -> Answer:
    """Carry out a put, a delete or a transaction, entirely or not at all."""
    if refusal := _overload_refusal(state, request, context.applied):
        return refusal
    space, size_before, count_before = state.keys, state.keys.size, len(state.keys.by_key)
    transaction = Transaction(state, context.principal)
    writer, size_limit = transaction.writer, state.settings.key_space_limit
    try:
        result = transaction.run(request.operation)
        if space.size > size_before and (space.sizes.room(writer, size_limit) < 0 or state.is_full):
            raise Refusal(Problem.NO_SPACE)
        if len(space.by_key) > count_before and space.key_counts.room(writer, limits.KEYS_MAX) < 0:
            raise Refusal(Problem.NO_SPACE)
    except Refusal as refused:
        transaction.undo()
        return KeysRefused(id=request.id, problem=refused.problem)
    finally:
        context.applied.key_work += transaction.work
    _commit(state, transaction, size_before, context.applied)
    return KeysResult(id=request.id, revision=space.revision, result=result)


def _overload_refusal(state: State, request: Request, applied: Applied) -> Answer | None:
    if state.refuses_ms:
        # Clients may still rely on leases from before the recovery (T2).
        return Overloaded(id=request.id, retry_after_ms=state.refuses_ms, reason="restore")
    return busy(request.id) if applied.key_work >= limits.KEY_WORK_MAX else None


def _commit(state: State, transaction: Transaction, size_before: int, applied: Applied) -> None:
    """Make a transaction's changes the next revision, if there are any."""
    if not transaction.events:
        return
    space = state.keys
    state.token = space.revision = transaction.next_revision
    state.ledger.size += space.size - size_before
    space.ring.add(transaction.events)
    space.ring.trim(state.version)
    applied.key_events += transaction.events
    for event in transaction.events:
        is_put = event.kv.version > 0
        kv = event.kv if is_put or event.previous is None else event.previous
        effect = Effect.KEY_PUT if is_put else Effect.KEY_DELETED
        applied.note(effect, kv.key, kv.create_revision, space.revision, kv.lease)


def compact_keys(state: State, request: CompactKeys, _: Context) -> Answer:
    """Forget the events before a revision."""
    space = state.keys
    if request.revision > space.revision:
        return KeysRefused(id=request.id, problem=Problem.FUTURE_REVISION)
    if request.revision <= space.ring.floor:
        return KeysRefused(id=request.id, problem=Problem.COMPACTED)
    space.ring.forget_before(request.revision)
    return KeysAnswer(id=request.id, revision=space.revision)


def grant_lease(state: State, request: GrantLease, context: Context) -> Answer:
    """Start a lease. Unless the client has chosen its id, that is a new token."""
    if refusal := _overload_refusal(state, request, context.applied):
        return refusal
    tokens = state.keys.lease_tokens
    if request.lease in tokens:
        return KeysRefused(id=request.id, problem=Problem.LEASE_EXISTS)
    room = limits.KEY_LEASES_MAX - len(tokens)
    if state.version >= KEY_SHARES_SINCE:
        room = state.keys.lease_counts.room(context.principal, limits.KEY_LEASES_MAX)
    if room < 1 or state.is_full:
        return KeysRefused(id=request.id, problem=Problem.NO_SPACE)
    state.token += 1
    while not request.lease and state.token in tokens:
        # A client has chosen this id. The counter passes each such id once, so the work is bounded.
        state.token += 1
    lease = KeyLease(
        resource="",
        token=state.token,
        rev=state.applied_index,
        state=GrantState.HELD,
        owner="",
        session=0,
        slot=0,
        n=0,
        ttl_ms=request.ttl_ms,
        wait_ms=0,
        metadata=None,
        principal=context.principal,
        address=context.address,
        granted_wall_us=state.wall_us,
        stamp_us=state.stamp_us,
        offer=False,
        detached=False,
        lease=request.lease or state.token,
    )
    tokens[lease.lease] = lease.token
    state.keys.lease_counts.add(lease.principal, 1)
    state.grants.add(lease)
    context.applied.new_grants.append(lease)
    return LeaseGranted(id=request.id, revision=state.keys.revision, lease=lease.lease)


def revoke_lease(state: State, request: RevokeLease, context: Context) -> Answer:
    """End a lease at its client's request."""
    if context.applied.key_work >= limits.KEY_WORK_MAX:
        return busy(request.id)
    try:
        lease = own_lease(state, request.lease, context.principal)
    except Refusal as refused:
        return KeysRefused(id=request.id, problem=refused.problem)
    end_lease(state, lease, context.applied)
    return KeysAnswer(id=request.id, revision=state.keys.revision)


def end_lease(state: State, lease: KeyLease, applied: Applied) -> None:
    """Remove a lease, and delete its keys in order, at one revision."""
    applied.note(Effect.KEY_LEASE_ENDED, lease.lease, lease.token, lease.principal, lease.address)
    transaction, size_before = Transaction(state, lease.principal), state.keys.size
    for key in state.keys.keys_of(lease.lease):
        transaction.delete_key(key)
    applied.key_work += limits.KEY_CHANGE_WORK * len(transaction.events)
    _commit(state, transaction, size_before, applied)
    del state.keys.lease_tokens[lease.lease]
    state.keys.lease_counts.add(lease.principal, -1)
    state.grants.remove(lease)
    applied.ended.append(lease.token)


def keep_unleased(state: State, old: KeySpace) -> None:
    """After a recovery, start from the keys that have no lease.

    Their latest changes may be lost. So each counts as modified now, and no watch continues.
    """
    state.keys = KeySpace(revision=state.token, floor=state.token)
    for kv in old.by_key.values():
        if not kv.lease:
            state.keys.replace(kv.key, replace(kv, mod_revision=state.token), old.writers[kv.key])
    state.ledger.size += state.keys.size
