"""Shards with TLS and an access file, whose nodes each run release 0.2.0 or this tree."""

import argparse
import asyncio
import json
import os
import signal
from contextlib import closing
from pathlib import Path

import pytest

from bench.commands.against import commit_of, importing, source_of
from raftlock.client import Client
from raftlock.locks.versions import KNOWN
from raftlock.replica.access.principals import digest_of
from raftlock.transport.tls import calling
from tests import issuer
from tests.balancer.conftest import is_ready, settings
from tests.balancer.haproxy import HOST, Http
from tests.e2e.conftest import free_ports
from tests.e2e.node import events, log_of, wait_until
from tests.e2e.processes import start, start_program
from tests.e2e.shard_set import ShardSet
from tests.e2e.web.conftest import KEYS, RULES
from tests.pem import Signer

OLD_COMMIT = "95c1ab01"
ADMIN = '[[allow]]\nwho = ["ops"]\nmay = ["members"]'


@pytest.fixture(scope="package")
def old_source():
    if checkout := os.environ.get("RAFTLOCK_TEST_OLD_SOURCE"):
        yield Path(checkout).resolve()
        return
    try:
        commit = commit_of(OLD_COMMIT)
    except argparse.ArgumentTypeError, OSError:
        pytest.skip(f"git does not have {OLD_COMMIT}, and RAFTLOCK_TEST_OLD_SOURCE is not set")
    with source_of(commit) as source:
        yield source


class Caller:
    """A connection with a credential. It retries nothing."""

    def __init__(self, http: Http, bearer: str = KEYS["ops"]) -> None:
        self._http, self._headers = http, {"Authorization": f"Bearer {bearer}"}
        self.close, self.receive = http.close, http.receive

    def send(self, operation, name, key=None, **body):
        headers = self._headers | ({"Idempotency-Key": key} if key else {})
        terms = {"clientId": "test", "ttl": 600} if operation == "acquire" else {}
        self._http.send(operation, headers, resourceId=name, **terms | body)

    def post(self, operation, name, key=None, **body):
        self.send(operation, name, key, **body)
        return ok(self.receive())

    def get(self, path, headers=None):
        self._http.connection.request("GET", path, headers=self._headers | (headers or {}))
        return ok(self.receive())

    def events(self, path):
        """Yield the events of a watch."""
        self._http.connection.request("GET", path, headers=self._headers)
        for line in self._http.connection.getresponse():
            if line.startswith(b"data: "):
                yield json.loads(line.removeprefix(b"data: "))


def ok(response):
    status, body = response
    assert status == 200, body
    return body


class Site(ShardSet):
    """Clusters that begin on the old release. A single one is not sharded."""

    def __init__(self, folder, old_source, sizes):
        super().__init__(folder, count=len(sizes), nodes=max(sizes))
        self._old_source = old_source
        self.signer, self.issuer = Signer(folder, "members"), issuer.Signer()
        (folder / "jwks.json").write_text(issuer.jwks(self.issuer))
        keys = [f'{name} = "sha256:{digest_of(key)}"' for name, key in KEYS.items()]
        (folder / "access.toml").write_text("\n".join(["[keys]", *keys, RULES, ADMIN]))
        self.etcd_ports = dict(enumerate(free_ports(sizes[0]), 1))
        self.old = set()
        """The (shard, node ID) of the nodes on the old release."""
        for shard, size in zip(self.shards, sizes, strict=True):
            shard.ids, shard.tls = shard.ids[:size], self.signer.caller("operator")
            shard.starter = self._start_old
            for i in shard.ids:
                self.old.add((shard, i))
                if len(sizes) == 1:
                    shard.environment[i].clear()
                shard.environment[i] |= settings(self.signer, i)
                shard.environment[i]["RAFTLOCK_ACCESS"] = str(folder / "access.toml")
        for i, port in self.etcd_ports.items():
            self.shards[0].environment[i]["RAFTLOCK_ETCD_ADDRESS"] = f"{HOST}:{port}"
        self.nodes = [(shard, i) for shard in self.shards for i in shard.ids]

    def _start_old(self, arguments, *, log, environment):
        return start_program(
            arguments, log=log, environment=environment | importing(self._old_source)
        )

    def wait_until_joined(self):
        wait_until(lambda: all(is_ready(*node) for node in self.nodes))

    def upgrade(self, shard, node_id):
        """Restart a node on this tree, as docs/operations.md says."""
        self.restart(shard, node_id, start)
        self.old.discard((shard, node_id))

    def restart(self, shard, node_id, starter=None):
        shard.signal(node_id, signal.SIGTERM)
        assert shard.processes[node_id].wait(60) == 0
        shard.starter = starter or self._start_old
        shard.start(node_id)
        wait_until(lambda: is_ready(shard, node_id))

    def lead(self, shard, node_id):
        asyncio.run(shard.leader())
        with Client(shard.endpoints, tls=shard.tls, access_key=KEYS["ops"]) as client:
            client.shard(self.shards.index(shard)).transfer_leader(node_id, reason="a test")

    def caller(self, shard, node_id, bearer=KEYS["ops"]):
        """Connect to a node directly."""
        port = int(shard.http(node_id).rpartition(":")[2])
        return closing(Caller(Http(port, calling(self.signer.ca)), bearer))

    def has_switched(self, shard):
        """Return whether every node of a shard has switched to the latest version."""
        logged = (events(log_of(shard, i), "version_raised") for i in shard.ids)
        return all(max(KNOWN) in [event["version"] for event in found] for found in logged)


@pytest.fixture
def site(request, tmp_path, old_source):
    """The parameter has the number of nodes of each shard."""
    running = Site(tmp_path, old_source, request.param)
    try:
        running.start_all()
        yield running
        logs = "".join(log_of(*node) for node in running.nodes)
        assert [line for line in logs.splitlines() if "Traceback" in line or "bad_" in line] == []
    finally:
        running.stop_all()
