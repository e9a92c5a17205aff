"""Clients' scripts, in Lua 5.1, with the conversions and error messages of Redis 7.

Each run has a Lua state of its own. The script is a coroutine that yields its commands, so it
never calls Python, and cannot catch what `call` raises.
"""

import hashlib
import time
from collections.abc import Callable, Sequence
from importlib.resources import files
from typing import Any

from lupa.lua51 import LuaError, LuaRuntime, lua_type

from raftlock.gateways.redis.replies import Refusal, Reply, ReplyError, Status

SOURCE_SIZE_MAX = 8 * 1024
"""Compiling cannot be interrupted, and a chain of `or` takes quadratic time."""
MEMORY_SIZE_MAX = 1024 * 1024
INSTRUCTIONS_MAX = 20_000
CPU_TIME_MS_MAX = 35
"""The instructions between two readings of the clock can add 15 ms."""
CALLS_MAX = 512
OUTPUT_SIZE_MAX = 256 * 1024
"""Of a run's commands and reply together. Each value also counts `VALUE_SIZE`."""
VALUE_SIZE = 32
REPLY_DEPTH_MAX = 16
_RESP3_KINDS = (b"double", b"big_number", b"verbatim_string", b"map", b"set")


def _bytecode(name: str) -> bytes:
    source = files(__package__).joinpath(f"{name}.lua").read_bytes()
    dump = b"return string.dump(assert(loadstring(...)))"
    return bytes(LuaRuntime(encoding=None).execute(dump, source, f"={name}".encode()))


_SANDBOX, _LIBRARY = _bytecode("sandbox"), _bytecode("library")


def check(source: bytes) -> None:
    """Raise ReplyError unless the script compiles."""
    _Run(source, (), ())


def run(
    source: bytes,
    keys: Sequence[bytes],
    args: Sequence[bytes],
    call: Callable[[list[bytes]], Reply],
) -> Reply:
    """Return a script's reply, or raise ReplyError. `call` executes one of its commands.

    `redis.pcall` catches a ReplyError from `call`, unless it is a Refusal. That and any other
    exception end the script, and propagate unchanged.
    """
    if isinstance(reply := _Run(source, keys, args).finish(call), ReplyError):
        raise reply
    return reply


def _over(limit: str) -> Refusal:
    return Refusal(f"LIMIT the script exceeds the limit on {limit}; only lock scripts are served")


def _text(value: bytes) -> str:
    return value.decode(errors="replace").partition("\0")[0].replace("\r", " ").replace("\n", " ")


class _Run:
    """A compiled script in a new Lua state."""

    def __init__(self, source: bytes, keys: Sequence[bytes], args: Sequence[bytes]) -> None:
        if len(source) > SOURCE_SIZE_MAX:
            raise _over(f"source size ({SOURCE_SIZE_MAX} bytes)")
        self._source = source
        self._output_left = OUTPUT_SIZE_MAX
        self._lua = lua = LuaRuntime(
            encoding=None, register_eval=False, register_builtins=False, max_memory=0
        )
        self._step, self._outcome, self._answer, self._line = lua.execute(
            _SANDBOX,
            time.thread_time,
            INSTRUCTIONS_MAX,
            CPU_TIME_MS_MAX / 1000,
            _LIBRARY,
            b" " + source,  # Lua takes a chunk for bytecode by its first byte.
            lua.table_from(keys),
            lua.table_from(args),
        )
        kind, why, _ = self._advance()
        if kind == b"syntax":
            raise ReplyError(f"ERR Error compiling script (new function): {_text(why)}")
        if b"..." in source:
            # Calling a function with many parameters and `...` overruns the stack of Lua 5.1
            # (CVE-2014-5461). `@` compiles only in strings and comments.
            try:
                check(source.replace(b"...", b"@@@"))
            except ReplyError:
                raise Refusal("UNSUPPORTED scripts cannot use '...'; pass a table") from None

    def finish(self, call: Callable[[list[bytes]], Reply]) -> Reply:
        """Run it to its end. Errors are returned, so that no traceback keeps the state alive."""
        for _ in range(CALLS_MAX + 1):
            kind, value, count = self._advance()
            if kind == b"return":
                return self._reply(value, REPLY_DEPTH_MAX)
            if kind == b"error":
                return self._located(_text(self._counted(value)))
            try:
                self._answer(self._value(call(self._command(value, count))))
            except Refusal:
                raise
            except ReplyError as error:
                if kind == b"call":
                    return self._located(str(error))
                self._answer(self._value(error))
        raise _over("commands")

    def _advance(self) -> tuple[bytes, Any, int]:
        """Compile the script, or run it up to its next command or its end."""
        # Memory is limited only while Lua runs. An allocation that failed while lupa converts a
        # value would be outside a protected call, and abort the process.
        self._lua.set_max_memory(MEMORY_SIZE_MAX)
        try:
            self._step()
        except LuaError:
            raise _over("memory") from None
        finally:
            self._lua.set_max_memory(0)
        kind, value, count = self._outcome()
        if kind == b"limit":
            raise _over(value.decode())
        if kind in (b"error", b"syntax") and value.endswith(b"not enough memory"):
            raise _over("memory")
        return kind, value, count

    def _counted(self, value: Any) -> Any:
        self._output_left -= VALUE_SIZE + (len(value) if isinstance(value, bytes) else 0)
        if self._output_left < 0:
            raise _over("the size of commands and replies")
        return value

    def _command(self, words: Any, count: int) -> list[bytes]:
        if not count:
            raise ReplyError("ERR Please specify at least one argument for this redis lib call")
        command = [self._counted(words[i]) for i in range(1, count + 1)]
        if any(type(word) not in (bytes, int, float) for word in command):
            raise ReplyError("ERR Lua redis lib command arguments must be strings or integers")
        return [word if isinstance(word, bytes) else b"%.17g" % word for word in command]

    def _value(self, reply: Reply) -> object:
        match reply:
            case None:
                return False
            case Status():
                return self._lua.table_from({b"ok": reply.encode()})
            case ReplyError():
                return self._lua.table_from({b"err": str(reply).encode()})
            case list():
                return self._lua.table_from([self._value(each) for each in reply])
        return reply

    def _reply(self, value: Any, depth_left: int) -> Reply:
        match self._counted(value):
            case bool():
                return 1 if value else None
            case int() | float():
                return int(value) if -(2**63) <= value < 2**63 else -(2**63)
            case bytes() as text:
                return text
        if lua_type(value) != "table":
            return None
        if isinstance(error := value[b"err"], bytes):
            return ReplyError(_text(self._counted(error)))
        if isinstance(status := value[b"ok"], bytes):
            return Status(_text(self._counted(status)))
        if any(value[kind] is not None for kind in _RESP3_KINDS):
            raise Refusal("UNSUPPORTED scripts cannot return RESP3 types; return an array")
        if not depth_left:
            raise _over("the depth of a reply")
        items: list[Reply] = []
        while (item := value[len(items) + 1]) is not None:
            items.append(self._reply(item, depth_left - 1))
        return items

    def _located(self, message: str) -> ReplyError:
        sha = hashlib.sha1(self._source, usedforsecurity=False).hexdigest()
        return ReplyError(f"{message} script: {sha}, on @user_script:{self._line()}.")
