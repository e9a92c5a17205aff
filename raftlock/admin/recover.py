"""Disaster recovery: builds a new one-node cluster from a data directory or a backup of a lost one.

The new directory starts from the old cluster's state. Its first log entry ends all locks and sessions,
raises the fencing tokens above every old one (T2), and refuses acquires for as long as an old
holder may still believe that it holds its lock. A recovered shard belongs to no set.
"""

import secrets
from itertools import chain
from typing import NamedTuple

from raftlock.audit.query.rows import iso
from raftlock.locks import LockTable, UnknownVersion
from raftlock.locks.placement import Placement
from raftlock.locks.queries import ttl_slices
from raftlock.locks.versions import SHARDS_SINCE
from raftlock.replica.jobs.disk import load_snapshot
from raftlock.replica.leader.batcher import alone
from raftlock.storage import Disk, Recovered, Store, StoreConfig
from raftlock.storage.errors import disk_errors
from raftlock.storage.metadata import read_identity
from raftlock.storage.wal import SEGMENT_SIZE_MIN
from raftlock_wire.entry import Entry, EntryKind, HardState, Write
from raftlock_wire.ids import NO_NODE, Index, NodeId, Term
from raftlock_wire.limits import LOGGED_RENEWAL_TTL_MS_DEFAULT
from raftlock_wire.membership import Member, cluster_id_of, decode_membership, membership
from raftlock_wire.requests import Recover

_SMALL = StoreConfig(segment_size=SEGMENT_SIZE_MIN)
"""A log of one entry needs only the smallest segment.

The old log opens whatever its segment size.
"""

MONTH_US = 30 * 86_400_000_000
"""Also a bound on the tokens issued in 30 days: fewer than one is issued per microsecond (T1)."""


class CannotRecover(Exception):
    """The old state cannot be recovered, or not yet. The message says why."""


class OldNode(NamedTuple):
    """Where a member of an old shard was last known to run."""

    shard: int
    cluster_id: str
    peer_address: str


class Old(NamedTuple):
    """What is known of the old cluster, which may have gone on running long after this state."""

    table: LockTable
    longest_ttl_ms: int
    """Of the locks, sessions and leases that it had."""
    unfinished_wait_us: int
    """If it was itself recovered, it may still be waiting out leases that are not in its table."""
    term: Term
    """The highest term of any entry or vote."""
    node_id: NodeId
    member: Member | None
    """That node's entry in the last membership. A backup belongs to no node, and has none."""
    logged_renewal_ttl_ms: int
    audit_full: str
    last_seen: str
    """What `table.wall_us` is the time of, for messages."""
    shard: int = 0
    shard_count: int = 1
    nodes: tuple[OldNode, ...] = ()
    """The members of the old shards that had these names. An unsharded cluster lists none."""


class NewCluster(NamedTuple):
    """A new cluster of one node."""

    cluster_id: str
    index: int  # type: ignore[assignment]  # shadows tuple.index, which is never used
    """The index of the new cluster's first entry."""
    token_floor: int
    """All new tokens are greater than this."""


def read_old(disk: Disk) -> Old:
    """Read the data directory of a stopped node. Raise StorageError or CannotRecover.

    Uncommitted entries are applied too. All locks end anyway, and any token that may have been
    issued must be counted.
    """
    if not Store.is_formatted(disk):
        raise CannotRecover("it is empty")
    with disk_errors("reading the data directory"):
        identity = read_identity(disk)
    store, recovered = Store.open(disk, node_id=identity.node_id, config=_SMALL, salvage=True)
    try:
        table, members = _state(store, recovered)
    except UnknownVersion as error:
        raise CannotRecover(str(error)) from error
    if not table.initialised:
        raise CannotRecover(
            "it was never part of a running cluster: use `raftlock bootstrap` to create a new one"
        )
    last_term = recovered.entries[-1].term if recovered.entries else Term(0)
    listed = decode_membership(members) if members else recovered.first_membership
    known_ms = recovered.logged_renewal_ttl_ms
    old = Old(
        table=table,
        longest_ttl_ms=max(chain.from_iterable(ttl_slices(table)), default=0),
        unfinished_wait_us=max(0, table.refuse_until_us - table.stamp_us),
        term=max(recovered.hard_state.term, last_term),
        node_id=recovered.node_id,
        member=listed.get(identity.node_id) if listed is not None else None,
        logged_renewal_ttl_ms=LOGGED_RENEWAL_TTL_MS_DEFAULT if known_ms is None else known_ms,
        audit_full=recovered.audit_full,
        last_seen="the last log entry",
    )
    placement = table.placement
    if placement is None:
        return old
    # A recovered shard's wait starts when it joins a set, so until then all of it is left.
    pending_ms = 0 if placement.set_id else placement.wait_ms or 0
    return old._replace(
        shard=placement.shard,
        shard_count=placement.count,
        unfinished_wait_us=max(old.unfinished_wait_us, pending_ms * 1_000),
        nodes=tuple(
            OldNode(placement.shard, recovered.cluster_id or "", member.peer_address)
            for member in (listed.members if listed is not None else ())
        ),
    )


def _state(store: Store, recovered: Recovered) -> tuple[LockTable, bytes]:
    """Return the table after the last entry, and the last membership (empty if none was logged)."""
    snapshot = recovered.snapshot
    table = LockTable() if snapshot is None else load_snapshot(store, snapshot).table
    members = snapshot.membership if snapshot is not None else b""
    for entry in recovered.entries:
        groups = table.decode(entry.data) if entry.kind is EntryKind.BATCH else ()
        table.apply(entry.index, entry.stamp_us, entry.wall_us, groups)
        if entry.kind is EntryKind.MEMBERSHIP:
            members = entry.data
    return table, members


def refuse_for_us(old: Old, *, longest_us: int, stopped_us: int | None, now_us: int) -> int:
    """Return how long, in microseconds, an old holder may still believe that it holds its lock.

    The operator asserts that no TTL exceeded `longest_us`, and that no old node ran after
    `stopped_us` (None means now). Raise CannotRecover if the old state contradicts this, because
    two clients could then hold one lock.
    """
    table = old.table
    # The old state can only refute the assertion: a longer TTL may have been granted after it.
    if old.longest_ttl_ms * 1_000 > longest_us:
        raise CannotRecover(
            f"it has a lock or session with a TTL of {old.longest_ttl_ms / 1e3:g} s, which is longer than --longest-ttl"
        )
    wait_us = max(longest_us, old.unfinished_wait_us)
    if stopped_us is None:
        return wait_us
    if stopped_us < table.wall_us:
        raise CannotRecover(
            f"its node was still running at {iso(table.wall_us)}, which is after the time given by --old-stopped-at"
        )
    return max(0, wait_us - (now_us - stopped_us))


def check_clock(old: Old, *, token_floor: int, wall_us: int) -> None:
    """Raise CannotRecover if neither this machine's clock nor the operator bounds the old tokens."""
    table = old.table
    # With the clock behind the old state, that state's age cannot bound the tokens issued since.
    if wall_us < table.wall_us and token_floor <= table.token:
        behind_s = (table.wall_us - wall_us) / 1e6
        raise CannotRecover(
            f"this machine's clock is {behind_s:.0f} s behind {old.last_seen}. Correct the clock, because new tokens "
            "start from it. If it is correct, an old leader's clock was ahead: give a token above all that the old cluster issued. "
            f"--token-floor {table.token + MONTH_US} is safe if that cluster ran for less than 30 days after {old.last_seen}"
        )


def begin(
    old: Old,
    disk: Disk,
    *,
    peer_address: str,
    client_address: str,
    token_floor: int,
    refuse_us: int | None,
    wall_us: int,
) -> NewCluster:
    """Write the data directory of a new one-node cluster. Raise StorageError or CannotRecover.

    Acquires are refused for `refuse_us` after the node starts, or after its shard joins a set. None
    accepts the risk that old and new holders overlap.
    """
    table = old.table
    check_clock(old, token_floor=token_floor, wall_us=wall_us)
    if wall_us < table.wall_us:
        wall_us = table.wall_us
        table.session_counter = max(table.session_counter, token_floor)
    node_id, incarnation = old.node_id, secrets.token_hex(16)
    Store.format(disk, node_id=node_id, incarnation=incarnation)
    store, _ = Store.open(disk, node_id=node_id, config=_SMALL)
    first = membership([Member(node_id, incarnation, peer_address, client_address)])
    term, index = Term(old.term + 1), Index(table.applied_index + 1)
    # Session ids must not repeat either (compare T1). Otherwise a client with an old session that
    # this node never saw would mistake a new session's lock for its own, and release it (R9).
    table.session_counter = max(table.session_counter + wall_us - table.wall_us, wall_us)
    _place(table, old, refuse_us or 0)
    _save(store, table, old.term, first.encode())
    # The old cluster, or an earlier recovery from the same state, may have issued tokens since, but
    # fewer than one per microsecond.
    floor = max(token_floor, table.token + 1 + wall_us - table.wall_us, wall_us)
    # 0 records in the audit log that the operator accepted an overlap.
    refuse_until_us = 0 if refuse_us is None else table.stamp_us + refuse_us
    command = Recover(0, floor, refuse_until_us)
    entry = Entry(index, term, EntryKind.BATCH, table.stamp_us, wall_us, alone(command))
    store.write([Write(1, HardState(term, NO_NODE), (entry,))])
    store.seal()
    cluster_id = cluster_id_of(first)
    # This comes last: no node starts on a directory without it, so an interrupted recovery is safe.
    store.set_cluster(
        cluster_id=cluster_id,
        membership=first,
        logged_renewal_ttl_ms=old.logged_renewal_ttl_ms,
        audit_full=old.audit_full,
    )
    store.close()
    return NewCluster(cluster_id, index, floor)


def _place(table: LockTable, old: Old, wait_us: int) -> None:
    """Make the table that of an unsharded cluster, or of a shard that has yet to join a set."""
    table.placement = None
    if old.shard_count > 1:
        table.set_version(max(table.next_version, SHARDS_SINCE))
        table.placement = Placement(old.shard, old.shard_count, wait_ms=-(-wait_us // 1_000))


def _save(store: Store, table: LockTable, term: Term, members: bytes) -> None:
    """Save the old state as the new node's snapshot."""
    writer = store.begin_snapshot(
        index=Index(table.applied_index),
        term=term,
        stamp_us=table.stamp_us,
        wall_us=table.wall_us,
        membership=members,
    )
    stream = table.begin_snapshot()
    while (chunk := stream.next_chunk()) is not None:
        writer.append(chunk)
    writer.finish()
