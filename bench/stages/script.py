"""The requests of `micro`: each round takes a set of locks through every kind of command."""

from collections import defaultdict
from collections.abc import Sequence

from bench.report.results import BenchError
from bench.stages.pipeline import LOGGED_RENEWAL_TTL_MS, Account, Frame, Pipeline
from raftlock_wire.limits import RENEW_ITEMS_MAX, SESSION_TTL_MS_MAX
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

TTL_MS = 10_000
_SETUP = "setup"

type Leases = list[list[tuple[str, int]]]
"""The resource and token of each connection's locks."""


class Script:
    """Connections with a session each, which send `depth` requests at a time."""

    def __init__(self, connections: int, depth: int) -> None:
        self._pipeline = Pipeline(connections)
        self._accounts: defaultdict[str, Account] = defaultdict(Account)
        self._depth, self._operations, self._n = depth, connections * depth, 0
        self._names = [[f"bench:ab12cd:{c}:{s}" for s in range(depth)] for c in range(connections)]
        nonces = [c.to_bytes(16, "big") for c in range(connections)]
        frames = [[(int(Op.OPEN_SESSION), 1, nonce, SESSION_TTL_MS_MAX)] for nonce in nonces]
        self._sessions = [session for [(_, _, _, session, *_)] in self._run(_SETUP, frames)]
        for connection, session in enumerate(self._sessions):
            self._pipeline.attach(connection, session)

    @property
    def accounts(self) -> dict[str, Account]:
        """Return the costs of each kind of command."""
        return {kind: one for kind, one in self._accounts.items() if kind != _SETUP}

    def round(self) -> None:
        self._release("release", self._acquire("acquire", TTL_MS))

        held = self._acquire(_SETUP, LOGGED_RENEWAL_TTL_MS)
        self._run("queued acquire", self._acquires(TTL_MS, wait_ms=TTL_MS), Status.QUEUED)
        self._renew("logged renewal", held, 1)
        self._renew("batched renewal", held, RENEW_ITEMS_MAX)
        self._release(_SETUP, [_offers(frame) for frame in self._release("handover", held)])

        self._acquire(_SETUP, TTL_MS)
        self._pipeline.now_us += (TTL_MS + 1_000) * 1_000
        self._run("expiry", [])
        if left := self._pipeline.table.lock_count:
            raise BenchError(f"expiry: {left} locks are left")

    def _acquires(self, ttl_ms: int, *, wait_ms: int = 0) -> list[Frame]:
        self._n += 1
        # A waiter has a slot of its own, beside that of the holder.
        first, terms = self._depth if wait_ms else 0, ("bench", ttl_ms, wait_ms, None)
        return [
            [
                (int(Op.ACQUIRE), slot + 1, session, slot, self._n, name, *terms)
                for slot, name in enumerate(names, first)
            ]
            for session, names in zip(self._sessions, self._names, strict=True)
        ]

    def _acquire(self, kind: str, ttl_ms: int) -> Leases:
        return [
            [(name, token) for name, (*_, token, _) in zip(names, frame, strict=True)]
            for names, frame in zip(
                self._names, self._run(kind, self._acquires(ttl_ms)), strict=True
            )
        ]

    def _release(self, kind: str, held: Leases) -> list[Frame]:
        frames = [[(int(Op.RELEASE), n, *one) for n, one in enumerate(own, 1)] for own in held]
        return self._run(kind, frames)

    def _renew(self, kind: str, held: Leases, batch: int) -> None:
        starts = range(0, self._depth, batch)
        self._run(
            kind, [[(int(Op.RENEW), n + 1, own[n : n + batch]) for n in starts] for own in held]
        )

    def _run(self, kind: str, frames: Sequence[Frame], expected: Status = Status.OK) -> list[Frame]:
        """Time one lap. Raise BenchError unless every request has the expected answer."""
        account = self._accounts[kind]
        received = self._pipeline.run(frames, account)
        account.end_lap(self._operations)
        statuses = [status for frame in received for request_id, status, *_ in frame if request_id]
        if statuses != [expected] * sum(map(len, frames)):
            found = sorted({Status(status).name for status in statuses})
            raise BenchError(
                f"{kind}: got {len(statuses)} answers {found}, not all {expected.name}"
            )
        return received


def _offers(frame: Frame) -> list[tuple[str, int]]:
    """Return the resource and token of each OFFERED event. Events have the request ID 0."""
    return [(event[6], event[7]) for event in frame if not event[0]]
