"""Planted bugs in what a node derives from its table: indexes, usage for quotas, and cursors of watches.

No digest covers these. Each is caught by a generated test that compares answers with the model.
"""

from tests.verification.mutants.planting import Edit, Mutant

_LOADER = "raftlock.locks.snapshot.reader:SnapshotLoader."
_USAGE = "raftlock.replica.tenants.usage:Usage."
_FEEDS = "raftlock.replica.watches.feeds:Feeds."
_RELOADED = "model/test_derived_state.py::test_a_reloaded_table_answers_like_the_model"
_RECOUNTED = "model/test_derived_state.py::test_recounted_usage_follows_the_model"
_INDEXED = (
    "model/test_derived_state.py::test_lists_follow_the_model_while_indexes_are_built_and_dropped"
)
_CURSORS = (
    "unit/replica/watches/test_watch_cursors.py::test_a_watch_gets_exactly_what_follows_its_cursor"
)

BUGS = (
    Mutant(
        name="an increment's claim pages are unsorted",
        breaks="after a restart, a name's holders are out of order",
        edits=(Edit("raftlock.locks.snapshot.writer:SnapshotStream._stream_claimed", "sorted(self._pages)", "list(self._pages)"),),
        directed=_RELOADED,
    ),
    Mutant(
        name="an increment does not update the holders of a name",
        breaks="after a restart, a shared lock has an earlier lease and metadata",
        edits=(Edit("raftlock.locks.store.claimed:ClaimedGrants.load_page", "self.update(grant)", "self.pages[number][grant.token] = grant"),),
        directed=_RELOADED,
    ),
    Mutant(
        name="an increment drops a nonce that was used again",
        breaks="after a restart, a repeated OPEN_SESSION opens a second session",
        edits=(Edit(f"{_LOADER}_drop_session", "== session_id:", "is not None:"),),
        directed=_RELOADED,
    ),
    Mutant(
        name="a loaded session that has ended keeps its nonce",
        breaks="after a restart, OPEN_SESSION returns an ended session",
        edits=(Edit(f"{_LOADER}_take_session", "if not session.ended:", "if True:"),),
        directed=_RELOADED,
    ),
    Mutant(
        name="an increment keeps the leases of keys that have ended",
        breaks="after a restart, an ended lease is timed and counted again",
        edits=(Edit(f"{_LOADER}_take", "                {},", "                table.grants.key_leases,"),),
        directed=_RELOADED,
    ),
    Mutant(
        name="a new index lacks shared locks",
        breaks="a list leaves out names that are held",
        edits=(Edit("raftlock.locks.store.index:Index._read_bucket", ", *self._grants.claimed.buckets.get(number, ())", ""),),
        directed=_INDEXED,
    ),
    Mutant(
        name="an index keeps a name under its earlier owner",
        breaks="a list by owner is out of order, or ends early",
        edits=(Edit("raftlock.locks.store.index:Index._clean", "del keys[bisect_left(keys, following) :]", "pass"),),
        directed=_INDEXED,
    ),
    Mutant(
        name="a recount counts new shared locks twice",
        breaks="a principal is refused below its quota, until the node restarts",
        edits=(Edit(f"{_USAGE}_count_part", "if grant.token <= self._old_token:", "if True:"),),
        directed=_RECOUNTED,
    ),
    Mutant(
        name="a recount counts ended sessions",
        breaks="a principal is refused below its quota of sessions",
        edits=(Edit(f"{_USAGE}_count_sessions", "if not session.ended:", "if True:"),),
        directed=_RECOUNTED,
    ),
    Mutant(
        name="a waiter for several names counts as one lock",
        breaks="a principal exceeds its quota at the handover",
        edits=(Edit(f"{_USAGE}waiter", "change * len(waiter.claims)", "change"),),
        directed=_RECOUNTED,
    ),
    Mutant(
        name="a recount misses new locks in uncounted buckets",
        breaks="a principal exceeds its quota",
        edits=(Edit(f"{_USAGE}grant", "is_new or not self._buckets", "not self._buckets"),),
        directed=_RECOUNTED,
    ),
    Mutant(
        name="a recount subtracts a lease that it never counted",
        breaks="a principal exceeds its quota of sessions",
        edits=(Edit(f"{_USAGE}grant", "if grant.token not in self._leases:", "if True:"),),
        directed=_RECOUNTED,
    ),
    Mutant(
        name="a feed's positions skip unwatched locks",
        breaks="a watch that resumes on another node repeats changes",
        edits=(Edit(f"{_FEEDS}publish", "position += 1\n            continue", "continue"),),
        directed=_CURSORS,
    ),
    Mutant(
        name="a feed compares only a cursor's index",
        breaks="a watch that resumes inside an entry, on a node that is behind, loses changes",
        edits=(Edit(f"{_FEEDS}read", "place > watcher.cursor", "place[0] > watcher.cursor[0]"),),
        directed=_CURSORS,
    ),
    Mutant(
        name="a feed's cursor is the start of the entry",
        breaks="a watch that resumes after a full event repeats changes",
        edits=(Edit(f"{_FEEDS}read", "watcher.cursor = place", "watcher.cursor = (place[0], 0)"),),
        directed=_CURSORS,
    ),
    Mutant(
        name="a replay's cursor passes a change that did not fit",
        breaks="a watch loses a change after a full event",
        edits=(Edit("raftlock.replica.watches.history:_replay_entry", "if not parcel.room:", "if not parcel.room:\n                    watcher.cursor = (index, position)"),),
        directed=_CURSORS,
    ),
)  # fmt: skip
