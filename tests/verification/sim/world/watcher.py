"""A simulated watcher: the production client's watches, read at an uneven pace from changing nodes."""

from collections.abc import Iterator, Sequence
from itertools import islice

from raftlock.client.core.watch import Subscription, WatchSession
from raftlock_wire.watching import Cursor, Reset
from tests.verification.checks.invariants import Violation
from tests.verification.checks.watches import Follower, WatchChecks
from tests.verification.sim.profiles import FAULTS_US
from tests.verification.sim.world.process import Servers, SimProcess

WATCHED = (("", True), ("", True), ("r", True), ("s", True), ("r0", False), ("s0", False))
"""(name, whether it is a prefix)"""
WATCHES = 2
_RESETS = {
    Reset.TOO_OLD.value: "a watch gets the holders anew because its cursor is too old",
    Reset.SLOW.value: "a watch gets the holders anew because it is slow",
    Reset.SNAPSHOT.value: "a watch gets the holders anew after a snapshot",
}


class SimWatcher(SimProcess[WatchSession]):
    """One process that only watches. No partition separates it from a node, so it meets stale ones."""

    def __init__(self, cluster: Servers, checks: WatchChecks, number: int) -> None:
        super().__init__(cluster, number, rate=1.0)
        self._checks = checks
        self._watches: dict[Subscription, Follower] = {}
        self._moved: set[Follower] = set()
        """Watches that have missed changes, and have come to another node for them."""
        self._last_node = 0
        for _ in range(WATCHES):
            self._watch_anew()
        self._act_later()

    def _new_core(self) -> WatchSession:
        return WatchSession(self.rng)

    def _choose_node(self, members: Sequence[int]) -> int:
        """Choose any member, or the one that is furthest behind."""
        replicas = {member: self._cluster.nodes[member].replica for member in members}
        applied = {member: one.applied_index for member, one in replicas.items() if one}
        if applied and self.rng.random() < 0.5:
            return min(applied, key=applied.__getitem__)
        return self.rng.choice(members)

    @property
    def late(self) -> list[str]:
        """Describe the watches that have not been given everything."""
        return [
            f"c{self.number} {follower.name!r}: {follower.due() or 'no holders'}"
            for follower in self._watches.values()
            if not follower.is_synced or follower.due()
        ]

    def _act(self) -> None:
        """Read or, while the faults last, sometimes move, restart, watch anew or fall behind."""
        rng = self.rng
        choice = rng.random() if self._world.now_us < FAULTS_US else 1
        if choice < 0.12:
            self._read()
            self.drop(pause_us=rng.choice([5_000, 5_000, 400_000]))
        elif choice < 0.18:
            self._restart()
        elif choice < 0.26:
            watch = rng.choice(list(self._watches))
            self.core.unwatch(watch, self.now_us())
            del self._watches[watch]
            self._watch_anew()
        elif choice < 0.29:
            stall_us = rng.randint(500_000, 3_000_000)
            self.pause()
            self._world.after(stall_us, self.resume)
        else:
            self._read()
        self.flush()
        self._act_later()

    def _act_later(self) -> None:
        self._world.after(self.rng.randint(20_000, 300_000), lambda: self._when_running(self._act))

    def _watch_anew(self) -> None:
        name, prefix = self.rng.choice(WATCHED)
        self._watch(Follower(self._checks, name, prefix=prefix), None)

    def _watch(self, follower: Follower, cursor: str | None) -> None:
        after = Cursor.parse(cursor) if cursor else None
        watch = Subscription(follower.name, prefix=follower.prefix, cursor=after)
        self._watches[watch] = follower
        self.core.watch(watch, self.now_us())

    def _read(self, count_max: int | None = None) -> None:
        for watch, follower in self._watches.items():
            if watch.over:
                raise Violation("watchers catch up", f"c{self.number} gives up: {watch.error!r}")
            for change in islice(iter(watch.take, None), count_max):
                self.note(f"sees {change.kind} {change.resource} {change.token} {change.cursor}")
                follower.took(change)
                for situation in self._situations(follower, change.kind, change.cause):
                    self._world.saw(situation)
            self.core.advance(watch, self.now_us())

    def _restart(self) -> None:
        """Stop after any change, and go on from the saved cursors in a new process."""
        self._read(self.rng.randint(0, 3))
        self.note("restarts")
        saved, self._watches = self._watches, {}
        self._start_anew()
        for watch, follower in saved.items():
            self._watch(follower, watch.cursor)

    # Rare situations

    def _situations(self, follower: Follower, kind: str, cause: str) -> Iterator[str]:
        if kind == "reset" and cause in _RESETS:
            yield _RESETS[cause]
        elif kind == "synced" and len(follower.holders) > 1:
            yield "a watch begins with several holders"
        elif kind != "reset" and follower in self._moved:
            yield "a watch resumes on another node and is sent what it missed"
        self._moved.discard(follower)

    def _received(self, conn_id: int, payload: bytes) -> None:
        was_greeted = self._greeted
        super()._received(conn_id, payload)
        if self._greeted and not was_greeted:
            self._note_resumption()
        if self._world.now_us > FAULTS_US:
            # Small bounds may allow one change for each read, so catching up needs a prompt reader.
            self._read()
            self.flush()

    def _note_resumption(self) -> None:
        replica = self._cluster.nodes[self._node].replica
        for watch, follower in self._watches.items():
            cursor, due = watch.reader.cursor, follower.due()
            if cursor is None or watch.backlog or replica is None:
                continue
            if cursor.log_index > replica.applied_index + 1:
                self._world.saw("a watch resumes on a node that is behind its cursor")
            if due is not None and due.log_index == cursor.log_index and cursor.position:
                self._world.saw("a watch resumes in the middle of an entry")
            if due is not None and self._node != self._last_node:
                self._moved.add(follower)
        self._last_node = self._node
