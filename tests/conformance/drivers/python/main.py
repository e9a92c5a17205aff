"""The conformance driver of the Python client. tests/conformance/driver.py describes its protocol."""

import asyncio
import json
import sys

from raftlock.client import AsyncClient, Claim, LockLost, NotAcquired, OutcomeUnknown, Unavailable

ERRORS = {
    NotAcquired: "refused",
    asyncio.CancelledError: "cancelled",
    LockLost: "lost",
    OutcomeUnknown: "unknown",
    Unavailable: "unavailable",
}

made = {}
"""Clients and locks, by the id of the command that made them."""
calls = {}


def say(**message):
    print(json.dumps(message), flush=True)  # noqa: T201


def claims(command):
    return [Claim(claim.pop("name"), **claim) for claim in command["claims"]]


def keep(call, lock):
    made[call] = lock
    lock.on_lost(lambda _: say(id=call, event="lost"))
    return {"token": lock.token}


def leader(found):
    return {"value": found.value, "token": found.token} if found else {}


async def lead(call, campaign):
    """Hold a term, which only a block can, until it is released or lost."""
    async with campaign as term:
        say(id=call, **keep(call, term))
        await term.lost.wait()


async def execute(command):
    call, name = command["id"], command.get("name")
    client, lock = made.get(command.get("client")), made.get(command.get("lock"))
    ttl = command.get("ttl_ms", 0) / 1_000 or None
    match command["op"]:
        case "connect":
            timeout = command["timeout_ms"] / 1_000
            made[call] = AsyncClient(
                command["endpoints"], owner=command["owner"], request_timeout=timeout
            )
            made[call].start()
        case "close":
            await client.close()
        case "acquire":
            lock = await client.acquire(claims(command), ttl=ttl, wait=command["wait_ms"] / 1_000)
            return keep(call, lock) if lock else {"error": "refused", "message": "it is taken"}
        case "try":
            lock = await client.acquire(claims(command), ttl=ttl)
            return keep(call, lock) if lock else {}
        case "campaign":
            await lead(call, client.election(name).campaign(command["value"], ttl=ttl))
        case "cancel":
            if task := calls.get(command["call"]):
                task.cancel()
        case "held":
            return {"held": lock.held}
        case "release":
            await lock.release()
        case "proclaim":
            await lock.proclaim(command["value"])
        case "check":
            return {"held": await client.check(name, command["token"])}
        case "leader":
            return leader(await client.election(name).leader())
        case "watch":
            async with client.watch(prefix=command["prefix"]) as watch:
                async for change in watch:
                    say(id=call, event=change.kind, name=change.resource, token=change.token)
        case "observe":
            async for found in client.election(name).observe():
                say(id=call, event="leader", **leader(found))
    return {}


async def answer(command):
    try:
        result = await execute(command)
    except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001
        kind = next((kind for cls, kind in ERRORS.items() if isinstance(error, cls)), "other")
        result = {"error": kind, "message": repr(error)}
    del calls[command["id"]]
    if command["op"] != "campaign" or command["id"] not in made:
        say(id=command["id"], **result)


async def main():
    say(protocol="native")
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        command = json.loads(line)
        calls[command["id"]] = asyncio.create_task(answer(command))


asyncio.run(main())
