"""A leader and a follower without network, disk or consensus: every entry commits at once."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from bench.report.results import BenchError
from bench.stages.audit import Audit
from bench.stages.timing import FOLLOWER, LEADER, Stopwatch
from raftlock.locks import VERSIONS, LockTable
from raftlock.raft.messages import AppendEntries
from raftlock.replica import peer_messages
from raftlock.replica.admission.classify import QUEUE_FULL, classify
from raftlock.replica.admission.connection import ClientConnection
from raftlock.replica.admission.decode import decode_frame
from raftlock.replica.admission.outbox import Outbox
from raftlock.replica.effects import Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.storage.records import encode_entries, encode_record
from raftlock_wire.codec import pack, unpack
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, NodeId, Term
from raftlock_wire.requests import Genesis, SetVersion

LOGGED_RENEWAL_TTL_MS = 60_000
SHEDDABLE_ROOM = 1 << 20
TURN_US = 1_000
TURNS_MAX = 1_000
AUDIT_LAPS = 20
"""The audit thread is timed over this many laps, because one block holds several entries."""
_LEADER_ID, _TERM = NodeId(1), Term(1)

type Frame = list[tuple[Any, ...]]
"""The messages to or from one connection, in their wire form."""


@dataclass(slots=True)
class Account:
    """The costs of one kind of command. Its audit logs hold no other, so they can be timed."""

    timed: Stopwatch = field(default_factory=Stopwatch)
    audits: dict[str, Audit] = field(default_factory=lambda: {LEADER: Audit(), FOLLOWER: Audit()})
    laps: int = 0

    def end_lap(self, operations: int) -> None:
        self.timed.end_lap(operations)
        self.laps += 1
        if self.laps % AUDIT_LAPS == 0:
            for node, audit in self.audits.items():
                with self.timed(node, "audit thread"):
                    audit.run_jobs()
            self.timed.end_lap(operations * AUDIT_LAPS)


class Pipeline:
    """The nodes' state at the newest state machine version, and the leader's connections."""

    def __init__(self, connections: int) -> None:
        self.table, self._follower = LockTable(), LockTable()
        self.now_us = self._index = 0
        self._outbox = Outbox()
        self._leadership = Leadership(
            self._outbox, None, cluster_id="bench", audit_full="refuse_acquires"
        )
        self._origins = [
            ClientConnection(
                node=NodeId(0), conn_id=c, principal="", address=f"10.0.0.1:{50_000 + c}"
            )
            for c in range(connections)
        ]
        self._leadership.begin(self.now_us)
        self._leadership.serve(self.table)
        while self._leadership.leases.arm_slice(self.table, self.now_us):
            pass
        self._leadership.batcher.command(Genesis(0, 1 << 50, LOGGED_RENEWAL_TTL_MS))
        self._leadership.batcher.command(SetVersion(0, max(VERSIONS)))
        self._commit(Account())

    def attach(self, connection: int, session: int) -> None:
        self._origins[connection].attached.add(session)

    def run(self, frames: Sequence[Frame], account: Account) -> list[Frame]:
        """Take a frame from each connection, if any, and run turns until nothing is left to do.

        Return what each connection received.
        """
        timed, leadership, effects = account.timed, self._leadership, Effects()
        leadership.begin_turn(self.table, self.now_us)
        for origin, frame in zip(self._origins, frames, strict=False):
            self._admit(origin, pack(frame), timed)
        for _ in range(TURNS_MAX):
            self.now_us += TURN_US
            with timed(LEADER, "due leases"):
                leadership.begin_turn(self.table, self.now_us)
                leadership.due.propose(self.table, self.now_us, self.now_us)
            if not (leadership.batcher or leadership.wants_turn or leadership.leases.behind):
                break
            self._commit(account)
            with timed(LEADER, "send answers"):
                self._outbox.flush(_LEADER_ID, effects)
        else:
            raise BenchError(f"the leader was still busy after {TURNS_MAX:,} turns")
        received: list[Frame] = [[] for _ in self._origins]
        for connection, payload in effects.client_frames:
            _, *messages = unpack(payload)
            received[connection] += messages
        return received

    def _admit(self, origin: ClientConnection, payload: bytes, timed: Stopwatch) -> None:
        with timed(LEADER, "decode"):
            requests = decode_frame(payload, self._leadership.leases.locks.requests)
        with timed(LEADER, "admission"):
            frame, _ = classify(payload, requests, origin.attached, SHEDDABLE_ROOM, QUEUE_FULL)
            origin.in_flight += len(requests)
            self._leadership.admit(self.table, origin, frame, self.now_us)

    def _commit(self, account: Account) -> None:
        """Take the next batch through the log of both nodes."""
        timed, leadership, now_us = account.timed, self._leadership, self.now_us
        index = self._index = Index(self._index + 1)
        with timed(LEADER, "batch"):
            batch = leadership.take_batch(self.table)
        entry = Entry(index, _TERM, EntryKind.BATCH, now_us, now_us, batch.data)
        for node in LEADER, FOLLOWER:
            with timed(node, "WAL record"):
                encode_record(encode_entries([entry]), number=index, segment=1, kind=1, seed=1)
        with timed(LEADER, "AppendEntries"):
            sent = peer_messages.encode(_append_entries(entry))
        with timed(FOLLOWER, "AppendEntries"):
            peer_messages.decode(sent)

        with timed(LEADER, "apply"):
            groups = [group.content for group in batch.groups]
            applied = self.table.apply(index, now_us, now_us, groups)
        commands = sum(map(len, applied.answers))
        with timed(LEADER, "audit results"):
            account.audits[LEADER].record(entry, applied, commands)
        with timed(LEADER, "leases and answers"):
            leadership.batcher.applied(batch)
            leadership.applied(self.table, batch, applied, now_us)

        with timed(FOLLOWER, "decode"):
            decoded = self._follower.decode(entry.data)
        with timed(FOLLOWER, "apply"):
            followed = self._follower.apply(index, now_us, now_us, decoded)
        with timed(FOLLOWER, "audit results"):
            account.audits[FOLLOWER].record(entry, followed, commands)


def _append_entries(entry: Entry) -> AppendEntries:
    return AppendEntries(
        term=_TERM,
        leader_id=_LEADER_ID,
        prev_log_index=Index(entry.index - 1),
        prev_log_term=_TERM,
        entries=(entry,),
        leader_commit=Index(entry.index - 1),
        round=entry.index,
    )
