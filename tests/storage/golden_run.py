"""A node alone on a real directory: the production replica, storage and audit, in steps of a clock that the caller moves.

It makes the golden data directories, and opens them again:

    python -m tests.storage.golden_run version-9

writes tests/storage/golden/version-9, and refuses where one is. A golden directory is made once for each format
version and never again: its purpose is to have been written by that build.
"""

import argparse
import hashlib
import itertools
import json
import random
import shutil
import sys
import tempfile
from collections import deque
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

from raftlock.audit import AUDIT_DIRECTORY, CutRule
from raftlock.audit.segments.verify import verify
from raftlock.locks import VERSIONS, LockTable
from raftlock.locks.snapshot import dirty
from raftlock.replica.handshake import BootstrapSet
from raftlock.replica.jobs.audit import AuditJob, AuditRunner
from raftlock.replica.jobs.disk import Job, JobRunner
from raftlock.replica.replica import Replica
from raftlock.server.config.load import ServerConfig
from raftlock.server.data_dir import DataDir, open_store
from raftlock.storage import OsDisk
from raftlock.storage.disk_os import LOCK_NAME
from raftlock_wire.codec import unpack
from raftlock_wire.entry import EntryKind
from raftlock_wire.ids import NodeId
from raftlock_wire.keys import (
    NO_END,
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    Put,
    Range,
    Txn,
)
from raftlock_wire.membership import Member, cluster_id_of, membership
from raftlock_wire.messages import Event, Op
from raftlock_wire.own import pack_own
from raftlock_wire.requests import SetSettings
from raftlock_wire.status import Status

GOLDEN = Path(__file__).with_name("golden")
WALL_US = 1_800_000_000_000_000
STEP_US = 10_000
SEGMENT_SIZE = 1 << 14
SNAPSHOT_LOG_SIZE = 24 << 10
AUDIT_RULE = CutRule(block_size=1 << 11, segment_size=1 << 13, span_us=3_600_000_000)
LOGGED_RENEWAL_TTL_MS = 60_000
CONN = 1
DAY_MS = 86_400_000
CLAIMED = ("cache", "gpus", "from", "to", "leader", "stuck", "x", "y")


class Opened(NamedTuple):
    """What a data directory holds, read by the way that a start takes."""

    cluster_id: str
    incarnation: str
    term: int
    snapshot_index: int
    last_index: int
    members: list[list[Any]]
    """Of the newest membership in snapshot or log."""
    counts: list[int]
    """Locks, waiters and sessions after the last entry."""
    version: int
    digest: str
    """Of the table after the last entry."""
    audit_last: int
    """The last index of the finished audit segments, and their digest there."""
    audit_digest: str


class LoneNode:
    """A node that is a majority by itself."""

    def __init__(
        self,
        path: Path,
        *,
        now_us: int = 1_000_000,
        snapshot_log_size: int = SNAPSHOT_LOG_SIZE,
        **settings: Any,
    ) -> None:
        self.now_us = now_us
        self.path = path
        self.config = ServerConfig(
            node_id=1,
            data_dir=path,
            client_address="192.0.2.1:7401",
            peer_address="192.0.2.1:7411",
            snapshot_log_size=snapshot_log_size,
            **settings,
        )
        self.store: DataDir = open_store(
            OsDisk(path),
            node_id=NodeId(1),
            segment_size=SEGMENT_SIZE,
            incarnation="1" * 32,
            open_audit=self._open_audit,
            audit_rule=AUDIT_RULE,
        )
        if self.store.cluster_id is None:
            first = membership([Member(NodeId(1), "1" * 32, "192.0.2.1:7411", "192.0.2.1:7401")])
            command = BootstrapSet(
                cluster_id_of(first),
                first.encode(),
                LOGGED_RENEWAL_TTL_MS,
                first_version=max(VERSIONS),
            )
            self.store.set_cluster(command)
        self._runner = JobRunner(self.store.store)
        self.replica: Replica = self.store.make_replica(
            self.config, now_us=self.now_us, rng=random.Random(1)
        )
        assert self.store.audit is not None
        self._audit_runner = AuditRunner(self.store.audit)
        self._jobs: deque[Job] = deque()
        self._audit_jobs: deque[AuditJob] = deque()
        self._frames: list[bytes] = []
        self._request_id = 1
        self._key_events: list[tuple[Any, ...]] = []
        self.increments = 0
        """Snapshots saved as increments since the last whole one."""

    def _open_audit(self) -> OsDisk:
        path = self.path / AUDIT_DIRECTORY
        path.mkdir(exist_ok=True)
        return OsDisk(path)

    # time

    def turn(self) -> None:
        """Take one turn, and do all that it wants done."""
        self.now_us += STEP_US
        effects = self.replica.turn(self.now_us, WALL_US + self.now_us)
        self._frames += [payload for _, payload in effects.client_frames]
        for event, fields in effects.notices:
            if event == "snapshot_saved":
                self.increments = self.increments + 1 if fields["written"] != fields["size"] else 0
        for job in effects.jobs:
            self.replica.job_done(job, self._runner.run(job))
        for audit_job in effects.audit_jobs:
            self.replica.audit_job_done(audit_job, self._audit_runner.run(audit_job))

    def run(self, turns: int) -> None:
        """Take some turns."""
        for _ in range(turns):
            self.turn()

    def lead(self) -> None:
        """Let the node be elected, and a client come in that may also ask about keys."""
        for _ in range(1_000):
            self.turn()
            if self.replica.serving:
                break
        self.connect(CONN)

    def connect(self, conn: int, principal: str = "") -> None:
        """Open the connection that later requests use."""
        self.conn = conn
        self.replica.client_opened(conn, "192.0.2.7:50000", principal, gateway=True)
        self.ask(Op.HELLO, 1, 1, None, None, "golden")

    def ask(self, op: Op, *fields: Any) -> tuple[Any, ...]:
        """Send one request and return its answer."""
        self._request_id += 1
        self.replica.client_frame(self.conn, pack_own([(int(op), self._request_id, *fields)]))
        for _ in range(100):
            self.turn()
            frames, self._frames = self._frames, []
            messages = [message for frame in frames for message in unpack(frame)[1:]]
            self._key_events += [m for m in messages if m[:2] == (0, Event.KEYS_WATCHED)]
            for message in messages:
                if message[0] == self._request_id:
                    return message  # type: ignore[no-any-return]
        raise AssertionError(f"{op.name} is not answered")

    def locks(self) -> list[str]:
        """Return what a client is shown of each lock, in the order of their names."""
        found, cursor = [], ""
        while True:
            _, status, _, _, infos, cursor = self.ask(Op.LIST, 0, "", cursor, 1_000, False)
            assert status == Status.OK
            # The last field is the time left, which depends on how long the start took.
            found += [repr(info[:-1]) for info in infos]
            if not cursor:
                return found

    def claims(self) -> list[str]:
        """Return what a client is shown of the names that `_claim` uses: totals, holders, queue and forcings."""
        found = []
        for name in (f"{prefix}/{name}" for prefix in ("order", "job") for name in CLAIMED):
            _, status, _, _, *totals, infos, cursor, forcings = self.ask(
                Op.DESCRIBE, name, "", 100, False
            )
            assert (status, cursor) == (Status.OK, "")
            found.append(repr((name, *totals, forcings)))
            # Without the time left, as in `locks`.
            found += [f"  {(*info[:14], *info[15:])!r}" for info in infos]
        return found

    def keys(self) -> list[str]:
        """Return what a gateway is shown: the revision, all keys, their leases, and the ring of events."""
        *_, (_, revision, kvs, _, _) = self.ask(Op.READ_KEYS, Range(b"\0", NO_END), False)
        found = [f"revision {revision}", *(f"key {kv!r}" for kv in kvs)]
        for lease in self.ask(Op.LIST_LEASES)[4]:
            *_, ttl_ms, _, keys = self.ask(Op.READ_LEASE, lease, True)
            found.append(f"lease {(lease, ttl_ms, keys)!r}")
        floor = self.replica.table.keys.ring.floor
        self.ask(Op.WATCH_KEYS, 1, b"\0", NO_END, floor, True)
        self.ask(Op.FLUSH_KEY_WATCH, 1)
        [(_, _, _, events, up_to, *_)] = self._key_events
        assert up_to == revision
        return [*found, f"floor {floor}", *(f"event {event!r}" for event in events)]

    def keyed(self) -> list[str]:
        """Return the answers to retries of the keyed acquires."""
        asked = [one for prefix in ("order", "job") for one in _keyed_acquires(prefix).items()]
        return [f"{name} {self.ask(Op.ACQUIRE_KEYED, *fields)[1:]!r}" for name, fields in asked]

    def runs(self) -> list[str]:
        """Return what the table remembers of jobs that run once in a period."""
        return sorted(map(repr, self.replica.table.runs.copy()))

    def close(self) -> None:
        """Stop in good order: nothing that was applied is missing from the audit."""
        self.replica.stop()
        self.run(20)
        self.store.close()


def read(path: Path) -> Opened:
    """Open a data directory as a start does, and apply what its log holds."""
    node = LoneNode(path)
    replica = node.replica
    table: LockTable = replica.table
    members = replica.raft.membership
    snapshot_index, last_index = replica.applied_index, replica.raft.last_index
    for index in range(snapshot_index + 1, last_index + 1):
        entry = replica.raft.entry(index)  # type: ignore[arg-type]
        is_batch = entry.kind is EntryKind.BATCH
        groups = table.decode(entry.data) if is_batch else ()
        table.apply(index, entry.stamp_us, entry.wall_us, groups)
    report = verify(Directory(path / AUDIT_DIRECTORY))
    assert not report.damages, report.damages
    opened = Opened(
        node.store.cluster_id or "",
        node.store.incarnation,
        replica.raft.term,
        snapshot_index,
        last_index,
        [list(member) for member in members.members],
        [table.lock_count, table.waiter_count, table.session_count],
        table.version,
        table.digest().hex(),
        report.last,
        report.digest.hex(),
    )
    node.store.close()
    return opened


class Directory:
    """A directory as the audit's `verify` reads it."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def list(self) -> list[str]:
        """See Source."""
        return sorted(file.name for file in self._path.iterdir())

    def read(self, name: str) -> bytes:
        """See Source."""
        return (self._path / name).read_bytes()


def files(path: Path) -> dict[str, str]:
    """Return the SHA-256 of each file below a directory, in hex."""
    found = sorted(file for file in path.rglob("*") if file.is_file())
    return {
        str(file.relative_to(path)): hashlib.sha256(file.read_bytes()).hexdigest() for file in found
    }


def copy_of(data: Path, to: Path) -> Path:
    """Copy a data directory, for a start to open."""
    return Path(shutil.copytree(data, to / "data"))


VIEWS = {
    "locks": LoneNode.locks,
    "claims": LoneNode.claims,
    "keys": LoneNode.keys,
    "keyed": LoneNode.keyed,
    "runs": LoneNode.runs,
}
"""A golden directory has a text file for each of these that its build had."""


def shown(path: Path, view: str) -> list[str]:
    """Start a node on a data directory, and return what a client sees of it."""
    node = LoneNode(path)
    node.lead()
    found = VIEWS[view](node)
    node.close()
    return found


def _use_keys(node: LoneNode, prefix: str) -> None:
    """Leave keys with and without leases, a queue, renewed and ended leases, and a compacted ring."""

    def key(name):
        return f"{prefix}/{name}".encode()

    def ask(op, *fields, status=Status.OK):
        answer = node.ask(op, *fields)
        assert answer[1] == status, answer
        return answer[3:]

    if node.replica.table.keys.ring.floor < 0:
        ask(Op.WRITE_KEYS, Put(key("forgotten")))
        ask(Op.COMPACT_KEYS, ask(Op.WRITE_KEYS, Delete(key("forgotten")))[0])
    else:
        ask(Op.COMPACT_KEYS, node.replica.table.keys.ring.floor + 1)
    chosen = -int.from_bytes(prefix.encode().ljust(7))
    terms = {"logged": (0, DAY_MS), "short": (chosen, 59_000), "expires": (0, 2_000), "revoked": (0, DAY_MS)}  # fmt: skip
    leases = {name: ask(Op.GRANT_LEASE, *lease)[1] for name, lease in terms.items()}
    for name, lease in leases.items():
        own = key(f"mutex/{name}")
        is_absent = Compare(own, b"", CompareTarget.CREATE, CompareResult.EQUAL)
        writes = (Put(own, lease=lease), Put(key(f"member/{name}"), b"\xff\0", lease))
        ask(Op.WRITE_KEYS, Txn((is_absent,), (*writes, Range(key("mutex/"), key("mutex0")))))
        ask(Op.KEEP_LEASE, lease)
    for value in (b"one", b"two"):
        ask(Op.WRITE_KEYS, Put(key("config"), value, prev_kv=True))
    is_one = Compare(key("config"), b"", CompareTarget.VALUE, CompareResult.EQUAL, value=b"one")
    moved = Put(key("member/revoked"), lease=leases["logged"], ignore_value=True)
    ask(Op.WRITE_KEYS, Txn((is_one,), (), (Txn((), (moved, Put(key("") + b"\xff"))),)))
    ask(Op.REVOKE_LEASE, leases["revoked"])
    ask(Op.WRITE_KEYS, Put(key("late"), lease=leases["revoked"]), status=Status.REFUSED)


def _claim(node: LoneNode, prefix: str) -> None:
    """Leave shared holders, a semaphore, several names, changed metadata, forcings and a deadlock."""
    nonces = [f"{prefix} claims {i}".encode().ljust(16) for i in range(2)]
    ann, bob = (node.ask(Op.OPEN_SESSION, nonce, 300_000)[3] for nonce in nonces)
    cache, gpus, from_, to, leader, stuck, x, y = (f"{prefix}/{name}" for name in CLAIMED)
    slots = itertools.count()

    def acquire(status, session, *claims, ttl_ms=DAY_MS, wait_ms=0, holding=()):
        terms = ("ann" if session == ann else "bob", ttl_ms, wait_ms, None, holding)
        answer = node.ask(Op.ACQUIRE_CLAIMS, session, next(slots), 1, claims, *terms)
        assert answer[1] == status, answer
        return answer[4]

    def done(op, *fields):
        answer = node.ask(op, *fields)
        assert answer[1] == Status.OK, answer

    readers = [acquire(Status.OK, ann, (cache, 1, 0), ttl_ms=ms) for ms in (DAY_MS, 0, DAY_MS)]
    done(Op.RELEASE, cache, readers[2])
    acquire(Status.QUEUED, bob, (cache, 1, 1), wait_ms=DAY_MS)
    acquire(Status.QUEUED, ann, (cache, 1, 0), wait_ms=DAY_MS)

    acquire(Status.OK, ann, (gpus, 3, 8))
    first = acquire(Status.OK, bob, (gpus, 4, 10))
    acquire(Status.HELD, bob, (gpus, 2, 10))
    acquire(Status.QUEUED, bob, (gpus, 2, 10), wait_ms=DAY_MS)
    done(Op.RELEASE, gpus, first)
    done(Op.RENEW, [(gpus, first + 1)])

    transfer = acquire(Status.OK, ann, (from_, 1, 1), (to, 1, 1))
    done(Op.RENEW, [(to, transfer)])
    acquire(Status.QUEUED, bob, (to, 1, 1), (from_, 1, 0), wait_ms=DAY_MS)

    term = acquire(Status.OK, ann, (leader, 1, 1))
    done(Op.CHANGE_METADATA, leader, term, 3, {"value": "http://192.0.2.5:8080"})

    for now in (True, False):
        done(Op.FORCE_RELEASE, stuck, acquire(Status.OK, bob, (stuck, 1, 0)), "it hangs", now)

    holds_x, holds_y = acquire(Status.OK, ann, (x, 1, 1)), acquire(Status.OK, bob, (y, 1, 1))
    acquire(Status.QUEUED, ann, (y, 1, 1), wait_ms=DAY_MS, holding=[(x, holds_x)])
    acquire(Status.QUEUED, bob, (x, 1, 1), wait_ms=DAY_MS, holding=[(y, holds_y)])
    node.run(30)
    assert list(node.replica.table.waiters(x)) == [], "the leader has ended the deadlock"


def _keyed_acquires(prefix: str) -> dict[str, tuple[Any, ...]]:
    """Return the fields of keyed acquires, by what becomes of each."""
    one, two, three = ((f"{prefix}/keyed {number}", 1, 1) for number in range(3))
    asked = {
        "granted": ([one], 0),
        "shared": ([(two[0], 1, 0), (f"{prefix}/keyed too", 2, 3)], DAY_MS),
        "ended": ([three], 0),
        "refused": ([(f"{prefix}/keyed free", 1, 1), one], 0),
        "waits": ([one], DAY_MS),
    }
    return {
        f"{prefix} {name}": (f"{prefix} {name}".encode().ljust(16), claims, name, DAY_MS, wait_ms, {"k": "v"})
        for name, (claims, wait_ms) in asked.items()
    }  # fmt: skip


def _use_keyed(node: LoneNode, prefix: str) -> None:
    """Send the keyed acquires, or repeat them."""
    for name, fields in _keyed_acquires(prefix).items():
        answer = node.ask(Op.ACQUIRE_KEYED, *fields)
        if name.endswith("ended") and answer[1] == Status.OK:
            node.ask(Op.RELEASE, fields[1][0][0], answer[4])
    _cancel_keyed(node, prefix)


def cancelled_acquires(prefix: str) -> list[tuple[Any, ...]]:
    """Return the fields of keyed acquires that are cancelled: a grant, a waiter and a late one."""
    claims = [(f"{prefix}/cancelled", 1, 1)]
    return [
        (f"x {prefix} {name}".encode().ljust(16), claims, name, DAY_MS, DAY_MS, None)
        for name in ("granted", "waits", "late")
    ]


def _cancel_keyed(node: LoneNode, prefix: str) -> None:
    granted, waits, late = cancelled_acquires(prefix)
    for fields in (granted, waits):
        node.ask(Op.ACQUIRE_KEYED, *fields)
    for fields in (waits, granted, late):
        node.ask(Op.CANCEL_KEYED, *fields)
    node.ask(Op.ACQUIRE_KEYED, *late)


def _use_runs(node: LoneNode, prefix: str) -> None:
    """Leave a success with a skip, a failure, a run that outlasts its period, and a forgotten one."""
    session = node.ask(Op.OPEN_SESSION, f"{prefix} runs".encode().ljust(16), 300_000)[3]
    jobs = [("done", 7 * DAY_MS, 0)] * 2 + [("failed", DAY_MS, -9), ("long", 1_000, None), ("short", 1_000, 0)]  # fmt: skip
    for slot, (name, period_ms, exit_code) in enumerate(jobs):
        name = f"{prefix}/{name}"
        token = node.ask(Op.ACQUIRE, session, slot, 1, name, "cron", DAY_MS, 0, None)[4]
        is_due = node.ask(Op.BEGIN_RUN, name, token, period_ms, 10)[3]
        if exit_code is not None:
            if is_due:
                node.ask(Op.FINISH_RUN, name, token, period_ms, exit_code)
            node.ask(Op.RELEASE, name, token)


def _depend_on_version(node: LoneNode, prefix: str) -> None:
    """Do what versions 10 and 11 apply differently, without asserting how."""
    nonces = [f"{prefix} version {i}".encode().ljust(16) for i in range(3)]
    holder, waiter, ending = (node.ask(Op.OPEN_SESSION, nonce, 300_000)[3] for nonce in nonces)
    for slot, (name, turns) in enumerate({"short wait": 0, "long wait": 250}.items()):
        terms = (slot, 1, f"{prefix}/{name}", "ann", DAY_MS, DAY_MS, None)
        token = node.ask(Op.ACQUIRE, holder, *terms)[4]
        node.ask(Op.ACQUIRE, waiter, *terms)
        node.run(turns)
        node.ask(Op.RELEASE, terms[2], token)
    name = f"{prefix}/forced twice"
    token = node.ask(Op.ACQUIRE, holder, 2, 1, name, "ann", DAY_MS, 0, None)[4]
    for now in (False, True):
        node.ask(Op.FORCE_RELEASE, name, token, f"now: {now}", now)
    for session in (ending, waiter):
        claims = [(f"{prefix}/full", 2, 2)]
        node.ask(Op.ACQUIRE_CLAIMS, session, 3, 1, claims, "bob", 0, DAY_MS, None, ())
    node.ask(Op.CLOSE_SESSION, ending)
    node.ask(Op.CHANGE_SETTING, "key_value_size_max", "500000", prefix)
    node.ask(Op.CHANGE_SETTING, "key_space_size_max", "5000000", prefix)
    node.connect(CONN + 1, principal="ann")
    node.ask(Op.WRITE_KEYS, Put(f"{prefix}/ann's".encode(), b"counts towards her share"))
    node.conn = CONN


def _work(node: LoneNode, prefix: str) -> int:
    """Send every kind of command about locks and keys. Return a session that is still open."""
    _use_keys(node, prefix)
    _claim(node, prefix)
    _depend_on_version(node, prefix)
    _use_keyed(node, prefix)
    _use_runs(node, prefix)
    nonces = [(prefix.encode() + bytes([i])).ljust(16) for i in range(4)]
    sessions = [node.ask(Op.OPEN_SESSION, nonce, 300_000)[3] for nonce in nonces]
    for i in range(200):
        resource, session, slot = f"{prefix}:{i % 41}", sessions[i % 4], i % 64
        answer = node.ask(
            Op.ACQUIRE, session, slot, i + 1, resource, f"owner-{i % 7}", (0, 5_000, 3_600_000)[i % 3],
            (0, 0, 0, 1_000, 600_000)[i % 5], {"job": str(i)} if i % 2 else None,
        )  # fmt: skip
        if i % 11 == 4:
            node.ask(Op.CANCEL, session, slot, i + 1)
        if answer[1] == Status.OK and i % 4 == 1:
            node.ask(Op.RELEASE, resource, answer[4])
        if answer[1] == Status.OK and i % 6 == 2:
            node.ask(Op.RENEW, [(resource, answer[4])])
            node.ask(Op.CHANGE_TTL, resource, answer[4], 90_000, answer[5])
        if answer[1] == Status.OK and i % 9 == 3:
            node.ask(Op.FORCE_RELEASE, resource, answer[4], "it is stuck", i % 2 == 0)
    node.ask(Op.CHANGE_SETTING, "slots_max", "500", prefix)
    node.ask(Op.CHANGE_SETTING, "table_size_max", str(1 << 30), prefix)
    node.ask(Op.SHORTEN_RECOVERY_WAIT, 1_000, prefix)
    node.ask(Op.CANCEL, sessions[2], 900, 1)
    node.ask(Op.CLOSE_SESSION, sessions[0])
    node.run(700)
    return sessions[1]


def write(path: Path) -> LoneNode:
    """Write a data directory with every kind of command both in its snapshot and in the log after it."""
    node = LoneNode(path)
    node.lead()
    session = node.ask(Op.OPEN_SESSION, bytes(16), 300_000)[3]
    for i in range(400):
        node.ask(Op.ACQUIRE, session, 0, i + 1, f"idle:{i}", "owner", 86_400_000, 0, None)
    # The log after the snapshot forgets this key.
    node.ask(Op.ACQUIRE_KEYED, b"forgotten".ljust(16), [("once", 1, 1)], "owner", DAY_MS, 0, None)
    _work(node, "order")
    node.replica.leadership.batcher.command(SetSettings(0, {"waiters_per_resource_max": 7}))
    learner = Member(NodeId(3), "3" * 32, "192.0.2.3:7411", "192.0.2.3:7401", learner=True)
    replica = node.replica
    replica.raft.change_membership(
        membership([*replica.raft.membership.members, learner]),
        stamp_us=replica.clock.stamp_us,
        wall_us=max(WALL_US + node.now_us, replica.raft.last_wall_us),
    )
    # Until the newest snapshot has increments. Versions before 6 never write one.
    for i in range(1, 400):
        if node.increments >= 2:
            break
        resource = f"idle:{i % 20}"
        node.ask(Op.RELEASE, resource, node.ask(Op.GET, resource, False)[4][2])
        node.ask(Op.ACQUIRE, session, 1, i, resource, "next", 86_400_000, 0, None)
        reader = node.ask(
            Op.ACQUIRE_CLAIMS, session, 2, i, [("pool", 1, 0)], "next", DAY_MS, 0, None, ()
        )
        if i % 4:
            node.ask(Op.RELEASE, "pool", reader[4])
        else:
            _use_keyed(node, "order")
    node.close()
    # A second start: another term and vote, and whole audit segments that a replay of the log must reproduce.
    again = LoneNode(path, now_us=node.now_us, snapshot_log_size=64 << 20)
    again.lead()
    session = _work(again, "job")
    for i in range(120):
        again.ask(Op.ACQUIRE, session, 100 + i, 1, f"late:{i}", "owner", 86_400_000, 0, None)
    while again.replica.table.keyed.get(b"forgotten".ljust(16)):
        for prefix in ("order", "job"):
            _use_keyed(again, prefix)
        again.run(1_000)
    again.close()
    (path / LOCK_NAME).unlink(missing_ok=True)
    return node


def main() -> int:
    """Write a golden directory and what it must open to. Return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tag", help="its name: version-9")
    parser.add_argument("--below", type=Path, default=GOLDEN, help="where (default: %(default)s)")
    options = parser.parse_args()
    folder = options.below / options.tag
    try:
        folder.mkdir(parents=True)
    except FileExistsError:
        print(f"{folder} is there: a golden directory is never made again", file=sys.stderr)  # noqa: T201
        return 1
    data = folder / "data"
    data.mkdir()
    # Increments begin with 20,000 locks, which would be megabytes in the repository. The format is the same.
    with patch.multiple(dirty, LARGE_FROM=100, INCREMENTS_PERCENT=300):
        increments = write(data).increments
    with tempfile.TemporaryDirectory() as temporary:
        # A start changes what it opens: the golden directory stays as the run left it.
        expected = read(copy_of(data, Path(temporary, "read")))._asdict()
        for view in VIEWS:
            lines = shown(copy_of(data, Path(temporary, view)), view)
            (folder / f"{view}.txt").write_text("\n".join(lines) + "\n")
    found = {"opens_to": expected, "increments": increments, "files": files(data)}
    text = json.dumps(found, indent=1)
    (folder / "expected.json").write_text(text + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
