"""A rolling upgrade from 0.2.0 behind HAProxy, under HTTP load. No client retries, and no request may fail."""

import base64
import itertools
import json
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from tests.balancer.haproxy import SHARDED, SHIPPED, HaProxy, Http
from tests.e2e.node import wait_until
from tests.e2e.web.conftest import KEYS
from tests.upgrade.conftest import Caller, ok

WAIT = {"blocking": True, "timeout": 50}
PAUSE_S = 0.02
"""Between a client's rounds, so that the load leaves the nodes enough CPU time to start."""
ROUNDS_PER_CONNECTION = 5
"""HAProxy keeps a connection on its node, so only new ones reach a node that has come back."""


class Run:
    """The clients of one upgrade, and what they have seen."""

    def __init__(self, site, proxy):
        self.site, self.proxy = site, proxy
        self.stop = threading.Event()
        self._mutex = threading.Lock()
        self.counts = Counter()
        self._holders, self._last_tokens = {}, Counter()
        self._first_tokens = {}
        """By (name, bearer): the token that an old node gave to the key that equals the name."""
        self.etcd_nodes, self.etcd_mutex = list(site.etcd_ports), threading.Lock()
        self.jwt = site.issuer.token(ttl=3_600)

    def count(self, *kinds):
        with self._mutex:
            self.counts.update(kinds)

    def names(self, stem):
        return [self.site.name_on(number, stem) for number in range(len(self.site.shards))]

    def balanced(self, bearer=KEYS["ops"]):
        return closing(Caller(self.proxy.http(), bearer))

    def hold(self, caller, name, token):
        """Use a grant and release it. Nobody else may be granted the name until the release is sent."""
        with self._mutex:
            assert self._holders.setdefault(name, token) == token > self._last_tokens[name]
            self._last_tokens[name] = token
        assert caller.post("renew", name, lockToken=token)["lockToken"] == token
        assert caller.get(f"/api/v1/locks/{name}")["lockToken"] == token
        del self._holders[name]
        if not caller.post("release", name, lockToken=token)["released"]:
            # A gateway repeats a release whose answer was lost. Then its first attempt must have ended the grant.
            path = f"/api/v1/audit?resource={name}&token={token}&operation=release"
            wait_until(lambda: "OK" in [one["status"] for one in caller.get(path)["records"]])
        self.count("renewals", "reads", "releases")

    # Continuous load

    def lock_in_turn(self, name, bearer, *, keyed, terms):
        keys = (f"{threading.get_ident()}/{n}" if keyed else None for n in itertools.count())
        while not self.stop.is_set():
            with self.balanced(bearer) as caller:
                for key in itertools.islice(keys, ROUNDS_PER_CONNECTION):
                    token = caller.post("acquire", name, key, **terms)["lockToken"]
                    self.count(("keyed " * keyed) + ("blocking " * bool(terms)) + "acquires")
                    self.hold(caller, name, token)
                    self.stop.wait(PAUSE_S)

    def repeat_keys(self):
        """Also keeps the keys from being forgotten."""
        while not self.stop.wait(10 * PAUSE_S):
            for (name, bearer), token in list(self._first_tokens.items()):
                with self.balanced(bearer) as caller:
                    assert caller.post("acquire", name, name)["lockToken"] == token
                self.count("repeated keys")

    def write_to_etcd(self):
        """etcd's clients fail over by themselves, so the node that is being replaced is left out.

        So are the moments when a leader of 0.2.0 hands over, which can leave a write with an unknown outcome.
        """
        body = json.dumps({"key": base64.b64encode(b"key").decode(), "value": ""})
        revision = 0
        for turn in itertools.takewhile(lambda _: not self.stop.wait(PAUSE_S), itertools.count()):
            with self.etcd_mutex:
                if not self.etcd_nodes:
                    continue
                port = self.site.etcd_ports[self.etcd_nodes[turn % len(self.etcd_nodes)]]
                with closing(Http(port, self.proxy.tls)) as http:
                    headers = {"Authorization": KEYS["ops"]}
                    http.connection.request("POST", "/v3/kv/put", body, headers)
                    before, revision = revision, int(ok(http.receive())["header"]["revision"])
            assert revision > before
            self.count("etcd writes")

    # At each step

    def use_keys_on_an_old_node(self, stem):
        node = next(node for node in self.site.nodes if node in self.site.old)
        for who, bearer in (("key", KEYS["ops"]), ("jwt", self.jwt)):
            with self.site.caller(*node, bearer) as caller:
                for name in self.names(f"first-{who}-{stem}"):
                    self._first_tokens[name, bearer] = caller.post("acquire", name, name)[
                        "lockToken"
                    ]
                    self.count("keyed acquires")

    def check_every_node(self):
        for node, bearer in itertools.product(self.site.nodes, (KEYS["ops"], self.jwt)):
            with self.site.caller(*node, bearer) as caller:
                for (name, whose), token in self._first_tokens.items():
                    if whose == bearer:
                        assert caller.post("acquire", name, name)["lockToken"] == token
                        self.count("repeated keys")
                listed = caller.get("/api/v1/locks?prefix=first-")["locks"]
                assert len(listed) == len(self._first_tokens)
                self.count("reads")

    def upgrade(self, shard, node_id, *, leads=False):
        """Replace a node while callers wait through every node, and then let each have its turn."""
        site, number = self.site, self.site.shards.index(shard)
        with ThreadPoolExecutor(2 * len(site.nodes)) as pool, ExitStack() as stack:
            waits = []
            for name_shard, name in enumerate(self.names(f"wait-{number}-{node_id}")):
                # When a node of 0.2.0 stops, it leaves a keyed wait for another shard without a response.
                has_keys = name_shard == number
                with self.balanced() as caller:
                    token = caller.post("acquire", name)["lockToken"]
                    stack.callback(self._release, name, token)
                    for n in range(len(site.nodes)):
                        key = f"{name}/{n}" if has_keys and n % 2 else None
                        waits.append(pool.submit(self._wait, name, key))
                    path = f"/api/v1/locks/{name}"
                    wait_until(lambda path=path: caller.get(path)["waiters"] == len(site.nodes))
            with self.etcd_mutex:
                self.etcd_nodes = [
                    i for i in site.etcd_ports if number or not (leads or i == node_id)
                ]
            site.upgrade(shard, node_id)
            wait_until(lambda: self.proxy.is_up(node_id, number if len(site.shards) > 1 else None))
        for wait in waits:
            wait.result()
        with self.etcd_mutex:
            self.etcd_nodes = list(site.etcd_ports)

    def _wait(self, name, key):
        with self.balanced() as caller:
            self.hold(caller, name, caller.post("acquire", name, key, **WAIT)["lockToken"])
        self.count("waits across a restart")

    def _release(self, name, token):
        with self.balanced() as caller:
            self.hold(caller, name, token)
        self.count("acquires")


@pytest.mark.parametrize("site", [[3], [3, 3]], ids=["one cluster", "two shards"], indirect=True)
def test_a_rolling_upgrade_fails_no_request(site):
    first, *others = site.shards
    with (
        HaProxy(first, site.signer, SHARDED if others else SHIPPED, others) as proxy,
        ThreadPoolExecutor(16) as pool,
    ):
        run = Run(site, proxy)
        load = [pool.submit(run.repeat_keys), pool.submit(run.write_to_etcd)]
        for stem, bearer, keyed, terms in (
            ("own", KEYS["ops"], False, {}),
            ("own-keyed", run.jwt, True, {}),
            ("shared", KEYS["ops"], True, WAIT),
            ("shared", KEYS["ops"], False, WAIT),
            ("shared", run.jwt, False, WAIT),
        ):
            for name in run.names(stem):
                load.append(pool.submit(run.lock_in_turn, name, bearer, keyed=keyed, terms=terms))
        try:
            for number, shard in enumerate(site.shards):
                with run.etcd_mutex:
                    site.lead(shard, 3)
                run.use_keys_on_an_old_node(f"{number}a")
                run.upgrade(shard, 1)
                run.check_every_node()
                # Old followers of an upgraded leader, and then the reverse again.
                with run.etcd_mutex:
                    site.lead(shard, 1)
                run.check_every_node()
                run.upgrade(shard, 2)
                site.lead(shard, 3)
                run.use_keys_on_an_old_node(f"{number}b")
                run.check_every_node()
                assert not site.has_switched(shard)
                run.upgrade(shard, 3, leads=True)
                wait_until(lambda shard=shard: site.has_switched(shard))
                run.check_every_node()
        finally:
            run.stop.set()
            for client in load:
                client.result()

    counts = ", ".join(f"{count} {kind}" for kind, count in sorted(run.counts.items()))
    print(f"{run.counts.total()} requests, 0 failed: {counts}")  # noqa: T201 - for `make upgrade-test`
    assert len(run.counts) == 10
