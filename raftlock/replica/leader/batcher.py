"""Builds log entries from groups of client requests and the leader's own commands.

More than fits into one entry can accumulate during a log write. Each tenant then gets a fair
share of the next entry, which its connections share in turn. A connection is heavy if it has many
requests in flight, or if its tenant has and is not the only one. Heavy connections also share a small
limit on unapplied commands, so that other clients do not queue behind them. That limit is lifted
while they are the only clients.

While the leader is behind with what is due, clients may add only a part of what it removes (`pace`).
"""

from collections.abc import Callable, Sequence
from math import inf
from typing import Any

from msgspec import Struct

from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.fair_queue import FairQueue
from raftlock.replica.scheduler import wake_nobody
from raftlock_wire.codec import array_header
from raftlock_wire.limits import LIGHT_REQUESTS_MAX
from raftlock_wire.own import pack_own
from raftlock_wire.requests import LeaseRequest, MemberChange, RenewalCounts, Request

type Affects = Callable[[str, LeaseRequest], bool]
"""Whether a principal's command can affect the lease whose token it names."""

BATCH_SIZE_MAX = 1 << 20
"""A batch ends after the group that reaches this size; a group is at most a frame."""
BATCH_COMMANDS_MAX = 1_024
"""Apply cannot pause within an entry, so this bounds how long it blocks the event loop."""
BATCHES_A_WRITE = 4
"""Entries that are proposed and synced together, so that a slow disk does not limit throughput."""
BATCH_SHARE = 256
"""Commands of one connection before the next connection is served."""
HEAVY_COMMANDS_MAX = 512
"""Unapplied commands of all heavy connections while others are active. One frame may exceed it."""
ENTRIES_ALONE = 32
"""After this many entries without any other client, heavy connections may fill a whole write."""
LIGHT_PACE, HEAVY_PACE = 1 / 2, 1 / 4
"""The sheddable commands that light and heavy connections may log for each step of a backlog.
Each can add one step to it, so together they must stay below one."""


class Group(Struct):
    """Requests of one connection that are logged together."""

    origin: ClientConnection | None
    """None for the leader's own commands."""
    requests: Sequence[Request]
    contents: Sequence[tuple[Any, ...]]
    """The form that apply takes: (principal, address, *requests) for each sender in turn."""
    encoded: bytes
    sheddable: int
    hooks: tuple[Any, ...]
    """What the leader does once the group is applied. Its own commands have one each."""
    reservations: Sequence[Callable[[], None]] = ()
    """Each ends a reservation of its principal's quota, once the group is applied or given up."""
    hidden_names: int = 0

    @property
    def work(self) -> int:
        """Return how many commands it counts as. A command on several names counts each of them."""
        return max(len(self.requests), self.sheddable) + self.hidden_names

    def settle(self) -> None:
        """Stop counting a client's group against its tenant."""
        assert self.origin is not None
        tenant, count = self.origin.tenant, len(self.requests)
        tenant.logged -= count
        tenant.requests -= count
        for release in self.reservations:
            release()


class Batch(Struct):
    """What one entry holds, and where its answers go."""

    data: bytes
    groups: tuple[Group, ...]
    heavy: int
    """How many of its commands are from heavy connections."""
    contents: Sequence[tuple[Any, ...]]
    """What `data` decodes to."""


class Batcher:
    """The requests that wait for the next entry, in order."""

    def __init__(self) -> None:
        self._arrived: list[Group] = []
        self._size = self._commands = 0
        """The bytes and commands in `_arrived`."""
        self._backlog: FairQueue[ClientConnection, Group] = FairQueue()
        """Groups that did not fit into earlier entries."""
        self._heavy: FairQueue[ClientConnection, Group] = FairQueue()
        """Groups of connections with more than LIGHT_REQUESTS_MAX requests in flight."""
        self._heavy_in_log = 0
        self._alone = 0
        """Entries since the last one with a request of a light connection."""
        self._light_room = self._heavy_room = inf
        """The sheddable commands that may still be taken. A large group leaves a debt."""
        self._own: list[Request] = []
        self._hooks: list[Any] = []
        """One for each of the leader's own commands."""
        self.wake = wake_nobody
        """Called when something is added."""

    def __bool__(self) -> bool:
        """Return whether the next entry would hold anything."""
        light = (self._arrived or self._backlog.count) and self._light_room > 0
        return bool(light or self._own or (self._heavy.count and self._takes_heavy))

    def __len__(self) -> int:
        return len(self._arrived) + self._backlog.count + self._heavy.count + bool(self._own)

    @property
    def _takes_heavy(self) -> bool:
        alone = self._alone >= ENTRIES_ALONE
        most = BATCHES_A_WRITE * BATCH_COMMANDS_MAX if alone else HEAVY_COMMANDS_MAX
        return self._heavy.count > 0 and self._heavy_in_log < most and self._heavy_room > 0

    def pace(self, steps: int | None) -> None:
        """Let clients follow so many steps of a backlog that are being proposed. None: there is none.

        Light connections have room of their own, so that they do not wait for a flood's debt.
        """
        if steps is None:
            self._light_room = self._heavy_room = inf
        else:
            self._light_room = min(self._light_room + steps * LIGHT_PACE, BATCH_COMMANDS_MAX)
            self._heavy_room = min(self._heavy_room + steps * HEAVY_PACE, BATCH_COMMANDS_MAX)

    def add(
        self,
        origin: ClientConnection,
        requests: Sequence[Request],
        body: bytes,
        *,
        sheddable: int,
        hidden_names: int = 0,
        hooks: tuple[Any, ...] = (),
        reservations: Sequence[Callable[[], None]] = (),
    ) -> None:
        """Add a client's requests. `body` is their encoding, which only a link's need anew."""
        if origin.is_link:
            contents = [(*sender, *run) for sender, run in origin.by_sender(requests)]
            encoded = pack_own(contents)[len(array_header(len(contents))) :]
        else:
            contents = [(*origin.sender, *requests)]
            encoded = array_header(2 + len(requests)) + origin.envelope + body
        group = Group(
            origin, requests, contents, encoded, sheddable, hooks, reservations, hidden_names
        )
        tenant = origin.tenant
        tenant.logged += len(requests)
        self.wake()
        if (
            origin.in_flight > LIGHT_REQUESTS_MAX
            or (tenant.has_rivals and tenant.logged > LIGHT_REQUESTS_MAX)
            # A connection stays heavy while it has groups queued there, to keep them in order.
            or (self._heavy.count and origin in self._heavy)
        ):
            self._heavy.add(origin, group, BATCH_SHARE, tenant)
            return
        self._arrived.append(group)
        self._size += len(encoded)
        self._commands += group.work

    def command(self, request: Request, hook: Any = None) -> None:
        """Add a command of the leader's own. These go first in an entry, in order."""
        self.commands((request,), hook)

    def commands(self, requests: Sequence[Request], hook: Any) -> None:
        """Add many commands of the leader's own, all with one hook."""
        self._own += requests
        self._hooks += [hook] * len(requests)
        self.wake()

    def take(
        self,
        renewals: dict[int, int] | None = None,
        affects: Affects = lambda _, __: True,
        hidden_names: Callable[[Request], int] = lambda _: 0,
    ) -> Batch:
        """Remove and return what fits into one entry.

        `renewals` holds counts of unlogged renewals by token. Those of the leases that this entry
        `affects` are removed from it, and logged in a command at the start of the entry.
        """
        groups: list[Group] = []
        size = commands = 0
        # Reserve up to half of the entry for clients: logged renewals alone could fill it.
        wanted = BATCH_COMMANDS_MAX if self._backlog.count or self._heavy.count else self._commands
        most = max(BATCH_COMMANDS_MAX // 2, BATCH_COMMANDS_MAX - wanted)
        own: list[Request] = []
        for request in self._own:
            if commands >= most:
                break
            own.append(request)
            commands += 1 + hidden_names(request)
        hooks = self._hooks[: len(own)]
        if own:
            del self._own[: len(own)], self._hooks[: len(own)]
            groups.append(_own_group(own, hooks))
            size = len(groups[0].encoded)
        self._alone = 0 if self._arrived or self._backlog else self._alone + 1
        heavy = 0
        while self._takes_heavy and size < BATCH_SIZE_MAX // 2 and heavy < BATCH_COMMANDS_MAX:
            group = self._take_share(self._heavy, groups)
            size += len(group.encoded)
            heavy += group.work
            self._heavy_in_log += group.work
            self._heavy_room -= group.sheddable
        commands += heavy
        fits = (
            size + self._size <= BATCH_SIZE_MAX and commands + self._commands <= BATCH_COMMANDS_MAX
        )
        if fits and not self._backlog.count and self._light_room == inf:
            groups += self._take_all()
        else:
            self._take_shares(groups, size, commands)
        if renewals:
            counts = _counts_of(groups, renewals, affects)
            if counts:
                groups[: bool(own)] = [_own_group([RenewalCounts(0, counts), *own], [None, *hooks])]
        contents = [content for group in groups for content in group.contents]
        data = array_header(len(contents)) + b"".join([group.encoded for group in groups])
        return Batch(data, tuple(groups), heavy, contents)

    def applied(self, batch: Batch) -> None:
        """Record that an entry is applied, which makes room for heavy connections."""
        self._heavy_in_log -= batch.heavy

    def _take_all(self) -> list[Group]:
        arrived, self._arrived = self._arrived, []
        self._size = self._commands = 0
        return arrived

    def _take_shares(self, groups: list[Group], size: int, commands: int) -> None:
        """Fill the rest of an entry, with a fair share for each tenant."""
        backlog = self._backlog
        for group in self._take_all():
            assert group.origin is not None
            backlog.add(group.origin, group, BATCH_SHARE, group.origin.tenant)
        while (
            backlog
            and size < BATCH_SIZE_MAX
            and commands < BATCH_COMMANDS_MAX
            and self._light_room > 0
        ):
            group = self._take_share(backlog, groups)
            size += len(group.encoded)
            commands += group.work
            self._light_room -= group.sheddable

    @staticmethod
    def _take_share(waiting: FairQueue[ClientConnection, Group], groups: list[Group]) -> Group:
        origin, group = waiting.take(BATCH_SHARE)
        waiting.charge(origin, group.work)
        groups.append(group)
        return group

    def drain(self) -> list[Group]:
        """Remove and return everything, after a loss of leadership. None of it was appended."""
        groups = [
            waiting.take(BATCH_SHARE)[1]
            for waiting in (self._heavy, self._backlog)
            for _ in range(len(waiting))
        ]
        self._heavy_in_log = 0
        self.pace(None)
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
    return Group(None, requests, [content], pack_own(wire), 0, tuple(hooks))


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
                and (
                    group.origin is None
                    or affects(group.origin.sender_of(command.id).principal, command)
                )
            ):
                tokens[command.token] = None
    return [(token, renewals.pop(token)) for token in tokens]
