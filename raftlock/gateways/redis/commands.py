"""The Redis commands that scripts and transactions may use, executed against a view."""

import re
from collections.abc import Callable, Sequence
from functools import partial

from raftlock.gateways.redis.replies import OK, Reply, ReplyError, Status
from raftlock.gateways.redis.view import NO_EXPIRY, Key, View, name_of, unsupported

ARGUMENTS_MAX = 1_024
"""Of a command, and of all commands of a transaction."""
SYNTAX = "ERR syntax error"
_UNITS_MS = {b"EX": 1_000, b"PX": 1}
_OVERFLOW_MS = 1 << 62
"""Redis rejects an expiry that overflows when it is added to its clock."""
_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}").fullmatch
_DATA_COMMAND = re.compile(
    rb"H(?!ELLO)[A-Z]+|B?[LRZ](M?POP|PUSH)[A-Z]*|L(LEN|RANGE|REM)|[XZ][A-Z]+|S(ADD|REM|MEMBERS|CARD)"
    rb"|[PS]?(UN)?SUBSCRIBE|S?PUBLISH|(IN|DE)CR[A-Z]*|P?EXPIREAT|GET(SET|EX)|APPEND|SETRANGE|RENAME(NX)?"
    rb"|KEYS|SCAN|FLUSH(DB|ALL)"
).fullmatch


def execute(view: View, command: Sequence[bytes]) -> Reply:
    """Execute one command. Raise ReplyError."""
    return handler_of(command)(view, *command[1:])


def handler_of(command: Sequence[bytes]) -> Callable[..., Reply]:
    """Return a command's function, after checking the number of its arguments."""
    name = command[0].upper()
    if name not in COMMANDS:
        if _DATA_COMMAND(name):
            raise unsupported(
                f"{shown(name)}: raftlock serves only locks, which are string keys with a relative expiry; "
                "keep other data on Redis, and give locks a connection of their own"
            )
        raise ReplyError(f"ERR unknown command {shown(command[0])}")
    handler, least, most = COMMANDS[name]
    check_arity(command, least, most)
    return handler


def check_arity(command: Sequence[bytes], least: int, most: int) -> None:
    """Raise ReplyError unless a known command has so many arguments."""
    if not least <= len(command) - 1 <= most:
        raise _wrong_arity(command[0].decode().lower())


def _wrong_arity(name: str) -> ReplyError:
    return ReplyError(f"ERR wrong number of arguments for '{name}' command")


def _invalid_expiry(name: str) -> ReplyError:
    return ReplyError(f"ERR invalid expire time in '{name}' command")


def shown(word: bytes) -> str:
    """Quote a client's word for a message."""
    return repr(word[:64])[1:]


def integer(word: bytes) -> int:
    """Parse a signed 64-bit integer."""
    if _INTEGER(word) and -(1 << 63) <= (number := int(word)) < 1 << 63:
        return number
    raise ReplyError("ERR value is not an integer or out of range")


def _get(view: View, key: bytes) -> bytes | None:
    found = view.get(name_of(key))
    return None if found is None else found.value


def _getrange(view: View, key: bytes, first: bytes, last: bytes) -> bytes:
    start, end, value = integer(first), integer(last), _get(view, key) or b""
    if end < start < 0:
        return b""
    start, end = (at if at >= 0 else max(0, len(value) + at) for at in (start, end))
    return value[start : end + 1]


def _exists(view: View, *keys: bytes) -> int:
    return sum(view.has(name_of(key)) for key in keys)


def _ttl(unit_ms: int, view: View, key: bytes) -> int:
    ttl_ms = view.ttl_ms(name_of(key))
    return ttl_ms if ttl_ms < 0 else (ttl_ms + unit_ms // 2) // unit_ms


def _del(view: View, *keys: bytes) -> int:
    names = [name for name in dict.fromkeys(map(name_of, keys)) if view.has(name)]
    for name in names:
        view.put(name, None)
    return len(names)


def _getdel(view: View, key: bytes) -> Reply:
    value = _get(view, key)
    _del(view, key)
    return value


def _delex(view: View, key: bytes, *condition: bytes) -> int:
    if len(condition) not in (0, 2):
        raise _wrong_arity("delex")
    if condition and condition[0].upper() not in (b"IFEQ", b"IFNE"):
        raise ReplyError(SYNTAX)
    return _del(view, key) if not condition or _holds(view, key, *condition) else 0


def _holds(view: View, key: bytes, condition: bytes, value: bytes = b"") -> bool:
    if (condition := condition.upper()) in (b"NX", b"XX"):
        return view.has(name_of(key)) == (condition == b"XX")
    return (_get(view, key) == value) == (condition == b"IFEQ")


def _expire(unit_ms: int, view: View, key: bytes, time: bytes, *options: bytes) -> int:
    flags = {option.upper() for option in options}
    if unknown := [one for one in options if one.upper() not in (b"NX", b"XX", b"GT", b"LT")]:
        raise ReplyError(f"ERR Unsupported option {shown(unknown[0])[1:-1]}")
    if b"NX" in flags and len(flags) > 1:
        raise ReplyError("ERR NX and XX, GT or LT options at the same time are not compatible")
    if {b"GT", b"LT"} <= flags:
        raise ReplyError("ERR GT and LT options at the same time are not compatible")
    name, ttl_ms = name_of(key), integer(time) * unit_ms
    if abs(ttl_ms) >= _OVERFLOW_MS:
        raise _invalid_expiry("pexpire" if unit_ms == 1 else "expire")
    if (found := view.get(name)) is None:
        return 0
    is_endless = found.ttl_ms == NO_EXPIRY
    if (
        (b"NX" in flags and not is_endless)
        or (flags & {b"XX", b"GT"} and is_endless)
        or (b"GT" in flags and ttl_ms <= view.ttl_ms(name))
        or (b"LT" in flags and not is_endless and ttl_ms >= view.ttl_ms(name))
    ):
        return 0
    view.put(name, Key(found.value, ttl_ms) if ttl_ms > 0 else None)
    return 1


def _persist(view: View, key: bytes) -> int:
    if (found := view.get(name := name_of(key))) is None:
        return 0
    view.put(name, Key(found.value, NO_EXPIRY))
    return int(found.ttl_ms != NO_EXPIRY)


def _set(view: View, key: bytes, value: bytes, *options: bytes, command: str = "set") -> Reply:
    condition: tuple[bytes, ...] = ()
    expiry: tuple[bytes, ...] = ()
    gets, words = False, iter(options)
    for word in map(bytes.upper, words):
        given: tuple[bytes, ...] = (word,)
        if word in (b"EXAT", b"PXAT"):
            raise unsupported("leases do not follow the wall clock; use EX or PX")
        if word in (b"IFEQ", b"IFNE", *_UNITS_MS):
            if (argument := next(words, None)) is None:
                raise ReplyError(SYNTAX)
            given += (argument,)
        if word in (b"NX", b"XX", b"IFEQ", b"IFNE") and condition[:1] in ((), (word,)):
            condition = given
        elif word in (b"KEEPTTL", *_UNITS_MS) and expiry[:1] in ((), (word,)):
            expiry = given
        elif word == b"GET":
            gets = True
        else:
            raise ReplyError(SYNTAX)
    name, after = name_of(key), Key(value, NO_EXPIRY)
    if expiry[1:]:
        after = Key(value, integer(expiry[1]) * _UNITS_MS[expiry[0]])
        if not 0 < after.ttl_ms < _OVERFLOW_MS:
            raise _invalid_expiry(command)
    previous = _get(view, key) if gets else None
    if condition and not _holds(view, key, *condition):
        return previous
    if expiry == (b"KEEPTTL",) and (found := view.get(name)) is not None:
        after = found._replace(value=value)
    view.put(name, after)
    return previous if gets else OK


def _setex(command: str, unit: bytes, view: View, key: bytes, time: bytes, value: bytes) -> Reply:
    return _set(view, key, value, unit, time, command=command)


def _mset(view: View, *pairs: bytes) -> Reply:
    if len(pairs) % 2:
        raise _wrong_arity("mset")
    for key, value in zip(pairs[::2], pairs[1::2], strict=True):
        _set(view, key, value)
    return OK


def _msetnx(view: View, *pairs: bytes) -> int:
    if len(pairs) % 2:
        raise _wrong_arity("msetnx")
    return int(not _exists(view, *pairs[::2]) and _mset(view, *pairs) is OK)


def _select(_view: View, database: bytes) -> Reply:
    if integer(database):
        # Databases that shared names could delete each other's locks, and a prefix would not exclude native ones.
        raise unsupported("there is only database 0; select that, and put a prefix in the keys")
    return OK


COMMANDS: dict[bytes, tuple[Callable[..., Reply], int, int]] = {
    b"GET": (_get, 1, 1),
    b"MGET": (lambda view, *keys: [_get(view, key) for key in keys], 1, ARGUMENTS_MAX),
    b"GETRANGE": (_getrange, 3, 3),
    b"STRLEN": (lambda view, key: len(_get(view, key) or b""), 1, 1),
    b"TYPE": (lambda view, key: Status("string" if _exists(view, key) else "none"), 1, 1),
    b"EXISTS": (_exists, 1, ARGUMENTS_MAX),
    b"TTL": (partial(_ttl, 1_000), 1, 1),
    b"PTTL": (partial(_ttl, 1), 1, 1),
    b"DEL": (_del, 1, ARGUMENTS_MAX),
    b"UNLINK": (_del, 1, ARGUMENTS_MAX),
    b"GETDEL": (_getdel, 1, 1),
    b"DELEX": (_delex, 1, ARGUMENTS_MAX),
    b"EXPIRE": (partial(_expire, 1_000), 2, ARGUMENTS_MAX),
    b"PEXPIRE": (partial(_expire, 1), 2, ARGUMENTS_MAX),
    b"PERSIST": (_persist, 1, 1),
    b"SET": (_set, 2, ARGUMENTS_MAX),
    b"SETNX": (_msetnx, 2, 2),
    b"SETEX": (partial(_setex, "setex", b"EX"), 3, 3),
    b"PSETEX": (partial(_setex, "psetex", b"PX"), 3, 3),
    b"MSET": (_mset, 2, ARGUMENTS_MAX),
    b"MSETNX": (_msetnx, 2, ARGUMENTS_MAX),
    b"SELECT": (_select, 1, 1),
    b"PING": (lambda _view, message=Status("PONG"): message, 0, 1),  # noqa: B008
    b"ECHO": (lambda _view, message: message, 1, 1),
}
"""By name: the function, and the least and the most arguments."""
