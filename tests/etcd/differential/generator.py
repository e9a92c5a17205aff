"""Random requests for the key space, over few enough keys that they meet."""

import random

from tests.etcd.api import Message
from tests.etcd.differential.equivalence import CHOSEN_LEASES, FAR_FUTURE, Equivalence
from tests.etcd.differential.spelling import ENUMS

KEYS = (b"\0", b"a", b"a/1", b"a/2", b"a0", b"b", b"\xc3\xa9", b"\xff\xfe")
"""With those of a lock, at most 12: Go's sort is stable up to there, and beyond it ties fall anyhow."""
VALUES = (b"", b"x", b"y", b"xy", b"\0\xff", b"<&>\n" * 50)
EVERYTHING = {"key": b"\0", "range_end": b"\0"}
_FILTERS = ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision")


class Generator:
    def __init__(self, chance: random.Random, known: Equivalence) -> None:
        self._chance = chance
        self._known = known
        self.floor = 0
        """The revision of the last compaction."""
        self.live_leases: list[int] = []

    def maybe(self, probability: float) -> bool:
        return self._chance.random() < probability

    def flags(self, probability: float, *names: str) -> Message:
        return {name: True for name in names if self.maybe(probability)}

    def key(self) -> bytes:
        return b"" if self.maybe(0.01) else self._chance.choice(KEYS)

    def value(self) -> bytes:
        return self._chance.choice(VALUES)

    def keys(self) -> Message:
        """Return one key, or a range that may be open, empty or reversed."""
        if self.maybe(0.15):
            return dict(EVERYTHING)
        if self.maybe(0.5):
            return {"key": self.key()}
        return {"key": self.key(), "range_end": self._chance.choice(KEYS)}

    def revision(self) -> int:
        """Return a revision that has existed, mostly a recent one."""
        age = int(self._chance.expovariate(0.15))
        return max(min(self._known.revisions), self._known.present - age)

    def lease(self) -> int:
        """Return a lease's id, mostly that of a live one."""
        if self.live_leases and self.maybe(0.85):
            return self._chance.choice(self.live_leases)
        return self._chance.choice([0, *self._known.leases])

    def range(self, *, in_txn: bool = False) -> Message:
        request = self.keys() if self.maybe(0.6) else dict(EVERYTHING)
        request |= self.flags(0.15, "keys_only", "count_only", "serializable")
        for name in ("sort_order", "sort_target"):
            if self.maybe(0.5):
                request[name] = self._chance.choice(ENUMS[name])
        # Given a target but no order, etcd cuts the range to the limit before it sorts.
        sorts_late = request.get("sort_target", "KEY") != "KEY" and (
            request.get("sort_order", "NONE") == "NONE"
        )
        if self.maybe(0.4) and not sorts_late:
            request["limit"] = self._chance.choice((-1, 1, 1, 2, 3, 100))
        request |= {name: self._bound() for name in _FILTERS if self.maybe(0.12)}
        if self.maybe(0.03 if in_txn else 0.15):
            # The past is left out, except what etcd has compacted too.
            revisions = [self._known.present + 1, FAR_FUTURE, self.floor - 1]
            if not in_txn:
                # In a transaction, the present is past after a write, and etcd takes a negative
                # revision for compacted, although it means the present elsewhere.
                revisions += [self._known.present, -1]
            request["revision"] = self._chance.choice(revisions)
        return request

    def _bound(self) -> int:
        return self.revision() if self.maybe(0.8) else self._chance.choice((0, -1, FAR_FUTURE))

    def put(self) -> Message:
        request = {"key": self.key(), **self.flags(0.4, "prev_kv")}
        request |= self.flags(0.08, "ignore_value", "ignore_lease")
        if self.maybe(0.15 if "ignore_value" in request else 0.95):
            request["value"] = self.value()
        if self.maybe(0.15 if "ignore_lease" in request else 0.35):
            request["lease"] = self.lease()
            # If both the key and the lease are missing, etcd names the lease in a put but the key in
            # a transaction. raftlock always names the key.
            if "ignore_value" in request and request["lease"] not in self.live_leases:
                del request["lease"]
        return request

    def delete(self) -> Message:
        keys = self.keys() if self.maybe(0.4) else {"key": self.key()}
        return keys | self.flags(0.5, "prev_kv")

    def compare(self) -> Message:
        target, result = (self._chance.choice(ENUMS[name]) for name in ("target", "result"))
        # Ids that a server chooses are large and positive, but not in the same order on both.
        is_ordered = result in ("GREATER", "LESS")
        lease = self._chance.choice((0, *CHOSEN_LEASES)) if is_ordered else self.lease()
        operands = {
            "VERSION": {"version": self._chance.randrange(4)},
            "CREATE": {"create_revision": self._bound() if self.maybe(0.6) else 0},
            "MOD": {"mod_revision": self._bound()},
            "VALUE": {"value": self.value()},
            "LEASE": {"lease": lease},
        }
        # An operand of another target counts as zero.
        operand = operands[target if self.maybe(0.95) else self._chance.choice(ENUMS["target"])]
        return {**self.keys(), "target": target, "result": result, **operand}

    def txn(self) -> Message:
        while True:
            shown = str(txn := self._txn(0))
            # etcd 3.5 panics if a put with `ignore_` follows a deletion of its key that the check for
            # duplicates has missed, such as that of an open range.
            may_panic = "ignore_" in shown and "request_delete_range" in shown
            # Of two errors, etcd reports a put's before a range's, and raftlock the earlier one.
            may_fail_twice = "'revision'" in shown and "request_put" in shown
            if not (may_panic or may_fail_twice):
                return txn

    def _txn(self, depth: int) -> Message:
        def some(make):
            return [make() for _ in range(self._chance.choice((0, 1, 1, 1, 2, 3)))]

        return {
            "compare": some(self.compare),
            "success": some(lambda: self._operation(depth)),
            "failure": some(lambda: self._operation(depth)),
        }

    def _operation(self, depth: int) -> Message:
        match self._chance.choices(("range", "put", "delete", "txn"), (4, 4, 1.5, 2 - depth / 2)):
            case ["range"]:
                return {"request_range": self.range(in_txn=True)}
            case ["put"]:
                return {"request_put": self.put()}
            case ["delete"]:
                return {"request_delete_range": self.delete()}
        return {"request_txn": self._txn(depth + 1)}

    def oversized(self) -> tuple[str, Message]:
        """Return a request at or beyond a limit that both servers have."""
        count = self._chance.choice((127, 128, 129))
        reads = [{"request_range": {"key": b"a", "count_only": True}}] * count
        return self._chance.choice(
            [
                ("kv/txn", {"success": reads}),
                ("kv/txn", {"failure": reads}),
                ("kv/txn", {"compare": [{"key": b"a"}] * count}),
                ("kv/txn", {"success": [{"request_txn": {"success": reads}}]}),
                ("kv/txn", {"success": [{}]}),
                ("kv/put", {"key": b"a", "value": bytes(1_600_000)}),
            ]
        )
