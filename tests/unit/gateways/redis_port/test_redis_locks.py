"""The Redis port's safety rules, against real replicas or a scripted node."""

import asyncio
import hashlib
from base64 import b64encode

import pytest

from raftlock.gateways.cluster import grants
from raftlock.gateways.core.errors import Held
from raftlock.gateways.redis import scripts
from raftlock.gateways.redis.resp import Aborted
from raftlock.gateways.redis.view import NATIVE, VALUE_SIZE_MAX
from raftlock.replica.access.authorization import Access
from raftlock_wire.messages import Op
from raftlock_wire.requests import ForceRelease
from raftlock_wire.status import Status
from tests.unit.gateways import rig
from tests.unit.gateways.redis_port.kit import EXTEND, RELEASE, Port
from tests.unit.gateways.rig import CALLER, OK, TOKEN, ScriptedNode, failure, simulated, until

LOCK = ("SET", "r", "v", "NX", "PX", 10_000)
LOCK_ALL = "for _, k in ipairs(KEYS) do redis.call('set', k, ARGV[1], 'px', 10000) end return #KEYS"
ABSENT = (*OK, 0, None)
HELD = (Status.HELD, True, 0, "other", TOKEN, 1)
NOT_HELD = (Status.NOT_HELD, True, TOKEN + 1)


def found(value="v", *, token=TOKEN, rev=5, left_ms=900):
    metadata = {"redis": b64encode(value.encode()).decode()}
    return (*OK, 0, ("r", 0, token, rev, "me", 7, 0, 1, 10_000, 1, "", "", metadata, 0, left_ms))


@simulated
async def test_a_lock_is_taken_extended_and_released():
    port = Port()
    redis = port.connect()
    await redis("CLIENT", "SETNAME", "billing")

    assert await redis(*LOCK) == "OK"
    assert port.cluster.holder().owner == "redis:billing"
    assert await redis(*LOCK) is None
    assert await redis("EVAL", EXTEND, 1, "r", "v", 5_000) == 1
    assert 14_000 < await redis("PTTL", "r") <= 15_000
    assert await redis("EVAL", RELEASE, 1, "r", "other") == 0
    assert await redis("EVAL", RELEASE, 1, "r", "v") == 1
    assert port.cluster.holder() is None


@simulated
async def test_set_nx_needs_no_read():
    redis = Port(node := ScriptedNode(acquire=[rig.GRANTED, HELD])).connect()

    assert [await redis(*LOCK), await redis(*LOCK)] == ["OK", None]
    assert node.names == ["acquire", "acquire"]


@simulated
async def test_redis_and_native_locks_exclude_each_other():
    port = Port()
    redis = port.connect()
    await redis("SET", "mine", "v", "EX", 10)
    await port.gateway.acquire("r")

    assert isinstance(await failure(port.gateway.acquire("mine")), Held)
    assert await redis(*LOCK) is None
    assert await redis("GET", "r") == NATIVE.value
    for write in (("DEL", "r"), ("PEXPIRE", "r", 1), ("SET", "r", NATIVE.value, "PX", 1)):
        assert (await redis(*write)).startswith("LOCKED")
    assert port.cluster.holder().ttl_ms == 10_000


@simulated
async def test_a_force_released_lock_cannot_be_extended():
    port = Port()
    redis = port.connect()
    await redis(*LOCK)
    await grants.force_release(port.gateway.client, ForceRelease(0, "r", 0, "stuck", False), CALLER)

    assert await redis("EVAL", EXTEND, 1, "r", "v", 5_000) == 0


@pytest.mark.parametrize(
    "command",
    [
        ("SET", "r", "other", "PX", 1_000),
        ("SET", "r", "other", "KEEPTTL"),
        ("SET", "r", "v"),
        ("PERSIST", "r"),
        ("EXPIRE", "r", 86_401),
        ("SETNX", "free", "v"),
        ("SET", "free", "v" * (VALUE_SIZE_MAX + 1), "EX", 1),
        ("SET", b"\xff", "v", "EX", 1),
        ("DEL", "r", "free"),
        ("SELECT", 1),
        ("HSET", "free", "a", 1),
        ("EVAL", "redis.call('del', 'r') redis.pcall('publish', 'c', 1)", 0),
        ("EVAL", "redis.call('set', 'free', redis.call('get', 'r'), 'ex', 9)", 0),
        ("EVAL", "if redis.call('pttl', 'r') > 0 then redis.call('del', 'r') end", 0),
        ("EVAL", "redis.call('set', 'free', 1, 'ex', 9) redis.call('set', 'b', 2, 'ex', 9)", 0),
    ],
    ids=lambda command: str(command)[:60],
)
@simulated
async def test_a_refusal_changes_nothing(command):
    port = Port()
    redis = port.connect()
    await redis(*LOCK)
    before = port.cluster.holder()

    assert (await redis(*command)).startswith("UNSUPPORTED ")
    assert (port.cluster.holder(), port.cluster.holder("free")) == (before, None)


@simulated
async def test_a_short_expiry_is_raised():
    redis = Port(node := ScriptedNode(acquire=[rig.GRANTED])).connect()

    await redis("PSETEX", "r", 1, "v")

    assert node.fields(Op.ACQUIRE)[0][5] == 100


@simulated
async def test_keys_acquired_together_end_only_together():
    port = Port()
    redis, value = port.connect(), "v" * VALUE_SIZE_MAX
    assert await redis("EVAL", LOCK_ALL, 2, "a", "b", value) == 2
    await redis(*LOCK)

    for keys in (("a",), ("a", "r"), ("a", "b", "r")):
        assert (await redis("DEL", *keys)).startswith("UNSUPPORTED")
    assert (await redis("PEXPIRE", "b", 500)).startswith("UNSUPPORTED")
    assert await redis("MSETNX", "free", "v", "b", "v") == 0
    assert await redis("EVAL", LOCK_ALL, 2, "b", "a", value) == 2
    assert await redis("DEL", "b", "a") == 2
    assert await redis("MGET", "a", "b", "r") == [None, None, b"v"]


@simulated
async def test_a_read_of_several_keys_is_repeated_if_one_changes():
    first, later = found("1"), found("2", token=TOKEN + 1)
    # a is released, and only then is b acquired.
    node = ScriptedNode(get=[first, later, ABSENT, later, ABSENT, later, ABSENT, later])

    assert await Port(node).connect()("MGET", "a", "b") == [None, b"2"]


@simulated
async def test_an_extension_that_was_overtaken_starts_from_the_new_ttl():
    node = ScriptedNode(
        get=[found(), found(rev=6, left_ms=30_000)],
        change_ttl=[(Status.HELD, True, 6, 30_000), (*OK, 7, 30_100)],
    )

    assert await Port(node).connect()("EVAL", EXTEND, 1, "r", "v", 100) == 1
    assert [one[2:] for one in node.fields(Op.CHANGE_TTL)] == [(1_000, 5), (30_100, 6)]


@simulated
async def test_a_bare_del_spares_the_next_holder():
    node = ScriptedNode(get=[found(), found("next", token=TOKEN + 1)], release=[NOT_HELD, OK])

    assert await Port(node).connect()("DEL", "r") == 0
    assert node.names == ["get", "release"]


@pytest.mark.parametrize(
    ("command", "script"),
    [
        (LOCK, {"acquire": [rig.UNKNOWN]}),
        (("DEL", "r"), {"release": [rig.UNKNOWN, NOT_HELD]}),
        (("PEXPIRE", "r", 500), {"change_ttl": [rig.UNKNOWN, NOT_HELD]}),
        (("PEXPIRE", "r", 500), {"change_ttl": [rig.UNKNOWN, (Status.HELD, True, 6, 500), OK]}),
    ],
)
@simulated
async def test_an_unknown_outcome_is_an_error(command, script):
    node = ScriptedNode(get=[found()], **script)

    assert (await Port(node).connect()(*command)).startswith("UNKNOWN ")
    assert node.names.count("get") <= 1


@simulated
async def test_a_name_that_native_waiters_have_reserved_is_not_acquired():
    reserved = (Status.HELD, True, 0, "", 0, 0, "b")
    redis = Port(ScriptedNode(acquire_claims=[reserved])).connect()
    script = "if redis.call('exists', 'a', 'b') > 0 then return 0 end " + LOCK_ALL

    assert await redis("EVAL", script, 2, "a", "b", "v") == 0


@simulated
async def test_a_delayed_grant_is_restarted_before_the_reply():
    node = ScriptedNode(
        acquire=[rig.UNKNOWN] * 4 + [rig.GRANTED], renew=[rig.renewed(ttl_s=1)], delay_s=0.2
    )

    assert await Port(node).connect()("SET", "r", "v", "NX", "EX", 1) == "OK"
    assert node.names[-1] == "renew"


@simulated
async def test_nothing_is_committed_for_a_closed_connection():
    redis = Port(node := ScriptedNode(get=[found()], delay_s=0.1)).connect()
    deleting = asyncio.create_task(redis("DEL", "r"))
    await until(lambda: node.names)
    redis.is_closed = True

    await deleting

    assert node.names == ["get"]


@simulated
async def test_a_grant_for_a_closed_connection_is_released():
    redis = Port(node := ScriptedNode(acquire=[rig.GRANTED], delay_s=0.1)).connect()
    locking = asyncio.create_task(redis(*LOCK))
    await until(lambda: node.names)
    redis.is_closed = True

    await locking

    await until(lambda: node.names == ["acquire", "release"])


@simulated
async def test_a_transaction_is_aborted_if_a_watched_key_has_changed():
    port = Port()
    redis, other = port.connect(), port.connect()
    await redis(*LOCK)

    async def release(meanwhile):
        await redis("WATCH", "r")
        await other(*meanwhile)
        await redis("MULTI")
        assert await redis("DEL", "r") == "QUEUED"
        return await redis("EXEC")

    assert isinstance(await release(("PEXPIRE", "r", 9_000)), Aborted)
    assert await release(("GET", "r")) == [1]


@simulated
async def test_a_transaction_is_judged_by_its_final_effect():
    port = Port()
    redis = port.connect()

    for last, outcome in (("HGET", "EXECABORT"), ("GETDEL", "EXECABORT"), ("EXPIRE", "[1, 1]")):
        for command in (("MULTI",), ("SETNX", "r", "v"), (last, "r", 9)):
            await redis(*command)
        assert str(await redis("EXEC")).startswith(outcome)
    assert port.cluster.holder().ttl_ms == 9_000


@simulated
async def test_a_script_that_fails_changes_nothing():
    port = Port()

    reply = await port.connect()("EVAL", "redis.call('setex', 'r', 9, 'v') redis.call('get')", 0)

    assert reply.startswith("ERR")
    assert port.cluster.holder() is None


def allow(port, *names):
    keys = {hashlib.sha256(f"key-{name}".encode()).hexdigest(): name for name in names}
    port.backend.authenticator.allow(Access(keys, []))


@simulated
async def test_a_revoked_key_stops_working_on_an_open_connection():
    port = Port(node := ScriptedNode(report_refusal=[OK], get=[ABSENT, rig.FORBIDDEN]))
    redis = port.connect()
    allow(port, "a")

    assert (await redis("EVAL", "return 1", 0)).startswith("NOAUTH")
    assert (await redis("AUTH", "wrong")).startswith("WRONGPASS")
    assert (await redis("HELLO", 3, "AUTH", "default", "key-a"))[b"proto"] == 3
    assert await redis("GET", "r") is None
    assert await redis("GET", "r") == "NOPERM not you"
    allow(port)
    assert (await redis("GET", "r")).startswith("WRONGPASS")

    await until(lambda: node.names.count("report_refusal") == 2)
    assert {sender.principal for sender, request in node.asked if request[0] == Op.GET} == {"a"}


@simulated
async def test_a_tenant_cannot_see_flush_or_evict_the_scripts_of_another(monkeypatch):
    monkeypatch.setattr(scripts, "CACHE_SIZE_MAX", 5_000)
    port = Port(ScriptedNode())
    allow(port, "a", "b")
    redis, other = port.connect(), port.connect()
    await redis("AUTH", "key-a")
    await other("AUTH", "key-b")
    digest = await redis("SCRIPT", "LOAD", "return 7")

    flood = [await other("SCRIPT", "LOAD", f"return {number}0") for number in range(20)]

    assert await other("SCRIPT", "EXISTS", digest, flood[0], flood[-1]) == [0, 0, 1]
    assert await other("SCRIPT", "FLUSH") == "OK"
    assert (await other("EVALSHA", flood[-1], 0)).startswith("NOSCRIPT")
    assert await redis("EVALSHA", digest, 0) == 7


@simulated
async def test_a_flood_of_slow_scripts_delays_another_tenant_by_one():
    ran = []
    queue = scripts.ScriptQueue(lambda: 0.05 * ran.count("slow"))
    flood = [queue.run("a", lambda: ran.append("slow")) for _ in range(9)]

    for _ in range(3):
        await queue.run("b", lambda: ran.append("quick"))

    assert ran == ["slow", "quick", "quick", "quick"]
    await asyncio.gather(*flood)
