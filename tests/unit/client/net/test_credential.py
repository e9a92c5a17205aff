"""When a client asks for a new token, and what it does with a bad one, in simulated time."""

import asyncio
import os

import pytest

from raftlock.client import AsyncClient
from raftlock.client.access_keys import KeyFile
from raftlock.client.net import credential
from raftlock_wire.messages import TOKEN_EXPIRES_IN, Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FarNode, client_of
from tests.unit.replica.simulated import run

pytestmark = pytest.mark.usefixtures("loop_time")


@pytest.fixture(autouse=True)
def without_threads(monkeypatch):
    async def call(work, _name):
        return work()

    monkeypatch.setattr(credential, "in_thread", call)
    monkeypatch.setattr(
        credential, "client_now_us", lambda: asyncio.get_running_loop().time() * 1e6
    )


class Issuing(FarNode):
    """Accepts each token that is not `refused` for 80 s. `function` gives `tokens` in turn."""

    def __init__(self, *tokens):
        super().__init__(round_trip_s=0.001)
        self.tokens, self.sent, self.refused = list(tokens), [], {"bad"}

    def function(self):
        if isinstance(token := self.tokens.pop(0), Exception):
            raise token
        return token

    def answer(self, request):
        if request[0] != Op.HELLO:
            return super().answer(request)
        self.sent.append(request[5])
        if request[5] in self.refused:
            return (int(Status.UNAUTHENTICATED), False, "the token has expired")
        return (*super().answer(request)[:-1], {TOKEN_EXPIRES_IN: 80_000})

    def client(self):
        client = client_of(self)
        client._router.first.link.credential = credential.Credential(self.function)
        return client


def test_a_connection_is_left_only_for_one_that_the_node_has_accepted():
    node = Issuing("one", OSError("down"), "bad", "two\n")

    async def main():
        async with node.client() as client:
            lock, first = await client.acquire("r", ttl=1), client._router.first.link.wire
            await asyncio.sleep(65)
            assert (node.sent, client._router.first.link.wire) == (["one", "bad"], first)
            await asyncio.sleep(10)
            assert (node.sent, first.lost.done(), lock.held) == (["one", "bad", "two"], True, True)

    run(main)


def test_reconnecting_asks_only_if_the_token_is_refused_and_fails_no_call():
    node = Issuing("one", "two")

    async def main():
        async with node.client() as client:
            for refused in ("", "", "one"):
                node.refused.add(refused)
                node.hang_up()
                assert await client.check("r", 1)

    run(main)
    assert node.sent == ["one", "one", "one", "two"]


def test_a_file_keeps_its_last_key_and_a_pipe_is_read_once(tmp_path):
    (path := tmp_path / "token").write_text("one")
    file, seen = KeyFile(str(path), "test"), []
    for text in ("", "\ufefftwo\r\n"):
        path.write_text(text)
        seen.append(file())
    path.unlink()
    os.mkfifo(path)

    assert [*seen, file()] == ["one", "two", "two"]


def test_a_token_in_place_of_its_path_is_not_quoted():
    with pytest.raises(ValueError, match=r"^access_key_file: expected a path, not a key: [\w ]+$"):
        AsyncClient(access_key_file="eyJa.b.c")
