"""The verdicts on the etcd workloads. A write's value is unique, and so identifies it."""

import bisect
import itertools
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

from chaos.workloads.base import Findings, Records, Tried

LOCKS = tuple(f"etcd/lock:{number}" for number in range(4))
DATA = "etcd/data/"
COUNTERS = tuple(f"{DATA}counter:{number}" for number in range(2))
"""Each holds its count, a space, and who wrote it."""
PLAIN = f"{DATA}plain"
MUTEX, LOCK_SERVICE = RECIPES = ("Mutex", "Lock service")

# The kinds of note. A write is SENT, and then WRITTEN, REFUSED, or of unknown outcome.
HELD, LEFT = "etcd held", "etcd left"
SENT, WRITTEN, REFUSED, READ = "etcd sent", "etcd written", "etcd refused", "etcd read"
WATCHING, SEEN = "etcd watching", "etcd seen"

TIMES_MIN = 5
"""How often each thing must have happened."""

type Note = dict[str, Any]


def count_of(value: str) -> int:
    """Return the count in a counter's value, which is empty before the first increment."""
    return int(value.partition(" ")[0] or 0)


def locks(records: Records) -> Findings:
    """Check that no register lost an update, no holder met a later one, and no unlock was lost."""
    left = [f"{note['key']} exists after its unlock" for note in records.noted(LEFT)]
    held = Counter(note["recipe"] for note in records.noted(HELD))
    return Findings(
        [*records.lost_updates(LOCKS), *records.refused_holders(LOCKS), *left],
        [
            *(Tried(f"locks by {recipe}", held[recipe], TIMES_MIN) for recipe in RECIPES),
            Tried("writes fenced by revisions", records.writes(LOCKS), TIMES_MIN),
        ],
    )


def counters(records: Records) -> Findings:
    """Check that every acknowledged increment counts exactly once, and that no read is stale."""
    written, reads = _by(records.noted(WRITTEN), "key"), _by(records.noted(READ), "key")
    problems = list(_never_written(records, records.noted(READ)))
    for key in COUNTERS:
        problems += [*_counted_once(written[key], reads[key]), *_stale(written[key], reads[key])]
    increments = sum(len(written[key]) for key in COUNTERS)
    tried = [("increments by compare-and-swap", increments), ("reads", len(records.noted(READ)))]
    return Findings(problems, [Tried(what, times, TIMES_MIN) for what, times in tried])


def watches(records: Records) -> Findings:
    """Check that each watcher saw every acknowledged write once, in order, and nothing else."""
    written, seen = records.noted(WRITTEN), _by(records.noted(SEEN), "process")
    watchers = [note["process"] for note in records.noted(WATCHING)]
    problems = list(_never_written(records, records.noted(SEEN)))
    for watcher in watchers:
        changes = set(map(_change, seen[watcher]))
        problems += _in_order(seen[watcher])
        problems += [f"{watcher} missed {_change(w)}" for w in written if _change(w) not in changes]
    fewest = min((len(seen[watcher]) for watcher in watchers), default=0)
    return Findings(problems, [Tried("changes seen by every etcd watcher", fewest, TIMES_MIN)])


def _by(notes: Iterable[Note], field: str) -> defaultdict[str, list[Note]]:
    groups = defaultdict(list)
    for note in notes:
        groups[note[field]].append(note)
    return groups


def _change(note: Note) -> str:
    return f"{note['key']} = {note['value']!r} at revision {note['revision']}"


def _never_written(records: Records, observed: Iterable[Note]) -> Iterator[str]:
    sent, refused = ({(n["key"], n["value"]) for n in records.noted(k)} for k in (SENT, REFUSED))
    for note in observed:
        write = note["key"], note["value"]
        if note["revision"] and (write in refused or write not in sent):
            why = "was refused" if write in refused else "nobody sent"
            yield f"{note['process']} saw {_change(note)}, which {why}"


def _counted_once(written: list[Note], reads: list[Note]) -> Iterator[str]:
    first: dict[int, Note] = {}
    for note in (*written, *reads):
        if _change(other := first.setdefault(count_of(note["value"]), note)) != _change(note):
            yield f"two increments made the same count: {_change(other)} and {_change(note)}"
    for read in reads:
        # A key's version counts its writes.
        if read["version"] != count_of(read["value"]):
            yield f"{_change(read)} is the result of {read['version']} writes"


def _stale(written: list[Note], reads: list[Note]) -> Iterator[str]:
    """Yield each read of less than some client knew before it began."""
    known = sorted((note["time_ns"], count_of(note["value"])) for note in (*written, *reads))
    highest = [0, *itertools.accumulate((count for _, count in known), max)]
    for read in reads:
        least = highest[bisect.bisect_left(known, (read["began_ns"], 0))]
        if count_of(read["value"]) < least:
            yield f"{read['process']} read {_change(read)} after the count had reached {least}"


def _in_order(seen: list[Note]) -> Iterator[str]:
    revision, versions, values = 0, Counter[str](), set[str]()
    for note in seen:
        saw = f"{note['process']} saw {_change(note)}"
        if note["revision"] <= revision:
            yield f"{saw} after revision {revision}"
        elif note["value"] in values:
            yield f"{saw}, which was applied twice"
        elif note["version"] != versions[note["key"]] + 1:
            # This also finds a missing write that was never acknowledged.
            yield f"{saw} as version {note['version']}, after {versions[note['key']]}"
        revision, versions[note["key"]] = note["revision"], note["version"]
        values.add(note["value"])
