"""Logs of random commands about keys and their leases, mixed with those about locks."""

import random

from raftlock.locks import KEYS_SINCE, VERSIONS
from raftlock_wire.keys import (
    NO_END,
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from raftlock_wire.messages import Op
from tests.model.claim_logs import Author
from tests.model.logs import FIRST_TOKEN

KEYS = (b"\0", b"a", b"a/", b"a/1", b"a/2", b"a0", b"b", b"c" * 300, b"\xff\xfe")
VALUES = (b"", b"", b"v", b"w", b"\xff" * 450)
CHOSEN_IDS = (5, -1, -(1 << 63), (1 << 63) - 1)
LOGGED_TTL_MS = 5_000


def key_log(seed, length, *, upgrade_at=2):
    """Return a log that moves from the last version without keys to the newest at `upgrade_at`."""
    author = KeyAuthor(random.Random(seed))
    first = (Op.GENESIS, FIRST_TOKEN, LOGGED_TTL_MS), (Op.SET_VERSION, KEYS_SINCE - 1)
    log = [author.entry(1, *first)]
    for index in range(2, length + 1):
        fixed = [(Op.SET_VERSION, max(VERSIONS))] if index == upgrade_at else []
        if not fixed and author.rng.random() < 0.008:
            refuse_until_us = (index + author.rng.choice((0, 4))) * 1_000
            fixed = [(Op.NEW_LIFE, author.rng.choice((0, 10**7)), refuse_until_us)]
        log.append(author.entry(index, *fixed))
    return log


class Operations:
    """Draws operations whose revisions, leases and compares are close to what a model holds."""

    def __init__(self, rng, model):
        self.rng, self.model = rng, model

    @property
    def keys(self):
        return self.model.state.keys

    def lease(self):
        known = [*self.keys.leases] * 4
        return self.rng.choice([*known, *known, self.rng.choice(CHOSEN_IDS)])

    def revision(self):
        pairs = self.keys.pairs.values()
        known = [self.keys.revision, *(one for pair in pairs for one in (pair.create, pair.mod))]
        return self.rng.choice(known) + self.rng.choice((-1, 0, 0, 0, 1))

    def span(self):
        """Return one key, all keys from one on, or a range, which may be empty or inverted."""
        rng = self.rng
        return rng.choice(KEYS), rng.choice((b"", b"", NO_END, rng.choice(KEYS)))

    def sometimes(self, draw, chance=0.15):
        return draw() if self.rng.random() < chance else 0

    def range(self):
        rng, sometimes = self.rng, self.sometimes
        return Range(
            *rng.choice((self.span(), (KEYS[0], NO_END))),
            limit=rng.choice((0, 0, 1, 2, 5, -1)),
            revision=sometimes(lambda: self.keys.revision + rng.choice((-1, 0, 0, 0, 1, -(10**9)))),
            sort_order=rng.choice(list(SortOrder)),
            sort_target=rng.choice([SortTarget.KEY, *SortTarget]),
            keys_only=rng.random() < 0.2,
            count_only=rng.random() < 0.1,
            min_mod_revision=sometimes(self.revision),
            max_mod_revision=sometimes(self.revision),
            min_create_revision=sometimes(self.revision),
            max_create_revision=sometimes(self.revision),
        )

    def put(self):
        rng = self.rng
        ignore_value, ignore_lease = rng.random() < 0.1, rng.random() < 0.1
        value = b"" if ignore_value else rng.choice(VALUES)
        lease = 0 if ignore_lease else self.sometimes(self.lease, 0.5)
        return Put(rng.choice(KEYS), value, lease, rng.random() < 0.4, ignore_value, ignore_lease)

    def delete(self):
        return Delete(*self.span(), self.rng.random() < 0.5)

    def compare(self):
        rng, target = self.rng, self.rng.choice(list(CompareTarget))
        number = {
            CompareTarget.VERSION: rng.randrange(4),
            CompareTarget.LEASE: self.sometimes(self.lease, 0.5),
        }.get(target, self.sometimes(self.revision, 0.6))
        result = rng.choice(list(CompareResult))
        return Compare(*self.span(), target, result, number, rng.choice(VALUES))

    def any(self, *, writes, depth=0):
        rng = self.rng
        if rng.random() >= (0.5, 0.3, 0.2, 0)[depth]:
            return rng.choice([self.range, *[*[self.put] * 5, self.delete] * writes])()
        compares = tuple(self.compare() for _ in range(rng.choice((0, 1, 1, 2))))
        success, failure = (
            tuple(self.any(writes=writes, depth=depth + 1) for _ in range(rng.randrange(5)))
            for _ in range(2)
        )
        return Txn(compares, success, failure)


class KeyAuthor(Author):
    def __init__(self, rng):
        super().__init__(rng)
        self.operations = Operations(rng, self.model)
        self.key_share = rng.choice((0.5, 0.9))
        self.key_weights = {
            self.write: 30,
            self.grant_lease: 7,
            self.revoke_lease: 2,
            self.renew_lease: 3,
            self.expire_lease: 2,
            self.compact: 2,
            self.set_limit: 0.5,
        }

    def command(self):
        if self.model.version < KEYS_SINCE or self.rng.random() > self.key_share:
            return super().command()
        (make,) = self.rng.choices(list(self.key_weights), list(self.key_weights.values()))
        return make()

    def write(self):
        return (Op.WRITE_KEYS, self.operations.any(writes=True))

    def grant_lease(self):
        """Some ids are tokens to come, which the cluster must then pass over."""
        rng = self.rng
        lease = rng.choice((0, 0, 0, rng.choice(CHOSEN_IDS), self.model.token + rng.randint(2, 3)))
        return (Op.GRANT_LEASE, lease, rng.choice((2_000, LOGGED_TTL_MS)))

    def revoke_lease(self):
        return (Op.REVOKE_LEASE, self.operations.lease())

    def token_and_rev(self):
        """Return those of a lease, or of a lock, which the empty resource must not reach."""
        lease = self.state.keys.leases.get(self.operations.lease())
        if lease is None:
            return self.grant()[1:]
        return lease.token, lease.rev - (self.rng.random() < 0.2)

    def renew_lease(self):
        return (Op.LOGGED_RENEW, "", self.token_and_rev()[0])

    def expire_lease(self):
        return (Op.EXPIRE_LOCK, "", *self.token_and_rev())

    def compact(self):
        return (Op.COMPACT_KEYS, self.operations.revision())
