"""A node's data directory: its identity, its cluster, and the recovered state that a replica starts from."""

import os
import random
import secrets
from collections.abc import Callable
from pathlib import Path

from raftlock.audit import AuditDisk, AuditLog, CutRule, RetentionPolicy
from raftlock.locks import VERSIONS, LockTable, Placement, Versions
from raftlock.raft import Diverged, Raft, RaftConfig, RolledBack
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.handshake import BootstrapSet, Callee, PeerHello
from raftlock.replica.jobs.disk import Loaded, load_snapshot
from raftlock.replica.replica import Replica
from raftlock.server.config.load import ServerConfig
from raftlock.storage import Disk, NotOurs, OsDisk, Prepared, Recovered, Store, StoreConfig
from raftlock.telemetry.counters import Counters
from raftlock_wire.ids import NodeId
from raftlock_wire.invariant import InvariantViolation
from raftlock_wire.limits import LOGGED_RENEWAL_TTL_MS_DEFAULT, PROTOCOL_VERSION
from raftlock_wire.membership import Membership, decode_membership


def open_store(
    disk: Disk,
    *,
    node_id: NodeId,
    segment_size: int,
    incarnation: str | None = None,
    open_audit: Callable[[], AuditDisk] | None = None,
    audit_rule: CutRule | None = None,
) -> DataDir:
    """Open a data directory. An empty one is formatted first, by default with a random incarnation.

    `open_audit` opens the audit directory, and is None if the audit is off. `audit_rule` is for tests, and must be the
    same on every node.
    """
    if not Store.is_formatted(disk):
        Store.format(disk, node_id=node_id, incarnation=incarnation or secrets.token_hex(16))
    store, recovered = Store.open(
        disk, node_id=node_id, config=StoreConfig(segment_size=segment_size)
    )
    if recovered.cluster_id is None and (recovered.snapshot is not None or recovered.entries):
        # Joining a cluster now would bring the old cluster's locks into it.
        raise NotOurs(
            "`raftlock recover` was interrupted in this directory: empty it and run the command again"
        )
    return DataDir(store, recovered, open_audit() if open_audit is not None else None, audit_rule)


def replace_advice(node_id: int) -> str:
    """Return the remedy for a data directory that has lost data while the other members are intact."""
    return (
        f"Replace this node: run `raftlock members remove {node_id}`, start it on an empty data directory, "
        "and run `raftlock members add`. If a majority of the nodes has lost data, use `raftlock recover`"
    )


def halt(data_dir: Path, node_id: int, cause: RolledBack | Diverged) -> str:
    """Mark the directory so that no later start uses it, and return the explanation.

    Only the current leader's memory holds the evidence. Without the mark, a supervisor could restart the node under the
    next leader, which would accept it.
    """
    if isinstance(cause, RolledBack):
        why = (
            f"this directory is an older copy, or has lost data: {cause}. {replace_advice(node_id)}"
        )
    else:
        why = (
            f"{cause}. A majority of the nodes has lost data or was restored from older copies, and locks may have been "
            "granted twice. This directory is unchanged. Stop all nodes, and run `raftlock recover` on the directory "
            "that was written last"
        )
    disk = OsDisk(data_dir)
    try:
        Store.halt(disk, why)
    finally:
        disk.close()
    return why


def window_for(election_min_ms: int) -> int:
    """Return how many messages a leader may have on their way to one member.

    Longer timeouts are a sign of longer round trips, and entries that wait for room in the window
    would take up to two of them.
    """
    return max(64, min(election_min_ms // 4, 512))


class DataDir:
    """An open data directory, and the identity that it gives this node."""

    def __init__(
        self,
        store: Store,
        recovered: Recovered,
        audit_disk: AuditDisk | None,
        audit_rule: CutRule | None,
    ) -> None:
        self.store = store
        self.audit: AuditLog | None = None
        """Set by `make_replica`, if the audit is on."""
        self._audit_disk = audit_disk
        self._audit_rule = audit_rule
        self._recovered: Recovered | None = recovered
        """None once `make_replica` has handed it to the replica."""
        self.node_id = recovered.node_id
        self.incarnation = recovered.incarnation
        self.cluster_id: str | None = recovered.cluster_id
        self.first_membership: Membership = recovered.first_membership or Membership()
        known_ms = recovered.logged_renewal_ttl_ms
        # 0 is valid: every renewal goes through the log.
        self.logged_renewal_ttl_ms = LOGGED_RENEWAL_TTL_MS_DEFAULT if known_ms is None else known_ms
        self.audit_full = recovered.audit_full
        self.first_version = recovered.first_version
        self.pledge = "" if self.cluster_id else store.pledge()
        """The first cluster that this empty node agreed to form, or heard of. It helps to form no other."""
        if self.cluster_id or self.pledge:
            store.remove_new_cluster_file()

    def set_pledge(self, cluster_id: str) -> None:
        """Make a pledge durable, unless there is one already."""
        if not self.pledge:
            self.store.set_pledge(cluster_id)
            self.pledge = cluster_id
            self.store.remove_new_cluster_file()

    def set_cluster(self, message: BootstrapSet) -> None:
        """Make the first membership durable. The caller has checked that it lists this node."""
        first = decode_membership(message.first_membership)
        self.store.set_cluster(
            cluster_id=message.cluster_id,
            membership=first,
            logged_renewal_ttl_ms=message.logged_renewal_ttl_ms,
            audit_full=message.audit_full,
            first_version=message.first_version,
        )
        self.store.remove_new_cluster_file()
        self.cluster_id = message.cluster_id
        self.first_membership = first
        self.logged_renewal_ttl_ms = message.logged_renewal_ttl_ms
        self.audit_full = message.audit_full
        self.first_version = message.first_version

    def hello(self, to_id: NodeId, membership: Membership, version_max: int) -> PeerHello:
        """Build the hello for a peer, which carries this node's view of the membership."""
        assert self.cluster_id is not None
        return PeerHello(
            PROTOCOL_VERSION,
            self.node_id,
            self.incarnation,
            to_id,
            self.cluster_id,
            self.first_membership.encode(),
            self.logged_renewal_ttl_ms,
            version_max,
            membership.encode(),
            self.audit_full,
            self.first_version,
        )

    def callee(self, membership: Membership, committed: Membership) -> Callee:
        """Describe this node for judging an inbound handshake, given the current and the committed membership."""
        return Callee(self.node_id, self.incarnation, self.cluster_id, membership, committed)

    def make_replica(
        self,
        config: ServerConfig,
        *,
        now_us: int,
        rng: random.Random,
        versions: Versions = VERSIONS,
        memory_size: int = 0,
    ) -> Replica:
        """Build the replica from the recovered state, once. Raise UnknownVersion if a newer build wrote that state."""
        recovered = self._recovered
        # A second replica would start from a log that no longer matches the disk.
        if recovered is None:
            raise InvariantViolation("a data directory has one core at a time")
        # Preallocate now. If the first write had to wait for a whole segment, followers would time the leader out.
        while self.store.prepare() in (Prepared.MORE, Prepared.BEHIND):
            pass
        snapshot = recovered.snapshot
        loaded = (
            Loaded(LockTable(versions), None)
            if snapshot is None
            else load_snapshot(self.store, snapshot, versions)
        )
        first = (
            self.first_membership if snapshot is None else decode_membership(snapshot.membership)
        )
        raft = Raft(
            config=RaftConfig(
                node_id=self.node_id,
                incarnation=self.incarnation,
                heartbeat_us=config.heartbeat_ms * 1_000,
                election_min_us=config.election_min_ms * 1_000,
                election_max_us=config.election_max_ms * 1_000,
                inflight_messages_max=window_for(config.election_min_ms),
                compact_keep_bytes=config.snapshot_log_size // 2,
            ),
            hard_state=recovered.hard_state,
            membership=first,
            snapshot=snapshot,
            entries=recovered.entries,
            rng=rng,
            now_us=now_us,
            recovered_commit_index=self.store.commit_index,
        )
        # Raft owns the entries now. A reference here would keep compacted entries in memory forever.
        self._recovered = None
        assert self.cluster_id is not None
        if self._audit_disk is not None:
            keep = RetentionPolicy(
                size=config.audit_size,
                age_us=config.audit_hours * 3_600_000_000,
                ships=bool(config.audit_tier),
                # The safe choice until the log is applied and the cluster's `audit_full` setting is known.
                refuse=True,
            )
            self.audit = AuditLog(
                self._audit_disk, cluster_id=self.cluster_id, rule=self._audit_rule, keep=keep
            )
            self.audit.recover(
                snapshot_index=snapshot.index if snapshot is not None else 0,
                state=loaded.audit_state,
            )
        return Replica(
            config=ReplicaConfig(
                node_id=self.node_id,
                incarnation=self.incarnation,
                cluster_id=self.cluster_id,
                logged_renewal_ttl_ms=self.logged_renewal_ttl_ms,
                election_min_us=config.election_min_ms * 1_000,
                leader_preference=config.leader_preference,
                snapshot_log_size=config.snapshot_log_size,
                audit=self.audit is not None,
                audit_ships=bool(config.audit_tier),
                audit_full=self.audit_full,
                first_version=self.first_version,
                placement=Placement(config.shard, config.shard_count)
                if config.shard_peers
                else None,
                is_only_peer=config.peer_list.keys() == {self.node_id},
                memory_size=memory_size,
                watches_max=config.connection_limits(memory_size).watches,
                pid=os.getpid(),
                trace=config.log_level == "debug",
            ),
            raft=raft,
            table=loaded.table,
            applied=snapshot,
            membership=first,
            counters=Counters() if config.metrics == "on" else None,
        )

    def close(self) -> None:
        """Close the files and unlock the directory."""
        self.store.close()
        if self._audit_disk is not None:
            self._audit_disk.close()
