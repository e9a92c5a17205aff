"""What the client's tests in simulated time share."""

import asyncio

import pytest

from raftlock.client import async_client
from raftlock.client.locking import acquiring, lock
from raftlock.client.net import dispatcher, reconnect, router


@pytest.fixture
def loop_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the client's clock be that of the simulated loop."""
    for module in (acquiring, async_client, reconnect, router, dispatcher, lock):
        monkeypatch.setattr(
            module, "client_now_us", lambda: int(asyncio.get_running_loop().time() * 1e6)
        )
