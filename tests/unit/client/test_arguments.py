"""What a client refuses by itself: each error names the argument, what was given and what is allowed. Nothing is sent."""

import asyncio
import enum
import getpass
import itertools
import os
import re
import socket
import struct
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from types import MappingProxyType
from typing import Any

import numpy as np
import pytest

from raftlock.client import AsyncClient, AuditQuestion, Claim, Client, Unavailable, arguments
from raftlock.client.net.connection import fetch_status, framed
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FakeNode

PORT = "is not host:port with a port from 1 to 65535; "
WAIT = "is not a number of seconds from 0 to 86400; use 0 not to wait, or math.inf to wait for ever"
TTL = "is not a number of seconds from 0.1 to 86400"
TOKEN = "is not an integer from 1 to 9007199254740991"
DAY = datetime(2026, 11, 25, tzinfo=UTC)


@pytest.fixture(scope="module")
def node() -> Iterator[FakeNode]:
    """A node that grants everything."""
    running = FakeNode()
    yield running
    running.close()


@pytest.fixture(scope="module")
def client(node: FakeNode) -> Iterator[Client]:
    """A client of it."""
    with Client([node.endpoint]) as running:
        assert running.check("a", 1)
        yield running


CALLS: dict[str, Callable[[Any], object]] = {
    "ttl: '10' " + TTL: lambda c: c.acquire("a", ttl="10"),
    "ttl: True " + TTL: lambda c: c.acquire("a", ttl=True),
    "wait: None " + WAIT: lambda c: c.acquire("a", wait=None),
    "wait: True " + WAIT: lambda c: c.acquire("a", wait=True),
    "wait: -1 is outside the range of 0 to 86400 seconds; use 0 not to wait": lambda c: c.acquire(
        "a", wait=-1
    ),
    "renew: 'no' is neither True nor False": lambda c: c.acquire("a", ttl=10, renew="no"),
    "resource: 5 is not text of 1 to 512 bytes": lambda c: c.acquire(5),
    "owner: 0 bytes": lambda c: c.acquire("a", owner=""),
    "metadata: keys and values must be text, not 'a': 1": lambda c: c.acquire(
        "a", metadata={"a": 1}
    ),
    "metadata: 65 pairs exceed the limit of 64": lambda c: c.acquire(
        "a", metadata={str(i): "" for i in range(65)}
    ),
    "claims: 0 given, but must be 1 to 64": lambda c: c.acquire([]),
    "claims: 65 given, but must be 1 to 64": lambda c: c.lock(map(str, itertools.count())),
    "claims: 'a' is named twice": lambda c: c.lock(["a", Claim("a", shared=True)]),
    "resource: b'a' is not text": lambda c: c.acquire(b"a"),
    "limit: 0 is not an integer from 1 to 1000000000": lambda c: c.acquire("a", limit=0),
    "limit: True is not an integer from 1 to": lambda _: Claim("a", limit=True),
    "weight: 9 is not an integer from 1 to 8, the limit": lambda c: c.lock("a", limit=8, weight=9),
    "weight: 2 requires a limit": lambda c: c.acquire("a", shared=True, weight=2),
    "limit: a shared lock has no limit": lambda c: c.acquire("a", shared=True, limit=2),
    "with a Claim, pass them to the Claim": lambda c: c.acquire(Claim("a"), shared=True),
    "shared: 1 is neither True nor False": lambda c: c.acquire("a", shared=1),
    "reentrant: 'no' is neither True nor False": lambda c: c.lock("a", reentrant="no"),
    "min_hold: 172800.0 is outside the range of 0 to 86400 seconds": lambda c: c.lock(
        "a", min_hold=timedelta(days=2)
    ),
    "wait: nan is outside the range of 0 to 86400": lambda c: c.lock("a", wait=float("nan")),
    "waiting: True requires an owner": lambda c: c.list(waiting=True),
    "entries_max: 0 is not an integer from 1 to": lambda c: c.describe("a", entries_max=0),
    "token: '5' " + TOKEN: lambda c: c.check("a", "5"),
    "token: None " + TOKEN: lambda c: c.release_token("a", None),
    "token: 0 " + TOKEN: lambda c: c.renew_token("a", 0),
    "stale: 'x' is not true or false": lambda c: c.get("a", stale="x"),
    "prefix: 5 is not a string": lambda c: c.list(prefix=5),
    "session: 'x' is not an integer": lambda c: c.list(session="x"),
    "list: pass at most one of prefix, owner, principal and session": lambda c: c.list(
        prefix="a", owner="b"
    ),
    "reason: 5 is not a string": lambda c: c.force_release("a", 5, reason=5),
    "since: 'today' is not a datetime": lambda c: c.audit_page(AuditQuestion(since="today")),  # type: ignore[arg-type]
    "until: 2026-11-25 00:00:00+00:00 is not later than since, 2026-11-25 00:00:00+00:00": lambda c: (
        c.audit_page(AuditQuestion(since=DAY, until=DAY))
    ),
    "node_id: 'x' is not an integer from 1 to 65535": lambda c: c.remove_member(
        "x", incarnation="i", reason="r"
    ),
}


@pytest.mark.parametrize("problem", CALLS)
def test_a_wrong_value_is_a_value_error(client: Client, node: FakeNode, problem: str) -> None:
    """It says which argument it is, what it was and what it may be; the cluster is not asked."""
    before = len(node.asked)

    with pytest.raises(ValueError, match=re.escape(problem)):
        CALLS[problem](client)
    assert len(node.asked) == before


@pytest.mark.parametrize(
    "ask",
    [
        lambda client, text: client.list(prefix=text),
        lambda client, text: client.list(owner=text),
        lambda client, text: client.audit_page(AuditQuestion(operation=text)),
        lambda client, text: client.remove_member(3, incarnation=text, reason="r"),
        lambda client, text: client.acquire("a", metadata={"a": text}),
    ],
    ids=["prefix", "owner", "audit", "members", "metadata"],
)
def test_lone_surrogate_fails_only_its_own_call(
    node: FakeNode, ask: Callable[[Client, str], object]
) -> None:
    """A string with a lone surrogate, which json.loads can produce, fails only the call that passed it.

    It cannot be encoded. Failing when the frame is built would stop the whole client and lose all its locks.
    """
    with Client([node.endpoint], request_timeout=60) as client:
        with pytest.raises(ValueError, match=re.escape(r"'\ud83d' is not UTF-8")):
            ask(client, "\ud83d")

        assert client.check("a", 1)


def test_a_ttl_is_changed_to_seconds_only(client: Client, node: FakeNode) -> None:
    """No ttl is none that a lease could be changed to: it is not sent, and the lock stays held."""
    lock = client.acquire("a", ttl=30)
    assert lock is not None
    with pytest.raises(ValueError, match=re.escape("ttl: None " + TTL)):
        lock.change_ttl(None)  # type: ignore[arg-type]

    assert (lock.held, node.seen(Op.CHANGE_TTL)) == (True, [])


@pytest.mark.parametrize(
    ("endpoints", "problem"),
    [
        (["http://127.0.0.1:7401"], "'http://127.0.0.1:7401' " + PORT + "write it without http://"),
        ("http://127.0.0.1:7401/,h:7401", "'http://127.0.0.1:7401/' " + PORT),
        ("127.0.0.1", "'127.0.0.1' " + PORT + "add the client port"),
        ("[::1]", "'[::1]' " + PORT + "add the client port"),
        ("::1", "'::1' " + PORT + "write an IPv6 address in brackets"),
        ("a:1;b:2", "'a:1;b:2' " + PORT + "'a:1;b' is neither a host name nor an IP address"),
        ("ann@h:1", "'ann@h:1' " + PORT + "'ann@h' is neither a host name"),
        ("h:7401/", "'h:7401/' " + PORT + "'7401/' is not a valid port"),
        ([("h", 1)], "('h', 1) " + PORT + "write it as a string"),
        (b"h:1", "b'h:1' is not a string or a list of host:port"),
        ([5], "5 " + PORT),
        (5, "5 is not a string or a list of host:port"),
        (" , ", "at least one host:port is required"),
    ],
)
@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_wrong_endpoints_are_refused_at_once(kind: Any, endpoints: Any, problem: str) -> None:
    """The address of a web page, one without a port, or no list at all: it says how an address is written."""
    with pytest.raises(ValueError, match=re.escape("endpoints: " + problem)):
        kind(endpoints)


@pytest.mark.parametrize(
    "given",
    [
        "a:1,[::1]:2",
        " a:1 , [::1]:2, ",
        "\ufeffa:1\r\n[::1]:2\r\n",
        "a:1\t[::1]:2\N{NO-BREAK SPACE}a:1",
        "a:01,::1:2",
        ["a:1", " [::1]:2\n", ""],
        ["a:1,[::1]:2"],
    ],
)
def test_endpoints_are_read_as_people_write_them(given: Any) -> None:
    """From a file, a variable, or a variable that the program has split at commas."""
    assert arguments.endpoints(given) == ["a:1", "[::1]:2"]


def test_an_access_key_may_be_the_text_of_its_file(node: FakeNode) -> None:
    """What an editor adds around a key is not part of it."""
    with Client([node.endpoint], access_key="\ufeffraftlock_abc\r\n") as client:
        client.check("a", 1)

    assert node.seen(Op.HELLO)[-1][5] == "raftlock_abc"


class Name(enum.StrEnum):
    REPORT = "report"


class OlderName(str, enum.Enum):  # noqa: UP042 - its str() is "OlderName.REPORT"
    REPORT = "report"


class Number(enum.IntEnum):
    SEVEN = 7


class Seconds(float):
    pass


@pytest.mark.parametrize(
    ("name", "number"), [(Name.REPORT, Number.SEVEN), (OlderName.REPORT, np.int64(7))]
)
def test_subclasses_of_text_and_numbers_stand_for_their_values(name: Any, number: Any) -> None:
    """Every call sends what it sends for the built-in types."""

    def sent(name: Any, number: Any, seconds: Any, mapping: Any) -> list[tuple[Any, ...]]:
        with closing(FakeNode()) as node, Client([node.endpoint], owner=name, access_key=name) as c:
            lock = c.acquire(name, ttl=seconds, wait=number, metadata=mapping({name: name}))
            assert lock is not None
            assert type(lock.resource) is str
            c.release_token(name, type(number + 0)(lock.token))
            c.check(name, number)
            c.get(name)
            c.renew_token(name, number)
            c.list(prefix=name)
            c.list(session=number)
            c.force_release(name, number, reason=name)
            c.audit_page(AuditQuestion(resource=name, token=number), limit=number)
            c.remove_member(number, incarnation=name, reason=name)
            c.change_setting(name, name, reason=name)
            own = (Op.OPEN_SESSION, Op.NODE_STATUS, Op.KEEP_ALIVE)
            return [(r[0], *r[2:]) for _, r in node.asked if r[0] not in own]

    assert sent(name, number, Seconds(600), MappingProxyType) == sent("report", 7, 600.0, dict)


def test_endpoints_may_be_one_string(node: FakeNode) -> None:
    """The form of RAFTLOCK_ENDPOINTS, with or without spaces after the commas."""
    with Client(f"{node.endpoint}, {node.endpoint}") as client:
        assert client.check("a", 1)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"session_ttl": "5"}, "session_ttl: '5' is not a number of seconds from 1 to 300"),
        ({"request_timeout": None}, "request_timeout: None is not a number of seconds from 0.1 to"),
        ({"owner": ""}, "owner: 0 bytes"),
        ({"tls": "ca.pem"}, "tls: ca.pem: No such file"),
        ({"tls": True}, "tls: True is not an ssl.SSLContext"),
    ],
)
def test_constructor_refuses_invalid_values(options: Any, problem: str) -> None:
    """Nor is an empty owner taken for none."""
    with pytest.raises(ValueError, match=re.escape(problem)):
        Client(["h:1"], **options)


def test_default_client_name_is_user_host_and_process(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As the command line is; a user id without a name is called by its number."""
    monkeypatch.setattr(getpass, "getuser", lambda: "ann")
    with Client([node.endpoint]) as client:
        client.acquire("named")

    def nameless() -> str:
        raise KeyError("uid not found")

    monkeypatch.setattr(getpass, "getuser", nameless)
    with Client([node.endpoint]) as client:
        client.acquire("nameless")

    here = f"{socket.gethostname()}:{os.getpid()}"
    owners = [request[6] for request in node.seen(Op.ACQUIRE)[-2:]]
    assert owners == [f"ann@{here}", f"uid-{os.getuid()}@{here}"]


@pytest.fixture(
    params=[
        b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n",
        framed([]),
        b"\0\0\0\1\xc0",
        b"\0\0\0\3\x92\0\7",
        framed([(0,), (1, 0, True)]),
    ],
    ids=["HTTP", "no message", "no array", "a number for a message", "half a hello"],
)
def wrong_port(request: pytest.FixtureRequest) -> Iterator[str]:
    """A port of something else, which answers a hello in its own way."""
    listener = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        while True:
            try:
                connection, _ = listener.accept()
            except OSError:
                return
            with connection:
                connection.recv(1_000)
                connection.sendall(request.param)

    thread = threading.Thread(target=serve)
    thread.start()
    yield f"127.0.0.1:{listener.getsockname()[1]}"
    listener.shutdown(socket.SHUT_RDWR)
    listener.close()
    thread.join()


async def test_wrong_port_is_reported_as_not_a_client_port(wrong_port: str) -> None:
    """The error says that the port is the wrong one, and the client goes on: another node may be the next to be asked."""
    async with AsyncClient([wrong_port], request_timeout=0.5) as client:
        with pytest.raises(Unavailable, match=f"{wrong_port}: this is not a raftlock client port"):
            await client.get("a")
    with pytest.raises(Unavailable, match=f"{wrong_port}: .*client port"):
        await fetch_status(wrong_port)


async def test_a_node_that_has_no_room_for_a_status_is_unavailable() -> None:
    """A leader with too many requests refuses that one too. Its hint was taken for a status, which ended `raftlock dev`."""

    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        frame: list[Any] = [1, (2, int(Status.OVERLOADED), False, 50, "queue")]
        writer.write(framed(frame))
        await reader.read(1)
        writer.close()

    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

        with pytest.raises(Unavailable, match=f"{address}: .*the status request: OVERLOADED"):
            await fetch_status(address)


async def test_resetting_port_is_reported_as_not_a_client_port() -> None:
    """A server that closes with a request unread resets the connection: that is told as its closing is."""

    async def reset(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1)
        at_once = struct.pack("ii", 1, 0)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, at_once)
        writer.transport.abort()

    async with await asyncio.start_server(reset, "127.0.0.1", 0) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

        with pytest.raises(Unavailable, match=f"{address}: it closed the connection .*client port"):
            await fetch_status(address)
