"""The table of operations: everything that a node must know about each kind of request."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

from raftlock.locks.commands import (
    acquire,
    cluster,
    keyed,
    keys,
    leases,
    runs,
    sessions,
    shards,
    sweeps,
)
from raftlock.locks.context import Context, Result
from raftlock.locks.state import State
from raftlock.locks.versions import (
    CLAIMS_SINCE,
    KEYED_CANCEL_SINCE,
    KEYED_SINCE,
    KEYS_SINCE,
    RECOVERY_WAIT_SINCE,
    RUNS_SINCE,
    SETTINGS_SINCE,
    SHARDS_SINCE,
)
from raftlock_wire import requests as r

type Handler = Callable[[State, Any, Context], Result]


class Route(Enum):
    """Where a request is handled."""

    LOG = auto()
    """It is appended to the log as the client encoded it."""
    ADMIN = auto()
    """The same, once the leader has checked it against the version in force."""
    READ = auto()
    """The leader answers from its table after a ReadIndex round."""
    RENEW = auto()
    """The leader decides for each lease whether the renewal is logged."""
    MEMBERS = auto()
    """The leader answers from Raft's state after a ReadIndex round."""
    LOCAL = auto()
    """The node that received it answers."""
    INTERNAL = auto()
    """Only a leader writes it to the log. Clients cannot send it."""


class Permission(Enum):
    """What the access file must allow a client."""

    NONE = auto()
    """The request reveals no lock, or acts only on the client's own session."""
    HOLDER = auto()
    """Nothing for a named client, since apply checks that the lock is its own (R8)."""
    ANY_LOCK = auto()
    LOCK = auto()
    READ = auto()
    LIST = auto()
    AUDIT = auto()
    LEASE = auto()
    """Nothing for a named client, which can use only its own leases of keys (R8)."""
    KEYS = auto()
    """To lock every key that it may change, and to read every key that it examines."""
    FORCE = auto()
    MEMBERS = auto()
    SETTINGS = auto()
    RECOVERY = auto()
    BACKUP = auto()


class Scope(Enum):
    """What a request needs of a shard."""

    NONE = auto()
    TABLE = auto()
    """That it serves."""
    NAME = auto()
    """That it serves the request's `resource`."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One row of the table."""

    route: Route
    permission: Permission | None = None
    """An operation without one is refused to every client."""
    handler: Handler | None = None
    """How a logged command is applied."""
    audit: str = ""
    """The request's fields that its audit record shows. Acquires have their own columns."""
    sheddable: bool = False
    """Whether it is refused first under overload. Requests that keep or free locks are not."""
    in_session: bool = False
    """Whether its session must be attached to the connection."""
    scope: Scope = Scope.NONE
    rated: bool = False
    """Whether it always counts towards the quota of requests a second, and towards no other."""
    since: int = 1
    """The first version of the state machine that has the command."""
    acquires: bool = False
    """Whether it asks for a lock. That keeps its session alive (L4), and a full audit refuses it."""
    grows: bool = False
    """Whether it can add to the key space, so that a full audit refuses it too."""
    attaches: bool = False
    """Whether its success attaches a session to the connection (R6)."""
    holds_renewals: bool = False
    """Whether later renewals of the lease that it names wait until it is applied (L3)."""
    plain: bool = field(init=False)
    """Whether a client that may take any lock needs no further check, and the leader only logs it."""

    def __post_init__(self) -> None:
        logged = self.route is Route.LOG
        of_holder = self.permission in (Permission.LOCK, Permission.HOLDER)
        plain = logged and of_holder and not (self.attaches or self.holds_renewals)
        object.__setattr__(self, "plain", plain)


LOG, ADMIN, READ, RENEW, MEMBERS, LOCAL, INTERNAL = Route
P = Permission
_, TABLE, NAME = Scope

# fmt: off
OPERATIONS: Mapping[type[r.Request], Operation] = {
    r.Hello:         Operation(LOCAL, P.NONE),
    r.OpenLink:      Operation(LOCAL, P.NONE),
    r.ReportRefusal: Operation(LOCAL, P.NONE),
    r.ReportAccess:  Operation(LOCAL, P.NONE),
    r.OpenSession:   Operation(LOG, P.ANY_LOCK, sessions.open_session, "ttl_ms",
                               sheddable=True, attaches=True),
    r.Attach:        Operation(READ, P.NONE, attaches=True),
    r.KeepAlive:     Operation(READ, P.NONE, in_session=True),
    r.CloseSession:  Operation(LOG, P.NONE, sessions.close_session, "session", in_session=True),
    r.Acquire:       Operation(LOG, P.LOCK, acquire.acquire,
                               sheddable=True, in_session=True, acquires=True, scope=NAME),
    r.AcquireClaims: Operation(LOG, P.LOCK, acquire.acquire,
                               sheddable=True, in_session=True, acquires=True, since=CLAIMS_SINCE,
                               scope=NAME),
    r.AcquireKeyed:  Operation(LOG, P.LOCK, keyed.acquire_keyed,
                               sheddable=True, acquires=True, since=KEYED_SINCE, scope=NAME),
    r.Cancel:        Operation(LOG, P.NONE, acquire.cancel, "session slot n", in_session=True),
    r.CancelKeyed:   Operation(LOG, P.LOCK, keyed.cancel_keyed, "resource owner",
                               since=KEYED_CANCEL_SINCE, scope=NAME),
    r.Renew:         Operation(RENEW, P.HOLDER),
    r.ChangeTtl:     Operation(LOG, P.HOLDER, leases.change_ttl, "resource token ttl_ms",
                               holds_renewals=True, scope=NAME),
    r.ChangeMetadata: Operation(LOG, P.HOLDER, leases.change_metadata, "resource token metadata",
                               since=CLAIMS_SINCE, scope=NAME, rated=True),
    r.Release:       Operation(LOG, P.HOLDER, leases.release, "resource token", scope=NAME),
    r.BeginRun:      Operation(LOG, P.LOCK, runs.begin_run, "resource token period_ms",
                               since=RUNS_SINCE, scope=NAME, rated=True),
    r.FinishRun:     Operation(LOG, P.HOLDER, runs.finish_run, "resource token period_ms exit_code",
                               since=RUNS_SINCE, scope=NAME),
    r.ForceRelease:  Operation(LOG, P.FORCE, leases.force_release, "resource token reason",
                               holds_renewals=True, scope=NAME),

    r.Check:         Operation(READ, P.READ, scope=NAME, rated=True),
    r.Get:           Operation(READ, P.READ, sheddable=True, scope=NAME, rated=True),
    r.List:          Operation(READ, P.LIST, sheddable=True, scope=TABLE),
    r.ListWithin:    Operation(READ, P.LIST, sheddable=True, scope=TABLE, rated=True),
    r.Describe:      Operation(READ, P.READ, sheddable=True, scope=NAME, rated=True),
    r.Top:           Operation(READ, P.LIST, sheddable=True, scope=TABLE),
    r.AuditRead:     Operation(LOCAL, P.AUDIT, rated=True),
    r.Watch:         Operation(LOCAL, P.LIST, scope=TABLE, rated=True),
    r.WatchAck:      Operation(LOCAL, P.NONE),

    r.NodeStatus:    Operation(LOCAL, P.NONE),
    r.NodeDetails:   Operation(LOCAL, P.READ, sheddable=True, rated=True),
    r.Members:       Operation(MEMBERS, P.NONE),
    r.IdentifyNode:  Operation(LOCAL, P.MEMBERS),
    r.AddMember:     Operation(MEMBERS, P.MEMBERS),
    r.PromoteMember: Operation(MEMBERS, P.MEMBERS),
    r.RemoveMember:  Operation(MEMBERS, P.MEMBERS),
    r.TransferLeader: Operation(MEMBERS, P.MEMBERS),
    r.GetSettings:   Operation(READ, P.NONE),
    r.ChangeSetting: Operation(ADMIN, P.SETTINGS, cluster.change_setting, "reason",
                               since=SETTINGS_SINCE),
    r.ShortenRecoveryWait: Operation(ADMIN, P.RECOVERY, cluster.shorten_recovery_wait, "reason",
                               since=RECOVERY_WAIT_SINCE, scope=TABLE),
    r.ReplaceShard:  Operation(ADMIN, P.MEMBERS, shards.replace_shard, "reason", since=SHARDS_SINCE),
    r.ConfirmShard:  Operation(MEMBERS, P.MEMBERS),
    r.ReadBackup:    Operation(READ, P.BACKUP, sheddable=True, scope=TABLE),

    r.WriteKeys:     Operation(LOG, P.KEYS, keys.write_keys,
                               sheddable=True, grows=True, since=KEYS_SINCE, scope=TABLE),
    r.CompactKeys:   Operation(LOG, P.KEYS, keys.compact_keys, since=KEYS_SINCE,
                               scope=TABLE, rated=True),
    r.GrantLease:    Operation(LOG, P.ANY_LOCK, keys.grant_lease,
                               sheddable=True, grows=True, since=KEYS_SINCE, scope=TABLE),
    r.RevokeLease:   Operation(LOG, P.LEASE, keys.revoke_lease, since=KEYS_SINCE, scope=TABLE),
    r.KeepLease:     Operation(RENEW, P.LEASE, scope=TABLE),
    r.ReadKeys:      Operation(READ, P.KEYS, sheddable=True, scope=TABLE, rated=True),
    r.ReadLease:     Operation(READ, P.LEASE, sheddable=True, scope=TABLE, rated=True),
    r.ListLeases:    Operation(READ, P.LEASE, sheddable=True, scope=TABLE, rated=True),
    r.WatchKeys:     Operation(LOCAL, P.KEYS, scope=TABLE),
    r.CancelKeyWatch: Operation(LOCAL, P.NONE, scope=TABLE),
    r.FlushKeyWatch: Operation(LOCAL, P.NONE, scope=TABLE),
    r.AckKeyEvents:  Operation(LOCAL, P.NONE, scope=TABLE),

    r.ExpireLock:    Operation(INTERNAL, None, leases.expire_lock, "resource token"),
    r.LoggedRenew:   Operation(INTERNAL, None, leases.logged_renew, "resource token"),
    r.ExpireSession: Operation(INTERNAL, None, sessions.expire_session, "session"),
    r.WaitTimeout:   Operation(INTERNAL, None, acquire.wait_timeout, "session slot n"),
    r.EndDeadlock:   Operation(INTERNAL, None, acquire.end_deadlock, since=CLAIMS_SINCE),
    r.SweepSession:  Operation(INTERNAL, None, sweeps.sweep_session, "session"),
    r.SweepResource: Operation(INTERNAL, None, sweeps.sweep_resource, "resource"),
    r.Genesis:       Operation(INTERNAL, None, cluster.genesis),
    r.ShardGenesis:  Operation(INTERNAL, None, shards.shard_genesis),
    r.SetShards:     Operation(INTERNAL, None, shards.set_shards, since=SHARDS_SINCE),
    r.Recover:       Operation(INTERNAL, None, cluster.recover, "token_floor"),
    r.SetSettings:   Operation(INTERNAL, None, cluster.set_settings, "settings"),
    r.SetVersion:    Operation(INTERNAL, None, cluster.set_version, "version"),
    r.Refusals:      Operation(INTERNAL, None, cluster.audit_only),
    r.RenewalCounts: Operation(INTERNAL, None, cluster.audit_only),
    r.MemberChange:  Operation(INTERNAL, None, cluster.audit_only),
}
# fmt: on


def kinds_where(holds: Callable[[Operation], object]) -> frozenset[type[r.Request]]:
    """Return the types of the requests whose row meets a condition."""
    return frozenset(kind for kind, operation in OPERATIONS.items() if holds(operation))
