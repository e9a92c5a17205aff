"""Clients' scripts, in Lua 5.1, with the conversions and error messages of Redis 7.

Each run has a Lua state of its own. The script is a coroutine that yields its commands, so it
never calls Python, and cannot catch what `call` raises.
"""

import hashlib
import time
from collections.abc import Callable, Sequence
from typing import Any

from lupa.lua51 import LuaError, LuaRuntime, lua_type

from raftlock.gateways.redis.replies import Refusal, Reply, ReplyError, Status

SOURCE_SIZE_MAX = 8 * 1024
"""Compiling cannot be interrupted, and a chain of `or` takes quadratic time."""
MEMORY_SIZE_MAX = 1024 * 1024
INSTRUCTIONS_MAX = 20_000
CPU_TIME_MS_MAX = 50
CALLS_MAX = 512
OUTPUT_SIZE_MAX = 256 * 1024
"""Of a run's commands and reply together. Each value also counts `VALUE_SIZE`."""
VALUE_SIZE = 32
REPLY_DEPTH_MAX = 16

_SANDBOX = b"""
local clock, instructions_left, seconds_left, source, KEYS, ARGV = ...
local STRIDE, LENGTH_MAX = 8, 4096
local error, type, select, unpack, yield = error, type, select, unpack, coroutine.yield
local script, exceeded, last, answer, result

-- The parser of Lua 5.1 uses a string that the collector may free (CVE-2025-49844).
collectgarbage("stop")

local function exceed(limit) exceeded = limit error(limit) end

-- A virtual machine's pause can count as CPU time, so one interval alone never ends a script.
local interval_max, min = seconds_left / 2, math.min
local function charge()
  local now = clock()
  seconds_left, last = seconds_left - min(now - last, interval_max), now
  if seconds_left < 0 then exceeded = "CPU time" end
end

local function hook()
  instructions_left = instructions_left - STRIDE
  if instructions_left < 0 then exceeded = "instructions" end
  charge()
  if exceeded then error(exceeded) end
end

-- No hook runs inside a C function, so these bound the work of each before it starts.
local function bound(n)
  n = tonumber(n) or 0
  if not (-LENGTH_MAX <= n and n <= LENGTH_MAX) then exceed("length") end
end
local function of_list(f) return function(...)
  local list, i, j = ...
  if type(list) == "table" then bound(#list) end
  if f == unpack then bound(i) bound(j) elseif select("#", ...) > 2 then bound(i) end
  return f(...)
end end
local function of_short_strings(f) return function(...)
  for _, value in ipairs({...}) do if type(value) == "string" then bound(#value) end end
  return f(...)
end end
local rep, sort = string.rep, of_list(table.sort)
local function less(a, b) return a < b end

local strings = {
  byte = string.byte, len = string.len, lower = string.lower, upper = string.upper,
  reverse = string.reverse, sub = string.sub,
  char = of_short_strings(string.char), format = of_short_strings(string.format),
  rep = function(text, n) bound(n) return rep(text, n) end,
}
getmetatable("").__index = strings

local function reply_of(field) return function(...)
  local text = ...
  if select("#", ...) ~= 1 or type(text) ~= "string" then
    return {err = "ERR wrong number or type of arguments"}
  end
  if field == "err" then
    if text:sub(1, 1) == "-" then text = text:sub(2) end
    if not string.find(text, " ", 1, true) then text = "ERR " .. text end
  end
  return {[field] = text}
end end

local allowed = {
  KEYS = KEYS, ARGV = ARGV, assert = assert, error = error, ipairs = ipairs, next = next,
  pairs = pairs, select = select, tonumber = tonumber, tostring = tostring, type = type,
  unpack = of_list(unpack), string = strings,
  math = {
    abs = math.abs, ceil = math.ceil, floor = math.floor, huge = math.huge,
    max = of_short_strings(math.max), min = of_short_strings(min),
  },
  table = {
    concat = table.concat, getn = table.getn,
    insert = of_list(table.insert), remove = of_list(table.remove),
    sort = function(list, before)
      sort(list, function(a, b) return (before or less)(a, b) end)
    end,
  },
  redis = {
    call = function(...) return (yield("call", select("#", ...), {...})) end,
    pcall = function(...) return (yield("pcall", select("#", ...), {...})) end,
    status_reply = reply_of("ok"), error_reply = reply_of("err"),
    replicate_commands = function() return true end,
  },
}
local globals = setmetatable({}, {
  __newindex = function() error("Attempt to modify a readonly table", 2) end,
  __index = function(_, name)
    return allowed[name]
      or error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
  end,
})

local function step()
  last = clock()
  if not script then
    local chunk, why = loadstring(source, "@user_script")
    if not chunk then result = {"syntax", why} return end
    script = coroutine.create(setfenv(chunk, globals))
    debug.sethook(script, hook, "", STRIDE)
  else
    local ok, first, count, words = coroutine.resume(script, answer)
    if coroutine.status(script) == "dead" then result = {ok and "return" or "error", first}
    else result = {first, words, count} end
  end
  charge()
end

local function outcome()
  if exceeded then return "limit", exceeded, 0 end
  return result[1], result[2], result[3]
end

local function line()
  for level = 0, 8 do
    local frame = debug.getinfo(script, level, "Sl")
    if frame and frame.source == "@user_script" then return frame.currentline end
  end
  return 1
end

result = {"compiled"}
return step, outcome, function(value) answer = value end, line
"""
_SANDBOX_BYTECODE = LuaRuntime(encoding=None).execute(
    b"return string.dump(assert(loadstring(..., '=sandbox')))", _SANDBOX
)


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
    return _Run(source, keys, args).finish(call)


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
            _SANDBOX_BYTECODE,
            time.thread_time,
            INSTRUCTIONS_MAX,
            CPU_TIME_MS_MAX / 1000,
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
        for _ in range(CALLS_MAX + 1):
            kind, value, count = self._advance()
            if kind == b"return":
                if isinstance(reply := self._reply(value, REPLY_DEPTH_MAX), ReplyError):
                    raise reply
                return reply
            if kind == b"error":
                raise self._located(self._error(value))
            try:
                reply = call(self._command(value, count))
            except Refusal:
                raise
            except ReplyError as error:
                if kind == b"call":
                    raise self._located(str(error)) from None
                reply = error
            self._answer(self._value(reply))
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
        if kind in (b"error", b"syntax") and value == b"not enough memory":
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
        if not depth_left:
            raise _over("the depth of a reply")
        items: list[Reply] = []
        while (item := value[len(items) + 1]) is not None:
            items.append(self._reply(item, depth_left - 1))
        return items

    def _error(self, value: Any) -> str:
        if lua_type(value) == "table" and isinstance(error := value[b"err"], bytes):
            return _text(self._counted(error))
        if isinstance(value, bytes):
            return f"ERR {_text(self._counted(value))}"
        return "ERR unknown error"

    def _located(self, message: str) -> ReplyError:
        sha = hashlib.sha1(self._source, usedforsecurity=False).hexdigest()
        return ReplyError(f"{message} script: {sha}, on @user_script:{self._line()}.")
