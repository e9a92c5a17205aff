"""A node's audit log, in memory."""

from raftlock.audit import AuditLog
from raftlock.locks import VERSIONS, Applied
from raftlock.replica.audit.jobs import AuditRunner
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock_wire.entry import Entry
from raftlock_wire.ids import Index


class MemoryAuditDisk:
    """An AuditDisk whose only cost is copying the written bytes."""

    def __init__(self) -> None:
        self._files: dict[str, bytearray] = {}

    def list(self) -> list[str]:
        return sorted(self._files)

    def create(self, name: str) -> None:
        self._files[name] = bytearray()

    def shrink(self, name: str, size: int) -> None:
        del self._files[name][size:]

    def pwrite(self, name: str, offset: int, data: bytes) -> None:
        content = self._files[name]
        content.extend(bytes(max(0, offset - len(content))))
        content[offset : offset + len(data)] = data

    def pread(self, name: str, offset: int, size: int) -> bytes:
        return bytes(self._files[name][offset : offset + size])

    def size(self, name: str) -> int:
        return len(self._files[name])

    def fdatasync(self, name: str) -> None:
        pass

    def fsync_dir(self) -> None:
        pass

    def rename(self, source: str, target: str) -> None:
        self._files[target] = self._files.pop(source)

    def unlink(self, name: str) -> None:
        del self._files[name]

    def close(self) -> None:
        pass


class Audit:
    """The event loop's part of an audit log, and the audit thread's."""

    def __init__(self) -> None:
        self._recorder = AuditRecorder(on=True)
        log = AuditLog(MemoryAuditDisk(), cluster_id="0" * 32, keep=None)
        log.recover(snapshot_index=0, state=None)
        self._runner = AuditRunner(log)
        self._index = 0

    def record(self, entry: Entry, applied: Applied, commands: int) -> None:
        """Record an entry under the next index, so that a log can hold only some of the entries."""
        self._index += 1
        renumbered = Entry(
            Index(self._index), entry.term, entry.kind, entry.stamp_us, entry.wall_us, entry.data
        )
        self._recorder.applied(renumbered, applied, commands=commands, version=max(VERSIONS))

    def run_jobs(self) -> None:
        """Hash, compress and write what was recorded, as the audit thread would."""
        self._recorder.show()
        for job in self._recorder.take_jobs(0):
            self._recorder.job_done(job, self._runner.run(job))
