"""Redis's side of the loads in `many_leases`: a lock is a key with its own expiry, and a batch is one write."""

import asyncio
import functools

from bench.peers.calls import Refused
from bench.peers.many_leases import KEPT_TTL_S
from bench.peers.resp import command

RENEW = b"if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('pexpire',KEYS[1],ARGV[2]) end return 0"
"""What `reacquire` of redis-py's Lock does."""
DATABASE = b"1"
"""Of its own, so that its size is the number of leases."""
TOKEN = b"0123456789abcdef0123456789abcdef"


@functools.lru_cache(maxsize=1_024)
def _renewals(script: bytes, numbers: range) -> bytes:
    ttl = b"%d" % (KEPT_TTL_S * 1_000)
    return b"".join(
        [command(b"EVALSHA", script, b"1", b"lease:%d" % n, TOKEN, ttl) for n in numbers]
    )


class RedisLeases:
    """One connection. Every answer that it gets after `connect` is one line."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._script = b""

    @classmethod
    async def connect(cls, address: str) -> RedisLeases:
        """Return a connection to the database of the leases, which knows the script."""
        host, _, port = address.rpartition(":")
        leases = cls(*await asyncio.open_connection(host, int(port)))
        opening = command(b"SELECT", DATABASE) + command(b"SCRIPT", b"LOAD", RENEW)
        leases._script = (await leases._ask(opening, lines=3)).split()[-1]
        return leases

    async def _ask(self, commands: bytes, *, lines: int) -> bytes:
        self._writer.write(commands)
        said = b""
        while said.count(b"\n") < lines:
            more = await self._reader.read(1 << 16)
            if not more:
                raise Refused("connection lost")
            said += more
        return said

    async def take(self, numbers: range, ttl_s: float) -> None:
        """See Leases."""
        ttl = b"%d" % (ttl_s * 1_000)
        sets = [command(b"SET", b"lease:%d" % n, TOKEN, b"NX", b"PX", ttl) for n in numbers]
        if (await self._ask(b"".join(sets), lines=len(sets))).count(b"+OK") < len(sets):
            raise Refused("not set")

    async def renew(self, numbers: range) -> int:
        """See Leases."""
        return (await self._ask(_renewals(self._script, numbers), lines=len(numbers))).count(b":1")

    async def count(self) -> int:
        """See Leases. It has a key until it has deleted it, but gives one whose time is over to the next who asks."""
        return int((await self._ask(command(b"DBSIZE"), lines=1))[1:])

    async def close(self) -> None:
        """See Leases."""
        self._writer.close()
