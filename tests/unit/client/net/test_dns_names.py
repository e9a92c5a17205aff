"""One DNS name for all nodes: a frozen node at its first address does not hide the others."""

import asyncio
import contextlib
import socket
from collections.abc import Iterator
from typing import Any

import pytest

from raftlock.client import AuditQuestion, Client
from raftlock.client.net.connection import fetch_status
from raftlock.client.net.node_pages import NodePages
from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FakeNode

FROZEN = "127.0.0.2"


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that grants everything."""
    with contextlib.closing(FakeNode()) as running:
        yield running


@pytest.fixture
def name(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """An endpoint whose first address accepts connections and never answers, and whose second is the node."""
    host, _, port = node.endpoint.rpartition(":")
    system = socket.getaddrinfo

    def lookup(name: str, *rest: Any, **named: Any) -> list[Any]:
        addresses = (FROZEN, host) if name == "locks.test" else (name,)
        return [found for address in addresses for found in system(address, *rest, **named)]

    with socket.create_server((FROZEN, int(port))):
        monkeypatch.setattr(socket, "getaddrinfo", lookup)
        yield f"locks.test:{port}"


def test_a_client_goes_on_to_the_next_address(name: str) -> None:
    """As it does when both addresses are written out."""
    with Client(name) as client:
        assert client.check("a", 1)


async def test_a_status_comes_from_the_next_address(name: str, node: FakeNode) -> None:
    """The node here never answers with a status: that it is asked is enough."""
    node.unanswered.add(Op.NODE_STATUS)
    asking = asyncio.create_task(fetch_status(name, timeout=30))
    await asyncio.to_thread(node.wait_for, Op.NODE_STATUS)

    assert asking.cancel()
    await asyncio.wait({asking})


def test_audit_pages_come_from_the_next_address(name: str) -> None:
    """They are fetched over a blocking connection of their own."""
    with contextlib.closing(NodePages(name, timeout_s=30)) as pages:
        assert pages.page(AuditQuestion()).complete
