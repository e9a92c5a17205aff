"""The names and statements of the invariants, and the error that reports a violation.

The other modules of this package check them. Every failure names one of these.
"""

SAFETY: dict[str, str] = {
    "election safety": "a term has at most one leader (Raft 5.2)",
    "log matching": "entries with the same index and term are identical, as are all earlier entries (Raft 5.3)",
    "leader completeness": "a leader's log holds every entry that was committed before it was elected (Raft 5.4)",
    "state machine safety": "no two nodes commit different entries at one index (Raft 5.4.3)",
    "own term committed": "a leader commits by counting only entries of its own term (Raft 5.4.2)",
    "one change at a time": "no membership is appended until the previous one is committed (thesis 4.1)",
    "a change of members is committed when it is answered": "a change that was answered OK is never undone (R4)",
    "commit never back": "the commit index of a running node only grows",
    "votes durable before sent": "a vote and its term are in both vote files before the message is sent",
    "synced before acknowledged": "when a log write is reported durable, no log or vote data is unsynced",
    "durable again": "data read at startup is synced before the node joins the cluster (decision 12)",
    "durable on a majority": "what a leader commits is on the disks of a majority at that moment (decision 3)",
    "rounds have a majority": "a ReadIndex round is confirmed only after a majority received it from this leader in this term (thesis 6.4)",
    "raised by all": "a state machine version is proposed only when every member supports it (decision 7)",
    "same digest": "nodes that applied the same index hold the same state (decision 6)",
    "snapshot is the state": "a snapshot is exactly the state at the index that it names (decision 14)",
    "recovery": "a node whose disk kept its synced data can restart (decision 12)",
    "rot is detected": "a node whose sealed data was corrupted at rest refuses to start",
    "incarnation refused": "no member accepts a node whose data directory was replaced (decision 13)",
    "one holder": "the claims that clients believe they hold on one name fit together (guarantee 2, P1), and so do etcd's locks",
    "claims fit": "at any index the grants and offers of a name weigh at most their smallest limit (guarantee 2, P1)",
    "all or nothing": "a grant or waiter is under all of its names or under none (P3)",
    "queue served": "no waiter that could be served is left waiting, and nobody is refused by a holder that is gone (P4)",
    "real deadlock": "a waiter that is told DEADLOCK could not have been served even if all others had finished (P6)",
    "once a period": "no run begins for a period after its success was recorded, and none is skipped before (P8)",
    "watches are exact": "a watcher gets the holders at one index, then every change once and in log order (P7)",
    "key watches are exact": "a watch of keys gets every event once, in order and in whole revisions, or is truthfully told that they are compacted",
    "revisions grow": "only a stale read shows a revision below one that was acknowledged, and each holder of an etcd lock has a larger one than the last",
    "held when told": "a client is told that it holds a lock only before its deadline (guarantee 10)",
    "tokens grow": "each grant has a larger token than every grant before it (guarantee 2, P5)",
    "first in first out": "waiters of a resource are served in the order of the log (guarantee 5, P2)",
    "never early": "no lease, offer, session or wait ends before its time, or while its holder relies on it (guarantee 3)",
    "deadline within the leader's": "no client relies on a lease beyond the current leader's deadline (guarantee 10)",
    "promises kept": "a leader never expires a lease or session within the time that it acknowledged (L3, L4)",
    "bounded late": "a healthy leader expires due leases and hands over free locks within 250 ms (guarantee 4)",
    "no orphans": "on a serving leader, each lease and session has a timer or a pending expiry (guarantee 7)",
    "same key same grant": "one request key is granted at most once (guarantee 6), as is an idempotency key while it is remembered (R10)",
    "abandoned acquires end": "a gateway forgets an abandoned acquire without a key only when it has no grant and no waiter",
    "honest outcome": "a request that was reported as failed never takes effect (R4, guarantee 9)",
    "honest refusal": "an attempt that was refused is never in any log (R4, R7)",
    "counted once": "each refusal and unlogged renewal that the log counts took place, and is counted once",
    "old keys are over": "an acquire whose n is below its slot's last one has no effect (R2)",
    "acknowledged leases last": "a Redis lock keeps its value until its holder releases it, or its acknowledged expiry has passed",
    "compare and set": "a TTL change takes effect only on the rev that it names",
    "audit verifies": "each audit log is an unbroken hash chain, except where a snapshot was installed (decision 15)",
    "same audit": "finished audit segments are identical on every node (decision 15)",
    "apply follows the model": "each command of the log has the answer, the events and the effect that it has in the model",
    "answers follow the model": "a client is sent only the model's answers to its requests, and its sessions' events",
    "logged as asked": "a client's command is in the log at most once, unchanged, and under its principal and address (R7, R8)",
    "linearizable reads": "a read, renewal or keep-alive shows a state between its request and its answer (guarantee 1)",
    "reads are confirmed": "no read, renewal or keep-alive is answered before a leader has heard from a majority after it arrived (L4)",
    "stale reads": "a stale read shows the state of the node that answers it",
    "history": "the history that clients observed is linearizable (guarantee 1)",
    "bounded queues": "every queue, window and budget stays within its limit (decision 16)",
    "usage is exact": "the counts by which quotas are enforced match the table, once it has been counted",
    "budgets return": "answered requests are no longer counted as in flight (decision 16)",
}
"""Exit code 129."""

LIVENESS: dict[str, str] = {
    "leader within bounded time": "after the faults stop, a leader serves within bounded time",
    "no spinning": "a node does not busy-loop without making progress (decision 17)",
    "audit goes on": "applying entries across a segment's time boundary finishes that segment",
    "all answered": "no node drops a request, and after the faults stop every request is answered",
    "all caught up": "after the faults stop, every running member applies all that its leader has applied",
    "enough was tried": "a run grants locks and checks answers: one that does neither proves nothing",
    "deadlocks are found": "a healthy leader breaks a cycle of certain edges within bounded time (P6)",
    "watchers catch up": "after the faults stop, every watcher is told all that has happened (P7)",
    "all drained": "after all clients have finished, no lock, waiter, session, keyed outcome or key lease is left (guarantee 7)",
}
"""Exit code 128."""

INVARIANTS = {**SAFETY, **LIVENESS}


class Violation(AssertionError):
    """An invariant was violated. The message gives the details."""

    def __init__(self, invariant: str, text: str) -> None:
        assert invariant in INVARIANTS, invariant
        super().__init__(f"{invariant}: {text}")
        self.invariant = invariant

    @property
    def kind(self) -> str:
        """Return "safety" or "liveness"."""
        return "liveness" if self.invariant in LIVENESS else "safety"
