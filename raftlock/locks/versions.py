"""The versions of the state machine, and what each one changed.

All nodes must apply a log identically, so new behaviour takes effect only from the entry after a
logged SetVersion. A version stays here as long as a log or a snapshot of it may have to be read.
"""

KNOWN = (1, 6, 7, 8, 9, 10, 11, 12, 13, 14)
"""A new cluster starts at 1. No release has written 2 to 5."""

OWNERS_SINCE = 6
"""The audit says whose lease a command named."""
LOST_ON_RELEASE_SINCE = 6
"""A session is told when another connection releases one of its locks."""
SETTINGS_SINCE = 6
"""Administrators may change settings."""
INCREMENTS_SINCE = 6
"""Snapshots hold grants in their stored form, and may be incremental."""
SIZE_SINCE = 7
"""The table's size may be limited, cancels respect the limits, and snapshots state the size."""
RECOVERY_WAIT_SINCE = 7
"""Administrators may shorten the wait after a recovery."""
CLAIMS_SINCE = 8
"""Shared locks, semaphores, several names, deadlocks, changes of metadata, and who forced a lock."""
KEYS_SINCE = 9
"""The key space for etcd's clients."""
SHARDS_SINCE = 10
"""A cluster may be one shard of a set."""
MANY_SESSIONS_SINCE = 10
"""`sessions_max` may exceed FEW_SESSIONS_MAX, and is raised if it was left at that."""
FEW_SESSIONS_MAX = 1_000_000
SHORT_WAITS_SINCE = 11
"""A waiter that was queued a moment ago gets a grant instead of an offer."""
ENTRY_STEPS_SINCE = 11
"""An entry's steps are bounded, only a name's own orphans put off the refusal of an acquire, and
comparing the values of keys counts as work."""
BOTH_FORCINGS_SINCE = 11
"""A forcing that ends a grant is remembered beside the one that blocked its renewals."""
KEY_SHARES_SINCE = 11
"""Keys and leases count towards their principal's share, and the key space's sizes are settings."""
LARGE_REVISIONS_SINCE = 11
"""The ring of key events keeps its newest revision, and does not count what events replace or delete."""
KEYED_SINCE = 12
"""An acquire with an idempotency key is one command, and needs a session only if it waits."""
RUNS_SINCE = 13
"""Jobs that run once in a period, and the calendar clock that periods follow."""
KEYED_CANCEL_SINCE = 14
"""An acquire may be cancelled by its idempotency key."""


class UnknownCommand(Exception):
    """The log holds a command that the version in force lacks. The node stops; it never skips one."""


class UnknownVersion(Exception):
    """The cluster uses a version that this build does not know. The node stops."""

    def __init__(self, *, version: int, index: int, known: list[int]) -> None:
        here = f"versions {known[0]} to {known[-1]}" if len(known) > 1 else f"version {known[0]}"
        super().__init__(
            f"the cluster uses state machine version {version} from index {index} on, but this build supports only {here}: "
            "start a build that supports it on the same data directory"
        )
        self.version, self.index, self.known = version, index, known
