"""The manual's steps for replacing a lost shard and for changing the count, on real processes."""

import json
import os
import shlex
from pathlib import Path
from string import Template
from tempfile import mkdtemp

import pytest

from raftlock.client import Client, Unavailable
from raftlock_wire.shards import shard_of
from tests.docs.test_blocks import ROOT, blocks_of
from tests.e2e.conftest import Cluster
from tests.e2e.node import wait_until
from tests.e2e.processes import start

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

NAMES = [f"order:{n}" for n in range(12)]
FAR_AHEAD = 1 << 52


def steps(title):
    """Return the commands in a section of the manual, by subcommand."""
    page = (ROOT / "docs/backups.md").read_text()
    section = page.partition(f"### {title}\n")[2].partition("\n#")[0].replace("\n   ", "\n")
    texts = [block.text.replace("\\\n", "") for block in blocks_of("", section)]
    return {words[1]: words[1:] for words in map(shlex.split, texts)}


REPLACE = steps("Replace a lost shard")
RESIZE = steps("Change the number of shards")


class Service:
    """One-node shards. Shard K always has the same addresses, as in a recovery in place."""

    def __init__(self, folder):
        self.folder = folder
        self.places = [Cluster(folder) for _ in range(3)]
        self.count, self.data, self.backup = 1, {}, None
        self.places[0].ids = (1,)
        self.places[0].start_all()

    def command(self, words, shard=0):
        place = self.places[shard]
        variables = {
            "BACKUP": self.backup,
            "SHARD": shard,
            "COUNT": self.count,
            "DATA": self.data.get(shard),
            "PEER": place.peer(1),
            "CLIENT": place.endpoint(1),
            "SHARD_PEERS": ";".join(one.peer(1) for one in self.places[: self.count]),
            "LONGEST_TTL": "10m",
        }
        return [Template(word).substitute(variables) for word in words]

    def run(self, words, *flags, shard=0, code=0):
        """Run a step against shard 0's address. Return its JSON."""
        environment = {**os.environ, "RAFTLOCK_ENDPOINTS": self.places[0].endpoint(1), "RAFTLOCK_TIMEOUT": "1m"}  # fmt: skip
        with (out := self.folder / "out").open("wb") as log:
            arguments = [*self.command(words, shard), *map(str, flags), "--json"]
            ended = start(arguments, log=log, environment=environment).wait(timeout=120)
        assert ended == code, out.read_text()
        return json.loads(next(line for line in out.read_text().splitlines() if line.startswith("{")))  # fmt: skip

    def fails(self, words, why):
        """Check that a step finds a shard unavailable. A stalled machine may give another reason first."""
        wait_until(lambda: why in self.run(words, "--timeout", "300ms", code=69)["error"])

    def recover(self, section, shard, *flags, code=0):
        self.data[shard] = Path(mkdtemp(dir=self.folder)) / "data"
        return self.run(section["recover"], *flags, shard=shard, code=code)

    def serve(self, section, shard):
        place = self.places[shard]
        words = self.command(section["server"], shard)
        if self.count == 1:
            words = words[: words.index("--shard")]
        words += ["--http", place.http(1).removeprefix("http://"), "--segment-size", str(place.segment_size)]  # fmt: skip
        with (self.folder / "node-1.log").open("ab") as log:
            place.processes[1] = start(words, log=log, environment=os.environ)
        wait_until(lambda: (status := place.status(1)) and status.healthy)

    def save(self, name):
        self.backup = self.folder / name
        return self.run(RESIZE["backup"])

    def waits(self):
        """Return whether each shard is waiting out old leases, once all have joined their set."""

        def statuses():
            return [place.status(1) for place in self.places[: self.count]]

        found = []

        def have_joined():
            found[:] = statuses()
            return all(
                one and (one.set_id or self.count == 1) and not one.unconfirmed for one in found
            )

        wait_until(have_joined)
        return [status.refuses_ms > 0 for status in found]

    def rebuild(self):
        """Recover and start each shard in turn, check that none grants a lock, and end the wait."""
        for shard in range(self.count):
            self.recover(RESIZE, shard)
            self.serve(RESIZE, shard)
        assert self.waits() == [True] * self.count
        for shard in range(self.count):
            self.assert_refuses(shard)
        self.run(RESIZE["shorten-wait"])

    def assert_refuses(self, shard):
        name = next(name for name in NAMES if shard_of(name, self.count) == shard)

        def is_refused():
            with (
                Client([self.places[shard].endpoint(1)], request_timeout=0.3) as client,
                pytest.raises(Unavailable) as failed,
            ):
                client.acquire(name, ttl=10)
            return "restore" in str(failed.value)

        # On a busy machine the short timeout may pass before the node has given its reason.
        wait_until(is_refused)


@pytest.fixture
def service(tmp_path):
    running = Service(tmp_path)
    yield running
    for place in running.places:
        place.stop_all()
    assert "Traceback" not in (tmp_path / "node-1.log").read_text()


def test_tokens_grow_from_one_shard_to_two_to_three_and_back(service):
    first, second, third = service.places
    history = []
    with Client([first.endpoint(1)], request_timeout=60) as client:

        def take_tokens():
            locks = [client.acquire(name, ttl=600) for name in NAMES]
            history.append([lock.token for lock in locks])
            for lock in locks:
                lock.release()

        take_tokens()
        client.change_setting("sessions_max", 4_321, reason="to be inherited")
        service.save("one.backup")
        first.kill(1)
        service.count = 2
        service.rebuild()
        take_tokens()

        # Shard 1 is lost, and comes back with its counter far ahead. Shard 0 keeps its lock.
        service.save("two.backup")
        held = client.acquire(next(f"held:{n}" for n in range(9) if shard_of(f"held:{n}", 2) == 0), ttl=600)  # fmt: skip
        running = service.recover(REPLACE, 1, code=1)["error"]
        second.kill(1)
        service.fails(["backup", f"{service.folder}/partial"], "shard 1: no node could be reached")
        service.recover(REPLACE, 1, "--token-floor", FAR_AHEAD)
        service.serve(REPLACE, 1)
        service.fails([*RESIZE["shorten-wait"], "--endpoints", second.endpoint(1), "--shard", "1"], "not joined")  # fmt: skip
        service.run(REPLACE["shards"], shard=1)
        assert service.waits() == [False, True]
        service.assert_refuses(1)
        service.run(RESIZE["shorten-wait"], "--shard", 1)
        take_tokens()
        assert client.check(held.resource, held.token)

        # The operator tries to recover the shards one by one.
        saved = service.save("far.backup")
        first.kill(1)
        service.count = 3
        forgotten = service.recover(RESIZE, 0, code=1)["error"]
        assert not service.data[0].exists()
        second.kill(1)
        service.rebuild()
        take_tokens()

        service.save("three.backup")
        first.kill(1)
        second.kill(1)
        service.count = 1
        last = service.recover(RESIZE, 0, code=1)["error"]
        third.kill(1)
        service.rebuild()
        take_tokens()
        settings = client.settings()

    for tokens in zip(*history, strict=True):
        assert list(tokens) == sorted(set(tokens))
    assert [shard["token"] > FAR_AHEAD for shard in saved["shards"]] == [False, True]
    assert min(history[3]) > saved["shards"][1]["token"]
    assert f"old shard 1 is still running at {second.peer(1)}" in running
    assert "old shard 1 is still running" in forgotten
    assert "old shard 2 is still running" in last
    assert not (service.folder / "partial").exists()
    assert settings["sessions_max"] == 4_321
