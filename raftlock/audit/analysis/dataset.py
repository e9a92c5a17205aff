"""Shipped records as a pyarrow dataset, so that engines such as DuckDB read through an `ObjectStore`."""

import gc
import time
import weakref
from collections.abc import Iterator, Sequence
from pathlib import Path
from traceback import clear_frames
from typing import Any, NoReturn

import pyarrow as pa
import pyarrow.dataset as ds
from pyarrow import fs

from raftlock.audit.query.filter import Cost
from raftlock.audit.query.parquet_scan import RangeFile, ShippedRecords
from raftlock.audit.query.schema import SCHEMA
from raftlock.audit.stores.manifest import Shipped
from raftlock.audit.stores.store import ObjectStore

DRAIN_TIMEOUT_S = 60.0
"""Longer than any single request to a store may take."""
POLL_S = 0.002


class Readers:
    """Tracks the Python objects that pyarrow's threads may still be using.

    An engine that has enough rows abandons its outstanding reads. If one of those threads calls
    into Python during interpreter shutdown, it is killed inside C++ code, which aborts the process.
    A thread holds a reference to whatever it may still call, so it is safe to exit once all tracked
    objects have been collected.
    """

    def __init__(self) -> None:
        self.closed = False
        """Set when the result is complete, after which new reads fail."""
        self.failure: Exception | None = None
        """The exception that ended a scan. The engine only receives it as a formatted traceback."""
        self._used: list[weakref.ref[object]] = []

    def add(self, used: object) -> None:
        """Track an object that is passed to pyarrow."""
        self._used.append(weakref.ref(used))

    def drain(self, error: BaseException | None = None, limit_s: float = DRAIN_TIMEOUT_S) -> bool:
        """Wait until pyarrow has released every tracked object. Return False on timeout.

        The engine must already be closed. The frames of `error`, the exception being propagated,
        are cleared so that its traceback does not keep the objects alive.
        """
        self.closed, self.failure = True, None
        while error is not None:
            clear_frames(error.__traceback__)
            error = error.__cause__ or error.__context__
        until_s = time.monotonic() + limit_s
        while any(ref() is not None for ref in self._used):
            gc.collect()
            if time.monotonic() > until_s:
                return False
            time.sleep(POLL_S)
        return True


class PartFile(RangeFile):
    """A stored object that pyarrow's threads read."""

    def __init__(self, tier: ObjectStore, one: Shipped, cost: Cost, readers: Readers) -> None:
        super().__init__(tier, one, cost)
        self._readers = readers
        readers.add(self)

    def read(self, size: int | None = -1) -> bytes:
        if self._readers.closed:
            raise OSError("the answer is complete")
        return super().read(size)


class StoreFiles(fs.FileSystemHandler):  # type: ignore[misc]  # pyarrow has no types
    """A read-only pyarrow file system over the given objects of an `ObjectStore`."""

    def __init__(
        self, tier: ObjectStore, objects: Sequence[Shipped], cost: Cost, readers: Readers
    ) -> None:
        self._tier, self._cost, self._readers = tier, cost, readers
        readers.add(self)
        self._objects = {one.key: one for one in objects}

    def get_type_name(self) -> str:
        return "raftlock-tier"

    def normalize_path(self, path: str) -> str:
        return path

    def get_file_info(self, paths: Sequence[str]) -> list[Any]:
        """Answer from the listing, without a request to the store."""
        return [
            fs.FileInfo(path, fs.FileType.File, size=self._objects[path].size)
            if path in self._objects
            else fs.FileInfo(path, fs.FileType.NotFound)
            for path in paths
        ]

    def open_input_file(self, path: str) -> Any:
        self._cost.objects_opened += 1
        file = PartFile(self._tier, self._objects[path], self._cost, self._readers)
        return pa.PythonFile(file, mode="r")

    def open_input_stream(self, path: str) -> Any:
        return self.open_input_file(path)

    def _unsupported(self, *_: Any, **__: Any) -> NoReturn:
        raise NotImplementedError("objects are read by their names, and never written")

    get_file_info_selector = create_dir = delete_dir = delete_dir_contents = _unsupported
    delete_root_dir_contents = delete_file = move = copy_file = _unsupported
    open_output_stream = open_append_stream = _unsupported


class Scan:
    """A pyarrow scanner that creates its reader without holding the GIL.

    pyarrow 26's `to_reader` holds the GIL while it takes the scan's mutex. A scan thread holds that
    mutex while it opens the next object, which needs the GIL. The resulting deadlock ignores
    Ctrl-C. `to_batches` starts the same scan, but releases the GIL first.
    """

    def __init__(self, scanner: Any, readers: Readers) -> None:
        self._scanner, self._readers = scanner, readers

    def to_reader(self) -> Any:
        """Start the scan and return a reader of its record batches."""
        batches = self._recording_failure(self._scanner.to_batches())
        return pa.RecordBatchReader.from_batches(self._scanner.projected_schema, batches)

    def _recording_failure(self, batches: Iterator[Any]) -> Iterator[Any]:
        try:
            yield from batches
        except Exception as error:
            if not self._readers.closed:
                self._readers.failure = error
            raise

    def __getattr__(self, name: str) -> Any:
        # Delegate, because pyarrow cannot construct a subclass of its Scanner.
        return getattr(self._scanner, name)


class RecordsDataset(ds.FileSystemDataset):  # type: ignore[misc]  # pyarrow has no types
    """Parquet files of records. Subclasses pyarrow's dataset so that engines push filters down."""

    def __init__(self, paths: Sequence[str], files: Any, readers: Readers) -> None:
        form = ds.ParquetFileFormat()
        super().__init__([form.make_fragment(path, files) for path in paths], SCHEMA, form, files)
        self._readers = readers

    def scanner(self, *arguments: Any, **options: Any) -> Scan:
        return Scan(super().scanner(*arguments, **options), self._readers)


def dataset_of(
    tier: ObjectStore, archive: ShippedRecords, cost: Cost, readers: Readers
) -> RecordsDataset:
    """Return the objects in the query's time range as a dataset, each index once.

    An object that is not valid Parquet fails only when it is read.
    """
    objects = list(_distinct_objects(archive))
    cost.objects += len(objects)
    cost.size += sum(one.size for one in objects)
    files = fs.PyFileSystem(StoreFiles(tier, objects, cost, readers))
    return RecordsDataset([one.key for one in objects], files, readers)


def dataset_of_file(path: Path, readers: Readers) -> RecordsDataset:
    """Return a file that a query wrote as a dataset."""
    return RecordsDataset([str(path)], fs.LocalFileSystem(), readers)


def _distinct_objects(archive: ShippedRecords) -> Iterator[Shipped]:
    covered = 0
    for one in archive.objects():
        # Skip objects whose range is already covered, so that rows are not counted twice. `verify`
        # reports such duplicates.
        if one.last > covered and archive.hour_matches(one):
            yield one
        covered = max(covered, one.last)
