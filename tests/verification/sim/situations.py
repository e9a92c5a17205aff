"""Coverage of rare situations: the names of those that a long run must reach, and their counts.

Probes count them from outside, so production code has no instrumentation.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

SITUATIONS: tuple[str, ...] = (
    # Consensus
    "a leader is deposed with uncommitted entries",
    "a leader steps down because it hears no majority",
    "a leader steps down for a newer term",
    "entries of a deposed leader are cut off",
    "entries are cut off while the write that placed them is under way",
    "a leader is elected with entries that are not committed yet",
    "a term passes without a leader",
    "a pre-vote is refused by a voter that hears a leader",
    "a vote is refused to a log that is behind",
    "a message of an older leader arrives",
    "entries arrive that were there already",
    "a message from before a restart arrives",
    "leadership is handed over",
    "a hand-over is given up",
    "a leader yields to a preferred node",
    "a node that crashed as leader leads again",
    "all nodes are down at once",
    "a follower installs a snapshot",
    "a follower's diverging log is dropped for a snapshot",
    "a snapshot's transfer outlives its leader",
    "a snapshot file goes while a peer reads it",
    "a late member is sent entries that were compressed",
    "a snapshot is saved while commands change the table",
    "a snapshot is saved as an increment",
    "an increment is loaded",
    "a snapshot begins while a membership change is under way",
    "a membership change is undone",
    "a learner becomes a voter",
    "a leader removes itself",
    # Version changes
    "the state machine's version is raised",
    "the version is raised while a member is down",
    "a node goes back to the older build before the switch",
    "a node of the older build ends after the switch",
    "a command of the next version is used",
    "claims are refused before the switch",
    "claims come into force while locks are held",
    "keys are refused before the switch",
    "keyed acquires are refused before the switch",
    "a link's requests are forwarded to a leader without links",
    "a key that began in two steps goes on in one",
    # Disks and clocks
    "a start finds less of the log than was written",
    "a start finds two different copies of the vote",
    "a start is cut off by another crash",
    "a node ends because a sync failed",
    "a node is without room for the next segment",
    "the log grows while the next segment is partly preallocated",
    "a segment is needed while it is partly preallocated",
    "an entry is proposed beside a write that is stuck",
    "a leader hands over because of its disk",
    "a node refuses to start on changed data",
    "a node with an emptied directory is refused",
    "a leader stalls for longer than the lease clock counts",
    "a leader's wall clock is behind its log",
    # Leases
    "an Expire finds another rev",
    "an Expire finds another token or none",
    "an Expire of a session finds it over",
    "a renewal waits for a command on its lease",
    "a keep-alive waits for an Expire of its session",
    "a renewal is made again because its lease changed",
    "a new leader renews a lease that it has not armed yet",
    "a lease of the logged class is renewed",
    "a renew request is known by its bytes",
    "a renewal group of several leases is renewed again",
    "a lease leaves a renewal group that goes on",
    "a lease of the logged class ends after a change of leader",
    "a short wait ends in a grant",
    "an offer is taken up",
    "an offer is not taken up and passes on",
    "an offer outlives its leader",
    "a lock is cut out of its session",
    "an offer is set to end",
    "a renewal is answered ENDING",
    "a lock is taken away at once",
    "a change of ttl is refused for its rev",
    "a change of ttl moves a lease into the logged class",
    "a session ends with waiters",
    "an acquire meets a lock of an ended session",
    "a resource has more dead waiters than one command passes over",
    # Claims
    "readers share a name",
    "a semaphore is filled",
    "the holders of a name state different limits",
    "a claim fits its own limit but not a holder's",
    "a claim that fits waits behind one that does not",
    "several names are granted together",
    "a waiter for several names is served",
    "one command serves several waiters",
    "a waiter leaves and those behind it are served",
    "a waiter that fits is left to a sweep",
    "an acquire is turned away until a sweep",
    "a grant is addressed by a name other than its first",
    "a snapshot with claims is loaded",
    "several clients rely on one name",
    "a holder changes its metadata",
    "a change of metadata is refused for its serial",
    "a job is skipped, because its period is done",
    "a description is continued on a further page",
    # Deadlocks
    "a waiter waits for its own grant",
    "a deadlock of two waiters is ended",
    "a deadlock of three or more waiters is ended",
    "a deadlock runs through a queue",
    "a deadlock is gone before its command is applied",
    "a deadlock outlives its leader",
    "a repeated acquire gets its recorded DEADLOCK",
    # Watches
    "a watch begins with several holders",
    "a watch resumes on another node and is sent what it missed",
    "a watch resumes on a node that is behind its cursor",
    "a watch resumes in the middle of an entry",
    "a watch gets the holders anew because its cursor is too old",
    "a watch gets the holders anew because it is slow",
    "a watch gets the holders anew after a snapshot",
    "holders change while a watch is sent them",
    "a node that is cut off ends its watches",
    # The key space
    "a Mutex is handed to a waiter",
    "a one-key lock is found taken",
    "a Lock or Campaign wins after one with its lease was cancelled",
    "a cancelled Lock or Campaign deletes its key",
    "a cancelled Lock or Campaign finds its key written again",
    "a key lease expires with a key",
    "a key lease expires with several keys",
    "a key lease is renewed through the log",
    "a renewal waits for a command on its key lease",
    "a keep-alive finds its key lease over",
    "a new leader inherits a short key lease",
    "a new leader inherits a logged key lease",
    "a request names a key lease that is over",
    "a request names another principal's key lease",
    "a quota of the key space is reached",
    "a transaction is refused for its work",
    "a stale read of keys misses an acknowledged write",
    "a snapshot with keys, their leases and their events is loaded",
    "a watch gets several keys of one revision",
    "a watch gets several revisions at once",
    "a watch of keys reports its progress",
    "a watch of keys ends as compacted",
    "a watch of keys ends as cut_off",
    "a watch of one key works from below the floor",
    "a watch of keys goes on from an installed snapshot",
    "a gateway must acknowledge events",
    # Gateways
    "a call arrives after its caller has hung up",
    "a hang-up comes between a grant and its response",
    "an abandoned acquire is withdrawn before its grant",
    "an abandoned acquire is withdrawn after its grant",
    "a gateway dies with acquires in progress",
    "a gateway's acquire moves to another slot",
    "a gateway's call waits for room in its window",
    "a key is repeated while its first request is in progress",
    "a keyed acquire finds its session",
    "a repeated key gets its recorded grant",
    "a repeated key finds its grant over",
    "a key that was forgotten is granted again",
    "a key is cancelled while its request is in progress",
    "a keyed cancel finds its session",
    "a keyed cancel overtakes its acquire",
    # Requests
    "a cancel overtakes its acquire",
    "a cancel releases a grant",
    "a cancel removes a waiter",
    "a repeated acquire gets its recorded OK",
    "a repeated acquire gets its recorded OFFERED",
    "a repeated acquire finds its grant over",
    "a wait times out",
    "a WaitTimeout finds the wait over",
    "a session is opened twice with one nonce",
    "what was appended is answered UNKNOWN",
    "what was not appended is answered NO_QUORUM",
    "a follower loses the leader before an answer",
    "a new leader holds requests until it serves",
    "OVERLOADED for the queue",
    "OVERLOADED for the disk",
    "a quota is exceeded",
    "a principal is over its quota",
    "the table is full",
    "a cancel finds no room in the table",
    "a node's refusals come into the log",
    "a follower reports what it refused",
    "a count of renewals comes into the log",
    "the log says who asked to change the members",
    # Clients
    "a lost grant of an ended session is found and released",
    "a client counts its session as over before the server does",
    "a client misses an event and lists its session",
    "a client loses a lock at its own deadline",
    "a client learns that its lock was taken away",
    "a handle is frozen until its deadline",
    "a client sleeps past its lease",
)
"""Each must occur in 1,000 seeds of the profile `everything`."""

_KNOWN = frozenset(SITUATIONS)


class Situations:
    """The counts of one run."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()

    def saw(self, name: str) -> None:
        """Count one occurrence."""
        assert name in _KNOWN, name
        self.counts[name] += 1


def table(counts: Mapping[str, int], seeds: Mapping[str, int]) -> list[str]:
    """Return the lines of a table: how often each happened, and in how many seeds."""
    width = max(map(len, SITUATIONS))
    return [
        f"{name:<{width}} {counts.get(name, 0):>8} {seeds.get(name, 0):>6}" for name in SITUATIONS
    ]


def missing(counts: Mapping[str, int]) -> list[str]:
    """Return the situations that never happened."""
    return [name for name in SITUATIONS if not counts.get(name)]


def total(runs: Iterable[Mapping[str, int]]) -> tuple[Counter[str], Counter[str]]:
    """Return the total counts of many runs, and the number of runs in which each situation occurred."""
    counts: Counter[str] = Counter()
    seeds: Counter[str] = Counter()
    for run in runs:
        counts.update(run)
        seeds.update(name for name, count in run.items() if count)
    return counts, seeds
