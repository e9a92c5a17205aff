"""Scripts give Redis's replies, reach nothing outside their run, and end at each limit."""

import hashlib
import itertools
import time

import pytest
from lupa.lua51 import LuaRuntime
from redis.lock import Lock

from raftlock.gateways.redis import lua
from raftlock.gateways.redis.replies import OK, Refusal, ReplyError, Status
from tests.unit.gateways.redis_port.kit import RELEASE, Port
from tests.unit.gateways.rig import simulated

UNKNOWN = "ERR Unknown Redis command called from script"


def call(command):
    match command:
        case [b"echo", word]:
            return word
        case [b"ping"]:
            return Status("PONG")
        case [b"get", _]:
            return None
        case [b"mget", *keys]:
            return [None] * len(keys)
        case [b"pttl", _]:
            return -2
    raise ReplyError(UNKNOWN)


def run(source, call=call):
    return lua.run(source.encode(), [b"key"], [b"12", b"\0\xff"], call)


def shown(reply):
    if isinstance(reply, list):
        return [shown(each) for each in reply]
    if isinstance(reply, ReplyError | Status):
        return f"{'+' if isinstance(reply, Status) else '-'}{reply}"
    return reply


def located(source, message, line=1):
    sha = hashlib.sha1(source.encode()).hexdigest()
    return f"-{message} script: {sha}, on @user_script:{line}."


REPLIES = {
    "": None,
    "return 1, 2": 1,
    "return {3.9, -3.9, 2^53, 2^63, 1/0, 0/0}": [3, -3, 2**53, *[-(2**63)] * 3],
    "return {true, false, '', {}, type, 1, nil, 2}": [1, None, b"", [], None, 1],
    "return {KEYS[1], ARGV[2], #ARGV, ARGV[1] + 1}": [b"key", b"\0\xff", 2, 13],
    r"return {{ok='a\r\nb'}, {err='E x\ny', ok='z'}, {ok=1, 5}}": ["+a  b", "-E x y", [5]],
    "return redis.status_reply('fine')": "+fine",
    r"return redis.error_reply('MY fault\r\n')": "-MY fault",
    "return redis.error_reply('-fault')": "-ERR fault",
    "return redis.error_reply(1)": "-ERR wrong number or type of arguments",
    "return {redis.call('ping').ok, redis.call('ping')}": [b"PONG", "+PONG"],
    "return {redis.call('get', 'k') == false, #redis.call('mget', 'a', 'b')}": [1, 2],
    "return redis.call('pttl', 'k') .. ''": b"-2",
    "return redis.call('echo', 30000 + ARGV[1])": b"30012",
    "return redis.call('echo', 0.1)": b"0.10000000000000001",
    "return redis.call('echo', 1e17)": b"1e+17",
    "return redis.pcall('nothing').err": UNKNOWN.encode(),
    "return redis.pcall('nothing')": f"-{UNKNOWN}",
    "return redis.pcall()": "-ERR Please specify at least one argument for this redis lib call",
    "return redis.pcall('echo', true)": "-ERR Lua redis lib command arguments must be strings or integers",
    "return {redis.replicate_commands(), table.getn(ARGV), tonumber('0x10')}": [1, 2, 16],
    "return {tostring(1e15), 1/3 .. '', ('%05.1f'):format(2), ('ab'):rep(2)}": [
        *(b"1e+15", b"0.33333333333333", b"002.0", b"abab")
    ],
    "local t = {3, 1} table.insert(t, 9999) table.insert(t, 1, 2) table.sort(t) "
    "return {table.remove(t), table.concat(t, ','), math.max(unpack(t))}": [9999, b"1,2,3", 3],
    "local t = {1, 2} table.sort(t, function(a, b) return a > b end) return t": [2, 1],
    "return '...' -- and so on...": b"...",
    "return (": "-ERR Error compiling script (new function): user_script:1: unexpected symbol near '<eof>'",
} | {
    source: located(source, *error)
    for source, *error in [
        ("\nredis.call('nothing') return 1", UNKNOWN, 2),
        ("error('no')", "ERR user_script:1: no"),
        ("error({err='MY fault'})", "MY fault"),
        ("error(7)", "ERR user_script:1: 7"),
        ("error()", "ERR nil"),
        ("x = 1", "ERR user_script:1: Attempt to modify a readonly table"),
        ("return x", "ERR user_script:1: Script attempted to access nonexistent global variable 'x'"),
        ("return 1 < 'a'", "ERR user_script:1: attempt to compare number with string"),
    ]
}  # fmt: skip
"""The replies of Redis 7.0."""


@pytest.mark.parametrize("source", REPLIES)
def test_replies_are_those_of_redis(source):
    try:
        reply = run(source)
        assert not isinstance(reply, ReplyError)
    except ReplyError as error:
        reply = error

    assert shown(reply) == REPLIES[source]


def test_extension_of_redis_py_adds_to_the_remaining_time():
    sent, replies = [], iter([b"token", 400, OK])

    def record(command):
        sent.append(command)
        return next(replies)

    assert lua.run(Lock.LUA_EXTEND_SCRIPT.encode(), [b"k"], [b"token", b"1000", b"0"], record) == 1
    assert sent == [[b"get", b"k"], [b"pttl", b"k"], [b"pexpire", b"k", b"1400"]]


@simulated
async def test_a_checked_release_runs_its_script_once(monkeypatch):
    redis, runs, real = Port().connect(), [], lua.run
    monkeypatch.setattr(lua, "run", lambda *given: runs.append(given) or real(*given))
    await redis("SET", "r", "v", "NX", "PX", 10_000)

    assert await redis("EVAL", RELEASE, 1, "r", "v") == 1
    assert len(runs) == 1


@pytest.mark.parametrize("error", [Refusal("NO never"), LookupError("not read yet")])
def test_pcall_catches_no_refusal_or_other_exception(error):
    def fail(_):
        raise error

    with pytest.raises(type(error)) as raised:
        run("redis.pcall('get', 'k') return 1", fail)

    assert raised.value is error


def test_check_compiles_without_running():
    lua.check(b"error('ran')")

    with pytest.raises(ReplyError, match="Error compiling"):
        lua.check(b"return (")


def test_only_the_allowed_globals_exist():
    def exists(name):
        try:
            return run(f"return type({name})")
        except ReplyError as error:
            assert "nonexistent global" in str(error)

    assert set(filter(exists, LuaRuntime().globals())) == {
        *("assert", "error", "ipairs", "next", "pairs", "select", "tonumber", "tostring", "type"),
        *("unpack", "math", "string", "table"),
    }


@pytest.mark.parametrize("name", ["find", "match", "gmatch", "gfind", "gsub", "dump"])
def test_strings_have_no_patterns_or_bytecode(name):
    assert run(f"return {{type(string.{name}), type(('').{name})}}") == [b"nil", b"nil"]


def test_bytecode_is_refused():
    bytecode = LuaRuntime(encoding=None).eval("string.dump(function() return 1 end)")

    with pytest.raises(ReplyError, match="Error compiling"):
        lua.run(bytecode, [], [], call)


@pytest.mark.parametrize("source", ["local function f(a, --[[ ]] ...) end", "return {double=1}"])
def test_variable_arguments_and_resp3_types_are_refused(source):
    with pytest.raises(Refusal, match="UNSUPPORTED"):
        run(source)


def test_nothing_survives_a_run():
    run("string.len, math.mark, redis.mark, table.mark, KEYS.mark = nil, 1, 1, 1, 1")

    assert run("return {('ab'):len(), math.mark or redis.mark or table.mark or KEYS.mark}") == [2]


LONG = "local s = ('1'):rep(4000):rep(20) "
SPARSE = f"local t = {{{', '.join(f'[{2**n}]=1' for n in range(15))}}} "


@pytest.mark.parametrize(
    ("source", "limit"),
    [
        ("-" * (lua.SOURCE_SIZE_MAX + 1), "source size"),
        ("for i = 1, 30000 do end", "instructions"),
        ("local function f() return f() end f()", "instructions"),
        ("local t = {('a'):rep(4000):byte(1, -1)} table.sort(t)", "instructions"),
        ("local s = 'a' for i = 1, 21 do s = s .. s end", "memory"),
        ("local s = ('a'):rep(4000):rep(4000)", "memory"),
        (LONG + "table.concat({('a'):rep(99):byte(1, -1)}, s)", "memory"),
        ("string.rep('', 1e6)", "length"),
        ("string.rep('', '1e6')", "length"),
        ("table.insert({}, -1e6, 1)", "length"),
        ("unpack({}, -2^31, 2^31 - 1)", "length"),
        ("unpack({}, 1, 5000)", "length"),
        (SPARSE + "table.insert(t, 1, 1)", "length"),
        (SPARSE + "table.remove(t, 1)", "length"),
        (SPARSE + "table.sort(t)", "length"),
        (LONG + "math.max(1, s)", "length"),
        (LONG + "string.format('%d', s)", "length"),
        ("for i = 1, 600 do redis.call('ping') end", "on commands"),
        (LONG + "redis.pcall('mget', s, s, s, s)", "size of commands and replies"),
        (LONG + "return {s, s, s, s}", "size of commands and replies"),
        (LONG + "local e = {err=s} return {e, e, e, e}", "size of commands and replies"),
        ("local t = {} for i = 1, 15 do t = {t, t} end return t", "size of commands and replies"),
        ("local t = {} t[1] = t return t", "depth"),
    ],
    ids=lambda text: text[-50:],
)
def test_a_script_ends_at_each_limit(source, limit, monkeypatch):
    monkeypatch.setattr(time, "thread_time", float)

    with pytest.raises(Refusal, match=limit):
        run(source)


def test_memory_may_run_out_at_any_allocation(monkeypatch):
    outcomes = set()
    for size in range(1, 40_000, 97):
        monkeypatch.setattr(lua, "MEMORY_SIZE_MAX", size)
        try:
            outcomes.add(run("return #{redis.call('echo', ('a'):rep(999)), redis.pcall('x')}"))
        except Refusal as error:
            outcomes.add("memory" in str(error) and "memory")

    assert outcomes == {2, "memory"}


def test_cpu_time_ends_a_script(monkeypatch):
    monkeypatch.setattr(time, "thread_time", itertools.count(step=0.005).__next__)

    with pytest.raises(Refusal, match="CPU time"):
        run("for i = 1, 200 do end")


def test_one_pause_ends_no_script(monkeypatch):
    readings = itertools.chain([0.0] * 5, itertools.repeat(9.0))
    monkeypatch.setattr(time, "thread_time", readings.__next__)

    assert run("for i = 1, 200 do end return 1") == 1


def test_time_in_commands_is_not_the_scripts(monkeypatch):
    spent = []
    monkeypatch.setattr(time, "thread_time", spent.__len__)

    assert run("for i = 1, 9 do redis.call('ping') end return 1", spent.append) == 1
