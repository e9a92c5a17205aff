"""Gathers one batch a turn: groups of requests in their envelopes, and the leader's own commands.

It owns what has been let in and not yet proposed. It must not know about consensus.

While the log is being written much may gather, and more than fits into one entry. Each connection has its share of the
next one then: who asks for one lock is in it, whatever a neighbour has sent before. And connections that ask for much at
a time have little of the log together, so that the others' entries do not wait behind theirs until these are applied.
Where nobody else has asked for a while, they have all of it.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from raftlock.replica.admission.connection import ClientConnection
from raftlock.replica.admission.fair_queue import FairQueue
from raftlock_wire.codec import array_header
from raftlock_wire.limits import LIGHT_REQUESTS_MAX
from raftlock_wire.own import pack_own
from raftlock_wire.requests import LeaseRequest, MemberChange, RenewalCounts, Request

type Affects = Callable[[str, LeaseRequest], bool]
"""Whether a principal's command can affect the lease whose token it names."""

BATCH_SIZE_MAX = 1 << 20
"""A batch ends after the group that reaches this size; a group is at most a frame."""
BATCH_COMMANDS_MAX = 1_024
"""Apply stops for nothing within a batch, and an acquire that waits takes 25 us on a slow machine."""
BATCHES_A_WRITE = 4
"""Entries that are proposed at once, and synced together: a slow disk takes as many commands as a fast one."""
BATCH_SHARE = 256
"""Commands of one connection before the next connection has its turn, while there are others."""
HEAVY_COMMANDS_MAX = 512
"""Commands in the log and not applied yet, of all connections with more than LIGHT_REQUESTS_MAX requests without an
answer, while others ask too: their requests come after no more of them than that, and a frame."""
ENTRIES_ALONE = 32
"""After so many entries without a request of anybody else, they may have as much as a write takes."""


@dataclass(slots=True)
class Group:
    """Requests of one sender that are logged together."""

    origin: ClientConnection | None
    """None for the leader's own commands."""
    requests: Sequence[Request]
    content: tuple[Any, ...]
    """The form that apply takes: (principal, address, *requests)."""
    encoded: bytes
    sheddable: int
    hooks: tuple[Any, ...]
    """What the leader does once the group is applied. Its own commands have one each."""


class Batch(NamedTuple):
    """What one entry holds, and where its answers go."""

    data: bytes
    groups: tuple[Group, ...]
    heavy: int
    """Commands of connections that ask for much at a time."""


class Batcher:
    """The requests that wait for the next entry, in order."""

    def __init__(self) -> None:
        self._arrived: list[Group] = []
        self._size = self._commands = 0
        """Of what came."""
        self._backlog: FairQueue[ClientConnection, Group] = FairQueue()
        """What did not fit into the entries before."""
        self._heavy: FairQueue[ClientConnection, Group] = FairQueue()
        """What connections asked for that ask for much at a time."""
        self._heavy_in_log = 0
        self._alone = 0
        """Entries since one that held a request of anybody else."""
        self._own: list[Request] = []
        self._hooks: list[Any] = []
        """One for each of the leader's own commands."""

    def __bool__(self) -> bool:
        """Return whether the next entry would hold anything."""
        waits = self._arrived or self._own or self._backlog.count
        return bool(waits or (self._heavy.count and self._takes_heavy))

    def __len__(self) -> int:
        return len(self._arrived) + self._backlog.count + self._heavy.count + bool(self._own)

    @property
    def _takes_heavy(self) -> bool:
        alone = self._alone >= ENTRIES_ALONE
        most = BATCHES_A_WRITE * BATCH_COMMANDS_MAX if alone else HEAVY_COMMANDS_MAX
        return self._heavy.count > 0 and self._heavy_in_log < most

    def add(
        self,
        origin: ClientConnection,
        requests: Sequence[Request],
        body: bytes,
        *,
        sheddable: int,
        hooks: tuple[Any, ...] = (),
    ) -> None:
        """Add requests of a client, with their own bytes (decision 2)."""
        encoded = array_header(2 + len(requests)) + origin.envelope + body
        content = (origin.principal, origin.address, *requests)
        group = Group(origin, requests, content, encoded, sheddable, hooks)
        # One whose earlier requests still wait there must not overtake itself.
        if origin.in_flight > LIGHT_REQUESTS_MAX or (self._heavy.count and origin in self._heavy):
            self._heavy.add(origin, group, BATCH_SHARE)
            return
        self._arrived.append(group)
        self._size += len(encoded)
        self._commands += len(requests)

    def command(self, request: Request, hook: Any = None) -> None:
        """Add a command of the leader's own. Those of a turn go first, in order."""
        self.commands((request,), hook)

    def commands(self, requests: Sequence[Request], hook: Any) -> None:
        """Add many commands of the leader's own, all with one hook."""
        self._own += requests
        self._hooks += [hook] * len(requests)

    def take(
        self, renewals: dict[int, int] | None = None, affects: Affects = lambda _, __: True
    ) -> Batch:
        """Remove and return what fits into one entry.

        `renewals` are counts by token: of leases that a command of this entry `affects` they leave with it, in a command
        of the leader's own before it. A client's own bytes stay as they are (decision 2).
        """
        groups: list[Group] = []
        size = commands = 0
        # Up to half of an entry is for clients while they wait: logged renewals are the leader's own commands too.
        wanted = BATCH_COMMANDS_MAX if self._backlog.count or self._heavy.count else self._commands
        most = max(BATCH_COMMANDS_MAX // 2, BATCH_COMMANDS_MAX - wanted)
        own, hooks = self._own[:most], self._hooks[:most]
        if own:
            del self._own[:most], self._hooks[:most]
            groups.append(_own_group(own, hooks))
            size, commands = len(groups[0].encoded), len(own)
        self._alone = 0 if self._arrived or self._backlog else self._alone + 1
        heavy = 0
        while self._takes_heavy and size < BATCH_SIZE_MAX // 2 and heavy < BATCH_COMMANDS_MAX:
            group = self._take_share(self._heavy, groups)
            size += len(group.encoded)
            heavy += len(group.requests)
            self._heavy_in_log += len(group.requests)
        commands += heavy
        fits = (
            size + self._size <= BATCH_SIZE_MAX and commands + self._commands <= BATCH_COMMANDS_MAX
        )
        if fits and not self._backlog.count:
            groups += self._take_all()
        else:
            self._take_shares(groups, size, commands)
        if renewals:
            counts = _counts_of(groups, renewals, affects)
            if counts:
                groups[: bool(own)] = [_own_group([RenewalCounts(0, counts), *own], [None, *hooks])]
        data = array_header(len(groups)) + b"".join([group.encoded for group in groups])
        return Batch(data, tuple(groups), heavy)

    def applied(self, batch: Batch) -> None:
        """Learn that an entry is applied: the next requests of those who ask for much may follow."""
        self._heavy_in_log -= batch.heavy

    def _take_all(self) -> list[Group]:
        arrived, self._arrived = self._arrived, []
        self._size = self._commands = 0
        return arrived

    def _take_shares(self, groups: list[Group], size: int, commands: int) -> None:
        """Fill an entry that has so much already, each connection in its turn."""
        backlog = self._backlog
        for group in self._take_all():
            assert group.origin is not None
            backlog.add(group.origin, group, BATCH_SHARE)
        while backlog and size < BATCH_SIZE_MAX and commands < BATCH_COMMANDS_MAX:
            group = self._take_share(backlog, groups)
            size += len(group.encoded)
            commands += len(group.requests)

    @staticmethod
    def _take_share(waiting: FairQueue[ClientConnection, Group], groups: list[Group]) -> Group:
        origin, group = waiting.take(BATCH_SHARE)
        waiting.charge(origin, len(group.requests))
        groups.append(group)
        return group

    def drain(self) -> list[Group]:
        """Remove everything and return it: leadership is lost, none of it was appended."""
        groups = [
            waiting.take(BATCH_SHARE)[1]
            for waiting in (self._heavy, self._backlog)
            for _ in range(len(waiting))
        ]
        self._heavy_in_log = 0
        groups += self._take_all()
        if self._own:
            groups.append(_own_group(self._own, self._hooks))
            self._own, self._hooks = [], []
        return groups


def alone(request: Request) -> bytes:
    """Return the data of an entry that holds one command of the leader's own."""
    return array_header(1) + _own_group([request], [None]).encoded


def _own_group(requests: list[Request], hooks: list[Any]) -> Group:
    content = ("", "", *requests)
    # msgspec always writes the optional last field of a MemberChange, which the log leaves out.
    has_optional = MemberChange in map(type, requests)
    wire = ("", "", *[request.fields() for request in requests]) if has_optional else content
    return Group(None, requests, content, pack_own(wire), 0, tuple(hooks))


def _counts_of(
    groups: list[Group], renewals: dict[int, int], affects: Affects
) -> list[tuple[int, int]]:
    """Remove and return the renewal counts of the leases that these commands end or change."""
    tokens: dict[int, None] = {}
    for group in groups:
        for command in group.requests:
            if (
                isinstance(command, LeaseRequest)
                and command.token in renewals
                and (group.origin is None or affects(group.origin.principal, command))
            ):
                tokens[command.token] = None
    return [(token, renewals.pop(token)) for token in tokens]
