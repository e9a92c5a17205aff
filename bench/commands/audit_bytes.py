"""Audit log bytes per operation, on a node and in Parquet: the input of `raftlock audit estimate`.

Generated requests pass through the real lock table, recorder and Parquet encoder, in log entries of
1, 10 and 100 operations, since entries grow with the load. They come from 400 native clients, or from
two million HTTP callers, each with its own principal and address. Nothing is timed.
"""

import argparse
import json
import random
import tempfile
from dataclasses import asdict
from itertools import product
from pathlib import Path

from bench.http_load.schedule import FULL_CALLERS
from bench.http_load.tokens import PRINCIPAL_PREFIX, client_id
from bench.report.options import count
from bench.report.results import write
from bench.report.table import table
from raftlock.audit import AuditLog, Recorded
from raftlock.audit.segments.reader import Directory
from raftlock.audit.segments.results import encode_results
from raftlock.audit.shipping.parquet import encode_segment
from raftlock.locks import VERSIONS, Applied, LockTable
from raftlock.locks.state_machine import Group
from raftlock.planning.audit import Measured
from raftlock.planning.files import AUDIT_SIZES
from raftlock.storage.disk_os import OsDisk
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, Term
from raftlock_wire.messages import Transition
from raftlock_wire.own import pack_own
from raftlock_wire.requests import Acquire, ExpireLock, Genesis, LoggedRenew, OpenSession, Release

BATCHES = (1, 10, 100)
SESSIONS = 400
START_US = 1_795_600_800_000_000
"""The beginning of an hour."""
RATE = 20_000
HOT_LOCKS = 50
HTTP_HELD = 10_000
METADATA = {"region": "us-east-1", "job": "settle"}


class Mix:
    """Clients that acquire and release: 94% on unique names, the rest on 50 hot locks."""

    def __init__(self, seed: int, *, via_http: bool) -> None:
        self._via_http = via_http
        self.rng = random.Random(seed)
        self.table = LockTable()
        # As in a cluster whose nodes are all up to date.
        self.table.set_version(max(VERSIONS))
        self._held: list[tuple[str, int]] = []
        self._n: dict[int, int] = {}
        self.operations = 0

    def opening(self) -> list[Group]:
        """Return the first request groups: genesis, and a session for each client."""
        opens = [
            ("", self._address(s), OpenSession(1, self.rng.randbytes(16), 10_000))
            for s in range(1, SESSIONS + 1)
        ]
        return [("", "", Genesis(0, START_US, 60_000)), *opens]

    @staticmethod
    def _address(session: int) -> str:
        return f"10.{session % 7}.{session % 31}.{session % 199}:{30_000 + session * 7 % 20_000}"

    def _sender(self, session: int, owner: str) -> tuple[str, str]:
        """Return a request's principal and address. Behind a balancer, an address has no port."""
        if not self._via_http:
            return "", self._address(session)
        return PRINCIPAL_PREFIX + owner, "10.{}.{}.{}".format(*bytes.fromhex(owner[-6:]))

    def next_request(self) -> Group:
        """Return the next group: a client's request, or an expiry by the leader."""
        self.operations += 1
        rng = self.rng
        # With holds of 30 s, a caller's release is too far from its acquire to compress against it.
        spare = len(self._held) - HTTP_HELD * self._via_http
        if spare > 0 and (spare > 500 or rng.random() < 0.5):
            place = rng.randrange(len(self._held))
            resource, token = self._held[place]
            self._held[place] = self._held[-1]
            self._held.pop()
            grant = self.table.lookup(resource)
            session, owner = (grant.session, grant.owner) if grant else (1, client_id(0))
            if rng.random() < 0.01 and grant is not None:
                # The client has died, so the lease expires.
                self.operations -= 1
                return ("", "", ExpireLock(0, resource, token, grant.rev))
            return (*self._sender(session, owner), Release(rng.randrange(1 << 20), resource, token))
        session = rng.randrange(1, SESSIONS + 1)
        self._n[session] = n = self._n.get(session, 0) + 1
        hot = rng.random() < 0.06
        resource = f"job:{rng.randrange(HOT_LOCKS)}" if hot else f"order:{rng.randrange(10**9):09d}"
        owner = f"checkout-{session % 40:02d}-7f9c{session:04x}@10.{session % 7}.0.{session % 199}"
        if self._via_http:
            owner = client_id(rng.randrange(FULL_CALLERS))
        wait_ms = 5_000 if hot and rng.random() < 0.5 else 0
        metadata = METADATA if rng.random() < 0.2 else None
        request_id = rng.randrange(1 << 20)
        request = Acquire(
            request_id, session, n % 64, n, resource, owner, 30_000, wait_ms, metadata
        )
        return (*self._sender(session, owner), request)

    def take(self, applied: Applied) -> list[Group]:
        """Record the grants, and return the renewals that accept offers."""
        renewals: list[Group] = []
        for what, grant in applied.transitions:
            if what is Transition.OFFERED:
                renewals.append(("", "", LoggedRenew(0, grant.resource, grant.token)))
            if what in (Transition.GRANTED, Transition.OFFERED):
                self._held.append((grant.resource, grant.token))
        return renewals


def segment_of(folder: Path, mix: Mix, *, batch: int, operations: int) -> tuple[str, bytes]:
    """Write one audit segment, and return its name and content."""
    (folder / "audit").mkdir(parents=True)
    log = AuditLog(OsDisk(folder / "audit"), cluster_id="0" * 64, keep=None)
    log.recover(snapshot_index=0, state=None)
    index, todo = 1, mix.opening()
    while True:
        last = mix.operations >= operations
        # The first entry of the next hour ends the segment.
        wall_us = START_US + (3_600_000_000 if last else int(index * batch / RATE * 1e6))
        applied = mix.table.apply(index, index, wall_us, todo)
        entry = Entry(Index(index), Term(1), EntryKind.BATCH, index, wall_us, pack_own(todo))
        results = encode_results(applied)
        log.append([Recorded(entry, results, len(todo), mix.table.version)])
        if last:
            break
        todo = mix.take(applied)
        todo += [mix.next_request() for _ in range(batch)]
        index += 1
    [(_, _, name), *_] = Directory(folder / "audit").segments()
    return name, (folder / "audit" / name).read_bytes()


def measure(
    folder: Path, *, batch: int, operations: int, seed: int, via_http: bool = False
) -> Measured:
    name, data = segment_of(
        folder, Mix(seed, via_http=via_http), batch=batch, operations=operations
    )
    header, parquet = encode_segment(data, file=name)
    return Measured(
        batch=batch,
        via_http=via_http,
        node_bytes=round(len(data) / operations, 1),
        parquet_bytes=round(len(parquet) / operations, 1),
        raw_bytes=round(header.size / operations, 1),
    )


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--operations", type=count, default=200_000, help="for each batch size")
    add("--seed", type=int, default=1, help="of the generated requests")
    add("--write", action="store_true", help="update raftlock/planning/audit_sizes.toml")


def run(options: argparse.Namespace) -> int:
    found = []
    size = {"operations": options.operations, "seed": options.seed}
    for via_http, batch in product((False, True), BATCHES):
        with tempfile.TemporaryDirectory() as folder:
            found.append(measure(Path(folder), batch=batch, via_http=via_http, **size))
    rows = [
        (m.batch, "HTTP" if m.via_http else "native", m.raw_bytes, m.node_bytes, m.parquet_bytes)
        for m in found
    ]
    print(table(("operations/entry", "via", "raw B/op", "on a node", "in Parquet"), rows))
    write(options, [asdict(one) for one in found])
    if options.write:
        head = f"# Bytes per operation, generated by: python -m bench audit-bytes --write --operations {options.operations} --seed {options.seed}\n"
        tables = (
            "".join(f"{name} = {json.dumps(value)}\n" for name, value in asdict(one).items())
            for one in found
        )
        AUDIT_SIZES.write_text("\n[[batch]]\n".join([head, *tables]))
    return 0
