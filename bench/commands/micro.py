"""CPU time per operation in each stage of the hot path, without network or disk.

One process runs the real code of each stage on the same frames for many rounds. The fastest round
counts, since noise only adds time. The total is that of one leader and two followers.
"""

import argparse
import gc
import time
from collections.abc import Callable
from typing import Any

from bench.report.machine import machine_line
from bench.report.options import UsageError, count
from bench.report.results import write
from bench.report.table import table
from raftlock.audit import AuditLog
from raftlock.locks import Applied, LockTable
from raftlock.raft.messages import AppendEntries
from raftlock.replica import peer_messages
from raftlock.replica.admission.classify import ClassifiedFrame, decode_frame, sort_out
from raftlock.replica.admission.connection import Origin
from raftlock.replica.admission.outbox import Outbox
from raftlock.replica.audit.jobs import AuditRunner
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.effects import Effects
from raftlock.replica.leader.batcher import BATCH_COMMANDS_MAX, Batch, Batcher
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.timers import Timers
from raftlock.storage.records import encode_entries, encode_record
from raftlock_wire.codec import pack, unpack
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, NodeId, Term
from raftlock_wire.messages import Op

ORDINARY_ROOM = 1 << 20
TTL_MS = 10_000
LEADER, FOLLOWER = "leader", "follower"
AUDIT_THREAD = "audit thread"
AUDIT_ROUNDS = 20
"""The audit thread is timed over this many rounds, because one block holds several batches."""


class Stages:
    """The fastest time per operation of each stage, by node."""

    def __init__(self) -> None:
        self.least_us: dict[tuple[str, str], float] = {}

    def time[T](self, node: str, name: str, operations: int, work: Callable[[], T]) -> T:
        """Do the work, and record its time if it is the fastest so far."""
        began = time.thread_time_ns()
        result = work()
        each_us = (time.thread_time_ns() - began) / 1e3 / operations
        key = (node, name)
        self.least_us[key] = min(each_us, self.least_us.get(key, each_us))
        return result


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
    """One node's audit log: the event loop's part, and the audit thread's."""

    def __init__(self, first: int) -> None:
        self.recorder = AuditRecorder(on=True)
        log = AuditLog(MemoryAuditDisk(), cluster_id="0" * 32, keep=None)
        log.recover(snapshot_index=first - 1, state=None)
        self._runner = AuditRunner(log)

    def run(self) -> None:
        """Run the pending jobs, as the audit thread would."""
        self.recorder.show()
        for job in self.recorder.take_jobs(0):
            self.recorder.job_done(job, self._runner.run(job))


class Pipeline:
    """The state of a leader and a follower, driven by the frames of a few connections."""

    def __init__(self, connections: int, depth: int) -> None:
        self.stages = Stages()
        self.leader, self.follower = LockTable(), LockTable()
        self.leases = Deadlines()
        self.outbox = Outbox()
        self.batcher = Batcher()
        self.origins = [
            Origin(node=NodeId(0), conn_id=c, principal="", address=f"10.0.0.1:{50_000 + c}")
            for c in range(connections)
        ]
        self.depth = depth
        self.operations = connections * depth
        self.index = 0
        self.n = 0
        opening = [(int(Op.GENESIS), 0, 1 << 50, 60_000)]
        for table_ in (self.leader, self.follower):
            table_.apply(1, 1, 1, [("", "", *opening)])
            for c in range(connections):
                request = (int(Op.OPEN_SESSION), 1, c.to_bytes(16, "big"), 60_000)
                table_.apply(2 + c, 1, 1, [("", "", request)])
            self.index = 1 + connections
        self.audits = [Audit(self.index + 1), Audit(self.index + 1)]
        for c, origin in enumerate(self.origins):
            origin.attached.add(c + 1)

    def acquire_frames(self) -> list[bytes]:
        """Return one frame of acquires for each connection."""
        self.n += 1
        return [
            pack([
                (int(Op.ACQUIRE), s + 1, c + 1, s, self.n, f"bench:ab12cd:{c}:{s}", "bench", TTL_MS, 0, None)
                for s in range(self.depth)
            ])
            for c in range(len(self.origins))
        ]  # fmt: skip

    def release_frames(self, answers: list[list[tuple[Any, ...]]]) -> list[bytes]:
        """Return one frame for each connection that releases what was granted."""
        return [
            pack([
                (int(Op.RELEASE), s + 1, f"bench:ab12cd:{c}:{s}", answer[4])
                for s, answer in enumerate(granted)
            ])
            for c, granted in enumerate(answers)
        ]  # fmt: skip

    def round(self) -> None:
        """Take every slot through an acquire and a release."""
        applied = self.run_batch("acquire", self.acquire_frames())
        # Flushing the outbox leaves the lists of answers intact.
        self.run_batch("release", self.release_frames(applied.answers))

    def run_batch(self, kind: str, frames: list[bytes]) -> Applied:
        """Take one batch through all stages."""
        timed, ops = self.stages.time, self.operations
        requests = timed(LEADER, f"decode {kind}", ops, lambda: [decode_frame(f) for f in frames])
        sorted_ = timed(LEADER, f"admission {kind}", ops, lambda: self._admit(frames, requests))
        batch = timed(LEADER, f"batch {kind}", ops, lambda: self._batch(sorted_))
        self.index += 1
        entry = Entry(
            Index(self.index), Term(1), EntryKind.BATCH, self.index, self.index, batch.data
        )
        timed(LEADER, f"entry and record {kind}", ops, lambda: self._record(entry))
        sent = timed(LEADER, f"append entries: encode {kind}", ops, lambda: self._append(entry))
        groups = tuple([group.requests for group in batch.groups])
        applied = timed(LEADER, f"apply {kind}", ops, lambda: self._apply(self.leader, groups))
        timed(LEADER, f"leases {kind}", ops, lambda: self._leases(applied))
        timed(
            LEADER,
            f"audit: results {kind}",
            ops,
            lambda: self._audit(entry, applied, self.audits[0]),
        )
        timed(LEADER, f"answers: send {kind}", ops, lambda: self._answer(batch, applied))
        timed(FOLLOWER, f"append entries: decode {kind}", ops, lambda: peer_messages.decode(sent))
        timed(FOLLOWER, f"entry and record {kind}", ops, lambda: self._record(entry))
        unpacked = timed(
            FOLLOWER, f"unpack {kind}", ops, lambda: unpack(entry.data, array_count_max=1 << 24)
        )
        applied = timed(
            FOLLOWER, f"apply {kind}", ops, lambda: self._apply(self.follower, unpacked)
        )
        timed(
            FOLLOWER,
            f"audit: results {kind}",
            ops,
            lambda: self._audit(entry, applied, self.audits[1]),
        )
        return applied

    def _admit(self, frames: list[bytes], requests: list[tuple[Any, ...]]) -> list[ClassifiedFrame]:
        return [
            sort_out(frame, decoded, origin.attached, ORDINARY_ROOM, "")
            for frame, decoded, origin in zip(frames, requests, self.origins, strict=True)
        ]

    def _batch(self, sorted_: list[ClassifiedFrame]) -> Batch:
        for origin, one in zip(self.origins, sorted_, strict=True):
            self.batcher.add(origin, one.logged, one.body, ordinary=one.ordinary, plain=one.plain)
        return self.batcher.take()

    def _record(self, entry: Entry) -> bytes:
        record, _ = encode_record(
            encode_entries([entry]), number=entry.index, segment=1, kind=1, seed=1
        )
        return record

    def _append(self, entry: Entry) -> bytes:
        return peer_messages.encode(
            AppendEntries(
                term=Term(1),
                leader_id=NodeId(1),
                prev_log_index=Index(entry.index - 1),
                prev_log_term=Term(1),
                entries=(entry,),
                leader_commit=Index(entry.index - 1),
                round=entry.index,
            )
        )

    def _apply(self, table_: LockTable, groups: tuple[Any, ...]) -> Applied:
        return table_.apply(self.index, self.index, self.index, groups)

    def _leases(self, applied: Applied) -> None:
        if applied.made:
            self.leases.made(applied.made)
        if applied.ended:
            self.leases.ended(applied.ended)

    def _audit(self, entry: Entry, applied: Applied, audit: Audit) -> None:
        audit.recorder.applied(entry, applied, commands=self.operations, version=1)

    def audit_threads(self, operations: int) -> None:
        """Time the audit threads, including hashing and compression."""
        for node, audit in zip((LEADER, FOLLOWER), self.audits, strict=True):
            self.stages.time(node, AUDIT_THREAD, operations, audit.run)

    def _answer(self, batch: Batch, applied: Applied) -> None:
        for group, answers in zip(batch.groups, applied.answers, strict=True):
            assert group.origin is not None
            self.outbox.answers(group.origin, answers)
        self.outbox.flush(NodeId(1), Effects())

    def timers(self) -> None:
        """Time the deadline structure alone, which is part of the `leases` stage."""
        timers: Timers[int] = Timers()
        keys = range(self.operations)

        def arm() -> None:
            for key in keys:
                timers.arm(key, key, 10_000_000 + key)

        def extend() -> None:
            for key in keys:
                timers.extend(key, 20_000_000 + key)

        def disarm() -> None:
            for key in keys:
                timers.disarm(key)

        for name, work in (("arm", arm), ("extend", extend), ("disarm", disarm)):
            self.stages.time("part", f"timers: {name}", self.operations, work)


def measure(*, connections: int, depth: int, rounds: int) -> dict[str, dict[str, float]]:
    """Return microseconds per operation, by node and stage."""
    pipeline = Pipeline(connections, depth)
    gc.collect()
    gc.disable()
    try:
        for number in range(1, rounds + 1):
            pipeline.round()
            pipeline.timers()
            if number % AUDIT_ROUNDS == 0:
                pipeline.audit_threads(2 * pipeline.operations * AUDIT_ROUNDS)
    finally:
        gc.enable()
    results: dict[str, dict[str, float]] = {}
    for (node, name), least_us in pipeline.stages.least_us.items():
        results.setdefault(node, {})[name] = round(least_us, 4)
    return results


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--connections", type=count, default=4, help="frames per log entry")
    parser.add_argument("--depth", type=count, default=256, help="requests per frame")
    parser.add_argument("--rounds", type=count, default=300, help="of which the fastest counts")


def run(options: argparse.Namespace) -> int:
    if options.connections * options.depth > BATCH_COMMANDS_MAX:
        raise UsageError(
            f"--connections times --depth: a log entry holds at most {BATCH_COMMANDS_MAX} requests"
        )
    results = measure(connections=options.connections, depth=options.depth, rounds=options.rounds)
    rows = [(node, stage, us) for node, stages in results.items() for stage, us in stages.items()]
    print(table(("node", "stage", "CPU us/op"), rows))
    # Each stage is timed for the acquire and for the release, so an operation is half the sum.
    each = {
        node: sum(us if name == AUDIT_THREAD else us / 2 for name, us in results[node].items())
        for node in (LEADER, FOLLOWER)
    }
    total = each[LEADER] + 2 * each[FOLLOWER]
    print(
        f"per operation: leader {each[LEADER]:.2f} us, follower {each[FOLLOWER]:.2f} us, three nodes {total:.2f} us; "
        f"excluding network, disk, consensus and the event loop\nfastest of {options.rounds} rounds of {options.connections} x "
        f"{options.depth}; {machine_line('one process')}"
    )
    write(options, {"stages_us": results, "per_operation_us": each | {"three_nodes": total}})
    return 0
