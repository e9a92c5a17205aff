"""What the tests of an acquire ask, and what their scripted core answers."""

import asyncio
from typing import Any

import pytest
from raftlock.gateways.cluster.model import AcquireRequest, Claim

from raftlock.gateways.callers import Caller
from raftlock.gateways.core.errors import NotServed, Refused
from raftlock_wire.messages import Event
from raftlock_wire.status import Status
from tests.unit.replica.simulated import SESSION, TOKEN, ScriptedCore

CALLER = Caller(address="10.0.0.9:1", credentials=None)
GRANTED = (Status.OK, True, 0, TOKEN, 5)
QUEUED = (Status.QUEUED, False, 0, 1)
OFFERED = (0, int(Event.OFFERED), SESSION, 1, 0, 1, "r", TOKEN, 5)
TIMED_OUT = (0, int(Event.TIMEOUT), SESSION, 1, 0, 1)
NO_QUORUM = (Status.NO_QUORUM, False, "no leader is known")
UNKNOWN = (Status.UNKNOWN, False)
NOT_ATTACHED = (Status.BAD_REQUEST, False, "session", "7 is not attached on this connection")


def order(*claims: Claim, wait_s: int = 0, ttl_ms: int = 10_000) -> AcquireRequest:
    return AcquireRequest(claims or (Claim("r"),), "me", ttl_ms, wait_s * 1_000, None)


async def ends(task: asyncio.Task[Any], core: ScriptedCore) -> None:
    """Let a task and what it leaves in the background come to an end."""
    with pytest.raises((asyncio.CancelledError, Refused, NotServed)):
        await task
    while len(core.gone) < len(core.ports):
        await asyncio.sleep(0.01)


async def until_asked(core: ScriptedCore, name: str) -> None:
    while name not in core.names:
        await asyncio.sleep(0.001)


def info(*, session: int, token: int = TOKEN, state: int = 0) -> tuple[Any, ...]:
    granted_us = 1_700_000_000_000_000
    return ("r", state, token, 5, "me", session, 0, 1, 10_000, granted_us, "", "", None, 0, 900)


def described(*infos: object, cursor: str = "") -> tuple[Any, ...]:
    return (Status.OK, True, 0, len(infos), len(infos), 0, 0, infos, cursor, ())
