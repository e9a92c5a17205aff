"""Names of peers: one lookup at a time, last known addresses, and no wait for a name server that is gone."""

import asyncio
import contextlib
import gc
import socket
import threading
import weakref
from collections.abc import Iterator
from typing import Any
from unittest.mock import Mock

import pytest

from raftlock.transport import resolver
from raftlock.transport.dialer import Dialer
from raftlock.transport.resolver import Resolver


class NameServer:
    """Answers a lookup when it is told to."""

    def __init__(self) -> None:
        self.answers: dict[str, list[str]] = {}
        self.asked = 0
        self.reached = threading.Event()
        self.open = threading.Event()
        self.open.set()

    def lookup(self, host: str) -> list[str]:
        self.asked += 1
        self.reached.set()
        self.open.wait(timeout=60)
        if host not in self.answers:
            raise OSError(f"no such name: {host}")
        return self.answers[host]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    """A name server; nobody waits for it longer than a moment."""
    monkeypatch.setattr(resolver, "WAIT_S", 0.01)
    monkeypatch.setattr(resolver, "FIRST_WAIT_S", 0.01)
    names = NameServer()
    yield names
    names.open.set()


async def test_an_address_is_not_looked_up(server: NameServer) -> None:
    """Numeric addresses, also in brackets, are returned as they are."""
    names = Resolver(server.lookup)

    found = [await names.addresses("127.0.0.1"), await names.addresses("[::1]")]

    assert (found, server.asked) == ([["127.0.0.1"], ["::1"]], 0)


async def test_a_name_is_resolved_anew_each_time(
    server: NameServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A container that comes back with another address is found there."""
    monkeypatch.setattr(resolver, "WAIT_S", 60)
    names = Resolver(server.lookup)
    server.answers["n1"] = ["10.0.0.1"]
    before = await names.addresses("n1")
    server.answers["n1"] = ["10.0.0.9"]

    assert (before, await names.addresses("n1")) == (["10.0.0.1"], ["10.0.0.9"])


async def test_a_name_that_is_gone_keeps_its_last_addresses(
    server: NameServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A name server that fails does not part nodes that know each other."""
    monkeypatch.setattr(resolver, "WAIT_S", 60)
    names = Resolver(server.lookup)
    server.answers["n1"] = ["10.0.0.1"]
    await names.addresses("n1")
    server.answers.clear()

    assert await names.addresses("n1") == ["10.0.0.1"]


async def test_an_unknown_name_is_an_error(
    server: NameServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A name that never had an address says so."""
    monkeypatch.setattr(resolver, "WAIT_S", 60)

    with pytest.raises(OSError, match="n1 cannot be resolved: no such name: n1"):
        await Resolver(server.lookup).addresses("n1")


async def test_invalid_host_name_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    """The system's own lookup refuses it in another way than a name that there is not."""
    monkeypatch.setattr(resolver, "WAIT_S", 60)

    with pytest.raises(OSError, match=r"node\.\.example cannot be resolved: .*label"):
        await Resolver().addresses("node..example")


async def test_system_error_is_reported_without_its_errno() -> None:
    """People read it on the command line."""

    def lookup(_: str) -> list[str]:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    with pytest.raises(OSError, match=r"^n1 cannot be resolved: Name or service not known$"):
        await Resolver(lookup).addresses("n1")


async def test_lookups_do_not_pile_up(server: NameServer) -> None:
    """While DNS does not answer, a name has one lookup in progress, however often a link reconnects.

    One lookup per attempt would fill the thread pool, and keep healthy members apart long after DNS recovers.
    """
    server.open.clear()
    names = Resolver(server.lookup)
    for _ in range(20):
        with pytest.raises(OSError, match="no answer"):
            await names.addresses("n1")
    await asyncio.to_thread(server.reached.wait, 60)

    assert server.asked == 1


async def test_an_answer_that_is_always_late_is_used(server: NameServer) -> None:
    """A name server that takes longer than anybody waits does not keep a client from its nodes for ever."""
    names = Resolver(server.lookup)
    server.answers["n1"] = ["10.0.0.1"]
    server.open.clear()
    with pytest.raises(OSError, match="no answer"):
        await names.addresses("n1")
    server.open.set()
    assert names._pending is not None
    await names._pending
    server.open.clear()

    assert await names.addresses("n1") == ["10.0.0.1"]


async def test_inbound_address_is_tried_while_dns_is_down(server: NameServer) -> None:
    """While the name server does not answer; in turn with the last known address, at which nobody may be any more."""
    names = Resolver(server.lookup)
    server.answers["n1"] = ["10.0.0.1"]
    while not names._known:  # the thread of the lookup may take longer than anybody waits here
        with contextlib.suppress(OSError):
            await names.addresses("n1")
    server.open.clear()
    names.seen("10.0.0.9")
    found = [await names.addresses("n1") for _ in range(2)]

    assert sorted(found) == [["10.0.0.1", "10.0.0.9"], ["10.0.0.9", "10.0.0.1"]]


async def test_an_address_that_is_silent_does_not_hide_the_next(
    server: NameServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever calls gives up before it does: the next attempt begins with another one."""
    asked: list[str] = []

    async def connect(_: Any, address: str, port: int, **tls: None) -> Any:
        asked.append(address)
        await asyncio.sleep(60 + port)

    monkeypatch.setattr(resolver, "WAIT_S", 60)
    monkeypatch.setattr(asyncio.get_running_loop(), "create_connection", connect)
    server.answers["n1"] = ["10.0.0.1", "10.0.0.2"]
    dialer = Dialer()
    dialer._resolvers["n1"] = Resolver(server.lookup)
    for attempt in (1, 2):
        calling = asyncio.create_task(dialer.connect(asyncio.Protocol, "n1:7411"))
        while len(asked) < attempt:
            await asyncio.sleep(0.001)
        calling.cancel()
        await asyncio.wait({calling})

    assert asked == ["10.0.0.1", "10.0.0.2"]


async def test_thread_exhaustion_is_treated_like_a_dns_timeout(
    server: NameServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Any other error would end the link that asks, for good."""
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError("no thread")))

    with pytest.raises(OSError, match="no thread"):
        await Resolver(server.lookup).addresses("n1")


async def test_a_lookup_that_fails_leaves_no_cycle() -> None:
    """A container that is down has no name, and is asked for five times a second. A node never collects what is old."""
    threads: list[threading.Thread] = []
    errors: list[weakref.ref[OSError]] = []

    class NoSuchName(OSError):
        def __init__(self) -> None:
            errors.append(weakref.ref(self))

    def lookup(host: str) -> list[str]:
        threads.append(threading.current_thread())
        raise NoSuchName

    resolver = Resolver(lookup)
    gc.disable()
    try:
        for _ in range(2):
            with contextlib.suppress(OSError):
                await resolver.addresses("node-2")
            threads[-1].join()

        assert errors[0]() is None
    finally:
        gc.enable()
