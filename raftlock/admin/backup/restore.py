"""Turns a backup into the state that a recovery starts from."""

from typing import Any

from raftlock.admin.backup.format import AnyBackup, Backup, BadBackup, SetBackup, TooNew
from raftlock.admin.recover import Old, OldNode
from raftlock.locks import AUTO, LockTable, UnknownVersion, setting_problem
from raftlock.locks.commands.cluster import CHANGEABLE
from raftlock.locks.model import Settings
from raftlock.locks.versions import KEYS_SINCE, RUNS_SINCE
from raftlock_wire.ids import NodeId, Term
from raftlock_wire.keys import KeyValue
from raftlock_wire.limits import AUDIT_FULL_UNSTATED


def old_states(backup: AnyBackup) -> list[Old]:
    """Return the state of each shard when the backup was taken. Raise BadBackup."""
    if not isinstance(backup, SetBackup):
        return [old_state(backup)]
    return [
        old_state(shard)._replace(
            shard=number,
            shard_count=len(backup.shards),
            nodes=tuple(OldNode(number, shard.cluster_id, peer) for peer in shard.peer_addresses),
        )
        for number, shard in enumerate(backup.shards)
    ]


def old_state(backup: Backup) -> Old:
    """Return the state of one cluster when the backup was taken. Raise BadBackup."""
    table = LockTable()
    try:
        table.set_version(backup.version)
    except UnknownVersion as error:
        raise TooNew(f"state machine version {backup.version}") from error
    if backup.keys and backup.version < KEYS_SINCE:
        raise BadBackup(f"the backup is invalid: version {backup.version} has no keys")
    if backup.runs and backup.version < RUNS_SINCE:
        raise BadBackup(f"the backup is invalid: version {backup.version} has no runs")
    table.initialised = True
    table.applied_index, table.wall_us = backup.index, backup.wall_us
    table.token, table.session_counter = backup.token, backup.session_counter
    settings, audit_full = _settings(backup)
    table.configure(settings)
    for saved in backup.keys:
        revisions = (saved.create_revision, saved.mod_revision, saved.version)
        table.keys.replace(saved.key, KeyValue(saved.key, saved.value, *revisions, 0))
    table.ledger.size += table.keys.size
    table.runs.replace(backup.runs)
    return Old(
        table=table,
        longest_ttl_ms=backup.longest_ttl_ms,
        unfinished_wait_us=backup.refuses_ms * 1_000,
        term=Term(1),
        node_id=NodeId(1),
        member=None,
        logged_renewal_ttl_ms=settings.logged_renewal_ttl_ms,
        audit_full=audit_full,
        last_seen="the backup",
    )


def _settings(backup: Backup) -> tuple[Settings, str]:
    """Return the table's settings, and `audit_full`, which a new cluster keeps with its identity."""
    values: dict[str, Any] = dict(backup.settings)
    for name, value in values.items():
        if name not in Settings._fields:
            raise TooNew(f"the setting {name}")
        if name in CHANGEABLE:
            is_valid = setting_problem(name, str(value)) is None
        else:
            is_valid = str(value).isdecimal()
        if not is_valid:
            raise BadBackup(f"the backup is invalid: the setting {name} cannot be {value!r}")
    audit_full = values.pop("audit_full", AUDIT_FULL_UNSTATED)
    numbers: dict[str, Any] = {k: 0 if v == AUTO else int(v) for k, v in values.items()}
    return Settings(**numbers), audit_full
