"""A data directory that has lost any part of its log is refused, although what is left may be a valid log."""

from itertools import combinations

import pytest

from raftlock.storage import Damaged, Halted, Store
from raftlock.storage.metadata import VOTES
from raftlock.testing.fixture.disk import MemoryDisk
from tests.unit.storage.kit import run_on
from tests.verification.storage_tables.recording import CONFIG, NODE, Run


def written(state: str) -> Run:
    """Return a directory with several segments, and a snapshot as `state` says."""
    run = run_on(MemoryDisk())
    for _ in range(10):
        run.append(2_500)
    if state == "compacted":
        run.save_snapshot(4, 100)
        run.compact()
    elif state.startswith("installed"):
        run.receive_snapshot(20, 100)
        run.install()
        run.compact()
        if state == "installed and continued":
            run.append(100)
    return run


def opened(files: dict[str, bytes], **options: bool):
    """Open a copy of a directory."""
    return Store.open(MemoryDisk(dict(files)), node_id=NODE, config=CONFIG, **options)


@pytest.mark.parametrize("state", ["log only", "compacted", "installed", "installed and continued"])
def test_no_set_of_log_and_snapshot_files_can_go_missing(state: str) -> None:
    """Each subset is deleted in turn; the refusal holds for the second start too."""
    run = written(state)
    files = run.disk.files
    names = [name for name in files if name.endswith((".log", ".snap"))]
    assert opened(files)[1] == run.twin.recovered()
    assert names

    for count in range(1, len(names) + 1):
        for deleted in combinations(names, count):
            disk = MemoryDisk({name: data for name, data in files.items() if name not in deleted})
            for _ in range(2):
                with pytest.raises(Damaged):
                    Store.open(disk, node_id=NODE, config=CONFIG)
                disk.close()


def test_an_older_copy_of_the_last_segment_is_refused() -> None:
    """It lacks an entry that was recorded as committed."""
    run = written("log only")
    older = {name: data for name, data in run.disk.files.items() if name.endswith(".log")}
    run.append(10)
    run.store.note_commit(11)

    assert opened(run.disk.files)[0].commit_index == 11
    with pytest.raises(Damaged, match="entry 11 was committed"):
        opened(run.disk.files | older)


def test_a_directory_without_a_mark_gets_one_at_its_first_start() -> None:
    """Earlier builds wrote the vote alone."""
    files = written("log only").disk.files
    disk = MemoryDisk(files | {name: files[name][:36] for name in VOTES})
    Store.open(disk, node_id=NODE, config=CONFIG)

    with pytest.raises(Damaged, match="is missing"):
        opened({name: data for name, data in disk.files.items() if not name.endswith(".log")})


def test_a_halted_or_incomplete_directory_can_only_be_salvaged() -> None:
    """`raftlock recover` reads it, and no node starts on it afterwards either."""
    run = written("compacted")
    incomplete = MemoryDisk({n: data for n, data in run.disk.files.items() if ".log" not in n})
    Store.halt(run.disk, "the reason")

    _, whole = opened(run.disk.files, salvage=True)
    _, partial = Store.open(incomplete, node_id=NODE, config=CONFIG, salvage=True)

    assert (whole, partial.snapshot.index, partial.entries) == (run.twin.recovered(), 4, ())
    with pytest.raises(Halted, match=r"^the reason$"):
        opened(run.disk.files)
    with pytest.raises(Damaged):
        opened(incomplete.files)
