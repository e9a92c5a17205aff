"""The effect and the answer of each logged command of the key space in the model."""

from abc import ABC, abstractmethod
from typing import Any
from unittest.mock import ANY

from raftlock.locks.versions import KEY_SHARES_SINCE
from raftlock_wire import limits
from raftlock_wire.keys import Problem
from raftlock_wire.status import Status
from tests.verification.model.granting import ENTRY_STEPS_SINCE, Granting
from tests.verification.model.key_space import Change, Draft, Keys, Lease, Refused
from tests.verification.model.records import Answer, Timer

RESTORING: Answer = (Status.OVERLOADED, False, ANY, "restore")
BUSY: Answer = (Status.OVERLOADED, False, ANY, "queue")


class KeyCommands(Granting, ABC):
    """Writes, compactions and leases. A command that cannot be carried out raises Refused."""

    version: int

    def __init__(self, *, steps_max: int) -> None:
        super().__init__(steps_max=steps_max)
        self.expired: list[Timer] = []
        """The timers that the current entry expired."""
        self.key_changes: list[Change] = []
        """What the current entry did to keys."""
        self._key_work = 0
        """Of the current entry."""
        self._refuse_until_us = 0
        self._principal = self._address = ""

    @abstractmethod
    def _table_full(self) -> Answer | None:
        """Return the refusal of an acquire if the table has reached its limit."""

    def _postponement(self) -> Answer | None:
        if self._stamp_us < self._refuse_until_us:
            return RESTORING
        return BUSY if self._key_work >= limits.KEY_WORK_MAX else None

    def _draft(self) -> Draft:
        values_count = self.version >= ENTRY_STEPS_SINCE
        return Draft(self.state.keys, self.token + 1, self._principal, values_count=values_count)

    def _commit(self, draft: Draft) -> None:
        self.token += bool(draft.changes)
        self.key_changes += draft.changes
        self.state.keys = draft.keys.trimmed(self.version)

    def _write_keys(self, operation: Any) -> Answer:
        if later := self._postponement():
            return later
        draft = self._draft()
        try:
            result = draft.run(operation)
        finally:
            self._key_work += draft.work
        writer = self._principal if self.version >= KEY_SHARES_SINCE else ""
        written = {change.pair.key: writer for change in draft.changes}
        before = self.state.keys
        after = draft.keys = draft.keys._replace(writers={**before.writers, **written})
        own = after.written_by(writer)
        size_max = int(self.state.settings.get("key_space_size_max", limits.KEY_SPACE_SIZE_DEFAULT))
        if after.size > before.size and (
            own.size + after.size > 2 * size_max or self._table_full()
        ):
            raise Refused(Problem.NO_SPACE)
        if len(after.pairs) > max(len(before.pairs), 2 * limits.KEYS_MAX - len(own.pairs)):
            raise Refused(Problem.NO_SPACE)
        self._commit(draft)
        return (Status.OK, True, self.state.keys.revision, result)

    def _compact_keys(self, revision: int) -> Answer:
        keys = self.state.keys
        if revision > keys.revision:
            raise Refused(Problem.FUTURE_REVISION)
        if revision <= keys.floor:
            raise Refused(Problem.COMPACTED)
        self.state.keys = keys.compacted(revision)
        return (Status.OK, True, keys.revision)

    def _recovered_keys(self) -> Keys:
        """Return what a recovery keeps: the keys without a lease, as if they had just been written."""
        kept = [pair for pair in self.state.keys.pairs.values() if not pair.lease]
        pairs = {pair.key: pair._replace(mod=self.token) for pair in kept}
        return Keys(
            revision=self.token, pairs=pairs, floor=self.token, writers=self.state.keys.writers
        )

    # Leases

    def _set_lease(self, lease_id: int, lease: Lease | None) -> None:
        leases = {**self.state.keys.leases, lease_id: lease}
        kept = {id_: one for id_, one in leases.items() if one}
        self.state.keys = self.state.keys._replace(leases=kept)

    def _grant_lease(self, lease_id: int, ttl_ms: int) -> Answer:
        if later := self._postponement():
            return later
        keys = self.state.keys
        if lease_id in keys.leases:
            raise Refused(Problem.LEASE_EXISTS)
        others = [one for one in keys.leases.values() if one.principal != self._principal]
        uncounted = len(others) // 2 if self.version >= KEY_SHARES_SINCE else 0
        if len(keys.leases) - uncounted >= limits.KEY_LEASES_MAX or self._table_full():
            raise Refused(Problem.NO_SPACE)
        self.token += 1
        while not lease_id and self.token in keys.leases:
            self.token += 1
        lease_id = lease_id or self.token
        lease = Lease(self.token, ttl_ms, self._principal, self._index, self._stamp_us)
        self._set_lease(lease_id, lease)
        return (Status.OK, True, keys.revision, lease_id)

    def _revoke_lease(self, lease_id: int) -> Answer:
        if self._key_work >= limits.KEY_WORK_MAX:
            return BUSY
        self.state.keys.own(lease_id, self._principal)
        self._end_lease(lease_id)
        return (Status.OK, True, self.state.keys.revision)

    def _end_lease(self, lease_id: int) -> None:
        draft = self._draft()
        draft.delete(self.state.keys.keys_of(lease_id))
        self._key_work += limits.KEY_CHANGE_WORK * len(draft.changes)
        self._commit(draft)
        self._set_lease(lease_id, None)

    def _renew_key_lease(self, token: int) -> Answer:
        if lease_id := self.state.keys.id_of(token):
            lease = self.state.keys.leases[lease_id]
            self._set_lease(lease_id, lease._replace(rev=self._index, stamp_us=self._stamp_us))
        return self.state.key_renewal(lease_id)

    def _expire_key_lease(self, token: int, rev: int) -> None:
        lease_id = self.state.keys.id_of(token)
        if lease_id and (lease := self.state.keys.leases[lease_id]).rev == rev:
            self.expired.append(self.state.key_lease_timer(lease))
            self._end_lease(lease_id)
