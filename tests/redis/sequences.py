"""Seeded sequences of Redis commands, for the differential test."""

import itertools
import random
from collections.abc import Iterator
from hashlib import sha1
from typing import NamedTuple

TTL_STEP_S = 500
"""All TTLs are multiples of this, so that the time that a test takes can be rounded away."""

RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end"
# ARGV is a value and a TTL in milliseconds.
TWO_WRITES = (
    "if redis.call('setnx', KEYS[1], ARGV[1]) == 1 then redis.call('pexpire', KEYS[1], ARGV[2]) end"
    " return {redis.call('get', KEYS[1]), redis.call('pttl', KEYS[1])}"
)
"""If it fails halfway, only Redis keeps the first write, so no other command may follow in a transaction."""
SEVERAL = (
    "for _, key in ipairs(KEYS) do if redis.call('exists', key) == 1 then return 0 end end"
    " for _, key in ipairs(KEYS) do redis.call('set', key, ARGV[1], 'PX', ARGV[2]) end return #KEYS",
    "for _, key in ipairs(KEYS) do if redis.call('get', key) ~= ARGV[1] then return false end end"
    " for _, key in ipairs(KEYS) do redis.call('set', key, ARGV[1], 'PX', ARGV[2]) end return true",
    "return redis.call('del', unpack(KEYS))",
)
"""Scripts that acquire, extend and release several keys together."""
SCRIPTS = (
    RELEASE,
    "return redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])",
    "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end"
    " return redis.call('pexpire', KEYS[1], tonumber(ARGV[2]))",
    TWO_WRITES,
    *SEVERAL,
    "return redis.call('mget', unpack(KEYS))",
    "return {1, -2.7, 'x', true, false, {KEYS[1], {}}, redis.status_reply('FINE'), nil, 3}",
    "return {type(redis.call('get', KEYS[1])), string.len(ARGV[1]), string.sub(ARGV[1], 2)}",
    "return redis.pcall('pexpire', KEYS[1], 'soon')",
    "return type(redis.pcall('get').err)",
    "return redis.error_reply('MINE ' .. #ARGV)",
    "return redis.call('get')",
    "return nothing.there",
    "return (",
)
BAD_NUMBERS = ("", "x", "1.5", "1_0", "-0", "0", "-1", str(2**63), str(2**63 - 1))
# Lua accepts these, so they must be long TTLs.
BAD_NUMBERS += (" 500000", "+500000", "0500000")

type Command = tuple[str, ...]


class Step(NamedTuple):
    """One command, or a whole transaction, on one of two connections."""

    connection: int
    commands: list[Command]


class Generator:
    def __init__(self, seed: int, *, has_delex: bool) -> None:
        self._random = random.Random(seed)
        self._has_delex = has_delex
        self.keys = [f"{seed}:{name}" for name in ("a", "b", "ü ber")]
        # No TTL comes twice in a row: GT and LT would then depend on the clock.
        self._ttls = itertools.cycle(self._random.sample(range(2, 170), 168))

    def steps(self, count: int) -> Iterator[Step]:
        for _ in range(count):
            connection, key = self._random.randrange(2), self._pick(*self.keys)
            kind = self._random.random()
            if kind < 0.08:
                for script in SEVERAL[: self._pick(1, 3, 3)]:
                    command = "EVAL", script, "2", *self.keys[:2], "one", self._ttl(1000)
                    yield Step(connection, [command])
                continue
            if kind < 0.7:
                yield Step(connection, [self._command(key)])
                continue
            if kind < 0.85:
                yield Step(connection, [("WATCH", key)])
                for _ in range(self._random.randrange(3)):
                    yield Step(self._pick(0, 1), [self._command(key)])
            body = [self._command(key) for _ in range(self._random.randrange(4))]
            # raftlock takes one script at most, and no UNWATCH.
            body[1:] = [one for one in body[1:] if not one[0].upper().startswith("EVAL")]
            body = [one for one in body if one[0].upper() != "UNWATCH" and TWO_WRITES not in one]
            if kind > 0.96:
                body = [("MSETNX", key, self._value()), ("EXPIRE", key, self._ttl(1))]
            yield Step(connection, [("MULTI",), *body, (self._pick(*["EXEC"] * 9, "DISCARD"),)])

    def _pick(self, *choices):
        return self._random.choice(choices)

    def _value(self) -> str:
        return self._pick("one", "one", "one", "one", "two\r\n\0\udcff", "")

    def _ttl(self, per_second: int) -> str:
        chance = self._random.random()
        if chance < 0.1:
            return self._pick(*BAD_NUMBERS)
        return str((200 if chance < 0.12 else next(self._ttls)) * TTL_STEP_S * per_second)

    def _command(self, key: str) -> Command:
        """Return a command, now and then in lower case or with a word too few or too many."""
        name, *arguments = self._well_formed(key)
        chance = self._random.random()
        if chance < 0.04:
            return name, *arguments[:-1]
        if chance < 0.07:
            return name, *arguments, key
        return name.lower() if chance < 0.3 else name, *arguments

    def _well_formed(self, key: str) -> Command:
        pick, value = self._pick, self._value()
        keys = pick([key], [key], [key], [key, key], self.keys[:2], self.keys[:2], self.keys)
        unit, per_second = pick(("EX", 1), ("PX", 1000), ("px", 1000))
        ttl, p = self._ttl(per_second), "" if per_second == 1 else "P"
        match self._random.randrange(14):
            case 0 | 1:
                return "SET", key, value, *pick(("NX", unit, ttl), (unit, ttl, "nx"))
            case 2:
                options = [(unit, ttl), ("XX",), ("NX",), ("GET",), ("KEEPTTL",), ("EX", ttl)]
                options = options[:-1] if per_second > 1 else options
                if self._has_delex and pick(True, False):
                    options[1:3] = [(pick("IFEQ", "IFNE"), self._value())]
                chosen = [*self._random.sample(options, pick(0, 1, 2)), *pick([], options[:1])]
                return "SET", key, value, *itertools.chain(*chosen)
            case 3:
                pairs = [word for one in keys for word in (one, value)]
                return pick(
                    (f"{p}SETEX", key, ttl, value),
                    (f"{p}SETEX", key, ttl, value),
                    ("SETNX", key, value),
                    (pick("MSET", "MSETNX"), *pairs),
                )
            case 4 | 5:
                flags = self._random.sample(("NX", "XX", "GT", "lt"), pick(0, 0, 0, 1, 1, 2))
                return f"{p}EXPIRE", key, ttl, *flags
            case 6:
                return pick("GET", "GET", "TTL", "PTTL", "STRLEN", "TYPE", "GETDEL", "PERSIST"), key
            case 7:
                ends = [pick("0", "1", "-1", "-2", "-9", "9", "x") for _ in range(2)]
                return pick(("MGET", *keys), ("EXISTS", *keys), ("GETRANGE", key, *ends))
            case 8:
                if self._has_delex and pick(True, False):
                    return "DELEX", key, *pick((), ("IFEQ", value), ("IFNE", value))
                return pick("DEL", "UNLINK"), *keys
            case 9:
                return pick(
                    ("PING",),
                    ("ECHO", value),
                    ("SELECT", "0"),
                    ("UNWATCH",),
                    ("NONSENSE", key),
                    ("EVALSHA", "0" * 40, "0"),
                    ("EVAL", "return 1", pick("-1", "2", "x")),
                )
            case 10:
                return "EVALSHA", sha1(RELEASE.encode()).hexdigest(), "1", key, value
            case _:
                script = pick(*SCRIPTS[:7], *SCRIPTS)
                return "EVAL", script, str(len(keys)), *keys, value, self._ttl(1000)
