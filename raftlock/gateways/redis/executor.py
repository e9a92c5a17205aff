"""Runs a command, script or transaction atomically: it reads, buffers the writes, and commits one guarded command."""

from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.budget import Priority
from raftlock.gateways.cluster.router import together
from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core import errors
from raftlock.gateways.core.acquire import Terms
from raftlock.gateways.core.errors import Held, MaybeChanged, MaybeReleased, NotServed
from raftlock.gateways.redis.replies import Reply, ReplyError
from raftlock.gateways.redis.view import (
    NATIVE,
    UNREAD,
    Effect,
    Keys,
    View,
    digest_of,
    key_of,
    version_of,
)
from raftlock_wire.answers import LockFound
from raftlock_wire.requests import ChangeTtl, Get, Release
from raftlock_wire.status import Status

RUNS_MAX = 8
"""Runs of one program, and attempts to read several keys, each of which a concurrent change may spoil."""
CONTENDED = "other requests keep changing these keys"

type Program = Callable[[View], Awaitable[Reply]]


@dataclass(frozen=True, slots=True)
class Executor:
    """Serves one caller. Its methods raise `Refused` or `NotServed` if the cluster does not."""

    shard_of: Callable[[str], ShardClient]
    caller: Caller
    owner: str
    is_open: Callable[[], bool]
    """Returns whether the caller can still be answered."""

    async def run(self, program: Program, declared: Collection[str] = ()) -> Reply:
        """Return a program's reply, once its effect is committed. If it raises ReplyError, it has none.

        The first run assumes that all keys are absent. An acquire checks that itself, and so needs no read. A program
        runs again only if it is certain that nothing was written. `declared` are keys that it is likely to use.
        """
        found: Keys = {}
        for _ in range(RUNS_MAX):
            view = View(found)
            effect: Effect = None
            try:
                reply = await program(view)
                effect = view.effect(self.owner)
            except ReplyError as error:
                reply = error
            if view.has_guessed and not isinstance(effect, Terms):
                found = await self.read({*found, *view.used, *declared})
            elif effect is None or (newer := await self._commit(effect, view, found)) is None:
                return reply
            else:
                found = newer
        raise NotServed(unknown=False, why=CONTENDED)

    async def _commit(
        self, effect: Terms | Release | ChangeTtl, view: View, found: Keys
    ) -> Keys | None:
        """Return None if the effect has happened, and the keys for another run if its guard has failed."""
        if not self.is_open():
            raise NotServed(unknown=False, why="the connection is closed")
        client = self.shard_of(effect.resource)
        if isinstance(effect, Terms):
            try:
                await self._acquire(client, effect)
            except Held as held:
                name = held.resource or effect.resource
                if not found and len(effect.claims) == 1:
                    return {name: UNREAD}
                found = await self.read(view.used)
                # Native waiters go first, even for a name that nobody holds.
                is_reserved = held.holder is None and found[name] is None
                return {**found, name: NATIVE} if is_reserved else found
            return None
        answer, _ = await client.call(effect, self.caller, Priority.HOLDER, continues=True)
        if isinstance(answer, MaybeReleased | MaybeChanged):
            raise NotServed(unknown=True, why="the lock has changed, perhaps by this command")
        if answer.status == Status.OK:
            return None
        if answer.status == Status.NOT_HELD:
            # The program takes effect at the moment the grant ended, so a bare DEL spares the next holder.
            return dict.fromkeys(view.used)
        if answer.status in (Status.HELD, Status.ENDING):
            return await self.read(view.used)
        raise errors.refusal_of(answer)

    async def _acquire(self, client: ShardClient, terms: Terms) -> None:
        """The client restarts a lease whose grant was delayed, and cancels an acquire that is abandoned."""
        lease = await client.acquire(terms, self.caller)
        if not self.is_open() or (lease.deadline_us or 0) <= client.clock() * 1e6:
            client.abandon(lease, self.caller)
            raise NotServed(unknown=True, why="the cluster took longer than the expiry to respond")

    async def read(self, names: Iterable[str]) -> Keys:
        """Return several keys as they were at one moment, although each takes a read of its own.

        A key that shows the same version before and after the absent ones are read has had it all the while.
        Absence has no version: several absent keys are only read twice, which misses a lock that came and went between.
        """
        names = sorted(names)
        for _ in range(RUNS_MAX):
            found = await self._read_each(names)
            first = found[names[0]]
            if len(names) == 1 or (
                first is not None
                and first.names == digest_of(names)
                and all(version_of(key) == version_of(first) for key in found.values())
            ):
                return found
            absent = await self._read_each([name for name in names if found[name] is None])
            again = {**absent, **await self._read_each([name for name in names if found[name]])}
            if all(version_of(again[name]) == version_of(found[name]) for name in names):
                return found
        raise NotServed(unknown=False, why=CONTENDED)

    async def _read_each(self, names: list[str]) -> Keys:
        # Every checked release and extension begins with a read, so shedding reads would lose locks.
        reads = [
            self.shard_of(name).ask(
                Get(0, name, stale=False), self.caller, LockFound, Priority.HOLDER
            )
            for name in names
        ]
        try:
            answers = await together(reads)
        except NotServed as error:
            error.unknown = False
            raise
        return {name: key_of(answer.lock) for name, answer in zip(names, answers, strict=True)}
