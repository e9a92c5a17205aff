"""Planted bugs of the key space, its leases and its watches. Seeds catch them all."""

from tests.verification.mutants.planting import Edit, Mutant

_COMMANDS = "raftlock.locks.commands.keys"
_TRANSACTION = "raftlock.locks.keys.transaction:Transaction"
_WATCHES = "raftlock.replica.watches.keys"

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="a key lease that ends and leaves a key",
        breaks="the lock of a client that has died stays taken",
        edits=(Edit(f"{_COMMANDS}:end_lease", "keys_of(lease.lease)", "keys_of(lease.lease)[:1]"),),
    ),
    Mutant(
        name="a refused transaction that is not undone",
        breaks="a client is told that nothing happened, but some of its writes stay",
        edits=(Edit(f"{_COMMANDS}:write_keys", "transaction.undo()", "pass"),),
    ),
    Mutant(
        name="a nested compare that sees an earlier write",
        breaks="a transaction takes another path than it does in etcd",
        edits=(
            Edit(
                f"{_TRANSACTION}._decide",
                "self._decide(one) if isinstance(one, Txn) else one",
                "one",
            ),
            Edit(f"{_TRANSACTION}._step", "self._step(inner)", "self.run(inner)"),
        ),
    ),
    Mutant(
        name="a put that renews the create revision",
        breaks="a holder that writes its key loses its place in the queue and its fencing token",
        edits=(Edit(f"{_TRANSACTION}._put", "before.create_revision or ", ""),),
    ),
    Mutant(
        name="a revision that does not use up its token",
        breaks="two writes, or a write and a lock, share a fencing token (T1)",
        edits=(Edit(f"{_COMMANDS}:_commit", "state.token = space.revision =", "space.revision ="),),
    ),
    Mutant(
        name="a key attached to another principal's lease",
        breaks="a client fills the quota of a lease that is not its own (R8)",
        edits=(
            Edit(
                "raftlock.locks.keys.transaction:own_lease", "found.principal != principal", "False"
            ),
        ),
    ),
    Mutant(
        name="a key lease that a new leader does not arm",
        breaks="after a failover, the keys of a dead client stay for ever (L5)",
        edits=(
            Edit(
                "raftlock.replica.leases.inherited:InheritedLeases._arm_locks",
                "elif token > self.last_token or",
                "elif not grant.resource or token > self.last_token or",
            ),
        ),
    ),
    Mutant(
        name="a keep-alive that extends no key lease",
        breaks="a lease ends while its client relies on it (L4)",
        edits=(
            Edit(
                "raftlock.replica.leader.renewals:Renewals._renew",
                "self.leases.renew(grant, item.receipt_us)",
                "grant.resource and self.leases.renew(grant, item.receipt_us)",
            ),
        ),
    ),
    Mutant(
        name="a logged keep-alive that is not stored",
        breaks="a new leader ends a long key lease at its old deadline (L6)",
        edits=(
            Edit(
                "raftlock.locks.store.grants:Grants.update",
                "self.key_leases[after.token] = after",
                "pass",
            ),
        ),
    ),
    Mutant(
        name="a read of keys answered by any node",
        breaks="a linearizable read misses an acknowledged write (guarantee 1)",
        edits=(
            Edit(
                "raftlock.replica.admission.local:is_local",
                'getattr(request, "stale", False)',
                'getattr(request, "stale", False) or type(request).__name__ == "ReadKeys"',
            ),
        ),
    ),
    Mutant(
        name="a snapshot without the ring",
        breaks="a restarted node lets watches skip the events before its snapshot",
        edits=(Edit("raftlock.locks.snapshot.chunks:key_space", "space.ring.copy()", "[]"),),
    ),
    Mutant(
        name="a watch of keys that skips an event",
        breaks="a waiter never learns that the key ahead of it is gone",
        edits=(
            Edit(
                f"{_WATCHES}.watches:KeyWatches._follow_changes",
                "max(watcher.start, revision)",
                "max(watcher.start, revision + 1)",
            ),
        ),
    ),
    Mutant(
        name="a watch of keys that splits a revision",
        breaks="a client resumes after a revision of which it has only a part",
        edits=(
            Edit(
                f"{_WATCHES}.watcher:KeyWatcher.scan", "if kv.mod_revision != revision:", "if True:"
            ),
        ),
    ),
    Mutant(
        name="a watch from below the floor that is not told",
        breaks="a client silently misses the events that were compacted",
        edits=(
            Edit(f"{_WATCHES}.watcher:KeyWatcher.scan", "self.start < space.ring.floor", "False"),
        ),
    ),
    Mutant(
        name="a watch of keys that sleeps through a snapshot",
        breaks="a watch on a follower misses what changed while that was behind",
        edits=(
            Edit(
                f"{_WATCHES}.watches:KeyWatches._follow_changes",
                "self._wake(self._idle.take_all())",
                "pass",
            ),
        ),
        profiles=("network", "default"),
    ),
)
