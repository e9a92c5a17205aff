"""Increments in a snapshot's file: committed by its name, and cut where they have none (decision 14)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.storage import BadSnapshot, SnapshotWriter
from raftlock.storage.snapshots import SnapshotFiles, file_name
from raftlock.testing.fixture.disk import MemoryDisk
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import Index
from tests.unit.storage.kit import Diary
from tests.unit.storage.test_snapshots import META, NAME, received, refusal


def begun(disk: MemoryDisk, base: SnapshotMeta | None, *chunks: bytes) -> SnapshotWriter:
    """Write the chunks of a layer, of the index after its base's."""
    meta = META if base is None else META._replace(index=Index(base.index + 1))
    writer = SnapshotWriter(disk, meta, base)
    writer.append(*chunks)
    return writer


@given(st.lists(st.lists(st.binary(max_size=20), max_size=3), min_size=1, max_size=4))
def test_layers_load_at_startup_and_on_a_peer(layers: list[list[bytes]]) -> None:
    """In order, under what the last writer said."""
    disk, meta = MemoryDisk(), None
    for chunks in layers:
        meta = begun(disk, meta, *chunks).finish()
    assert meta is not None
    peer, _ = received(disk.files[file_name(meta)], meta)
    peer.install(meta)

    found = [(files.recover(), list(files.chunks(meta))) for files in (SnapshotFiles(disk), peer)]

    assert found == [(meta, [chunk for chunks in layers for chunk in chunks])] * 2


def test_increment_is_renamed_once_durable() -> None:
    """Sync, rename, sync of the directory."""
    disk = Diary()
    base = begun(disk, None).finish()
    disk.calls.clear()

    meta = begun(disk, base, b"more").finish()

    assert disk.calls[3:] == [f"fdatasync {NAME}", f"rename {NAME} {file_name(meta)}", "fsync_dir"]


def test_uncommitted_increment_is_truncated_at_startup() -> None:
    """At every length, also all of it."""
    disk = MemoryDisk()
    base = begun(disk, None, b"whole").finish()
    data = disk.files[file_name(begun(disk, base, b"more").finish())]

    for size in range(base.size, len(data) + 1):
        crashed = MemoryDisk({NAME: data[:size]})
        assert (SnapshotFiles(crashed).recover(), crashed.size(NAME)) == (base, base.size)


def test_committed_increment_is_never_truncated() -> None:
    """The log was cut for it: a file that lacks any of it is refused, also one that ends with an earlier layer."""
    disk = MemoryDisk()
    name = file_name(begun(disk, begun(disk, None, b"whole").finish(), b"more").finish())

    for size in range(disk.size(name)):
        refusal(MemoryDisk({name: disk.files[name][:size]}))


def test_an_increment_behind_another_snapshot_is_refused() -> None:
    """The last layer's hash stands for the whole file."""
    disk, other = MemoryDisk(), MemoryDisk()
    base = begun(disk, None, b"one").finish()
    begun(other, None, b"two").finish()
    name = file_name(begun(other, base, b"more").finish())

    assert refusal(other) == (name, base.size, "the increment belongs to a different snapshot")


def test_unfinished_increment_is_invisible_and_leaves_nothing() -> None:
    """A peer reads the snapshot that it was told of."""
    disk = MemoryDisk()
    base = begun(disk, None, b"whole").finish()
    before = disk.files[NAME]
    writer = begun(disk, base, b"more")
    files = SnapshotFiles(disk)
    seen = files.read(base, 0, 1_000), list(files.chunks(base))

    writer.abort()

    assert (seen, disk.files) == ((before, [b"whole"]), {NAME: before})


def test_data_after_the_last_received_layer_is_refused() -> None:
    """The next increment would be written behind it, where no start finds it."""
    disk = MemoryDisk()
    meta = begun(disk, None).finish()
    longer = meta._replace(size=meta.size + 1)

    with pytest.raises(BadSnapshot, match="the wrong header or size"):
        received(disk.files[NAME] + b"?", longer)[0].install(longer)
