"""When what was applied can be read from the audit's files: in a full block, or shown before its block is full."""

from hypothesis import given
from hypothesis import strategies as st

from raftlock.audit import CutRule
from raftlock.locks import Applied
from raftlock.replica.audit.recorder import SHOW_AFTER_US, AuditRecorder
from raftlock.replica.jobs.audit import RecordJob, ShowJob
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, Term

TURN_US = 20_000
SILENCE = [0] * 60


def readable(sizes: list[int]) -> tuple[list[int], int]:
    """Apply an entry of each size, one a turn (0: none). Return how long each took to be readable, and the shows."""
    recorder, waits_us, shows = AuditRecorder(on=True), list[int](), 0
    unseen: list[Entry] = []
    block_size = 0
    for turn, size in enumerate([*sizes, *SILENCE], 1):
        now_us = turn * TURN_US
        if size:
            entry = Entry(Index(turn), Term(1), EntryKind.NOOP, now_us, 0, bytes(size))
            recorder.applied(entry, Applied(), commands=1, version=1)
        for job in recorder.take_jobs(now_us):
            seen: list[Entry] = []
            for recorded in job.records if isinstance(job, RecordJob) else ():
                unseen.append(recorded.entry)
                block_size += len(recorded.entry.data)
                if block_size >= CutRule().block_size:
                    seen, unseen, block_size = seen + unseen, [], 0
            if isinstance(job, ShowJob):
                seen, unseen, shows = unseen, [], shows + 1
            waits_us += [now_us - one.stamp_us for one in seen]
    return waits_us, shows


@given(st.lists(st.sampled_from([0, 0, 100, 30_000, 100_000, 250_000, 600_000]), max_size=80))
def test_each_entry_can_be_read_in_time(sizes: list[int]) -> None:
    """However the load comes and goes."""
    waits_us, _ = readable(sizes)

    assert [us <= SHOW_AFTER_US for us in waits_us] == [True for size in sizes if size]


def test_nothing_is_shown_while_blocks_fill_by_themselves() -> None:
    """Only the last of them, when the load has ended."""
    assert readable([50_000] * 200)[1] == 1
