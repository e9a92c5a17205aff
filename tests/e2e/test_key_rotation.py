"""A key is rotated under load, with one distribution of the access file."""

import asyncio
import json
import shutil
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from raftlock.client import Client, OutcomeUnknown, Unauthenticated
from tests.e2e.conftest import Cluster
from tests.e2e.gateway import HANG_S, Http, gateway
from tests.e2e.node import wait_until
from tests.e2e.test_tls import raftlock

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("key_rotation")]

OVERLAP = "25s"
"""Nodes take up to 11 s to load a file."""


def run(*arguments, **environment):
    result = raftlock(*map(str, arguments), "--json", **environment)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def test_no_request_fails_and_the_old_key_expires(tmp_path):
    master, key_file = tmp_path / "access.toml", tmp_path / "billing.apikey"
    master.touch()
    admin = run("access", "add", master, "ops", "--may", "members")["key"]
    link = run("access", "add", master, "gateway", "--may", "gateway", "--all-locks")["key"]
    run("access", "add", master, "billing", "--key-file", key_file)
    old, cluster = key_file.read_text().strip(), Cluster(tmp_path)
    *of_nodes, of_gateway = copies = [tmp_path / f"access-{n}.toml" for n in range(4)]
    for copy in copies:
        shutil.copy(master, copy)
    for node_id, copy in zip(cluster.ids, of_nodes, strict=True):
        cluster.environment[node_id] = {"RAFTLOCK_ACCESS": str(copy)}
    run("access", "add", of_gateway, "stray")
    done, requests = threading.Event(), Counter()

    def status(key=admin):
        return run("status", "--endpoints", ",".join(cluster.endpoints), RAFTLOCK_ACCESS_KEY=key)

    def loaded():
        return [one["fingerprint"] for one in status()["access"]["loaded"]]

    def load(name, lock_and_release):
        while not done.wait(0.005):
            lock_and_release(f"billing/{name}")
            requests[name] += 2

    def native(resource):
        with client.lock(resource):
            pass

    def over(url):
        def lock_and_release(resource):
            http = Http(url, bearer=key_file.read_text().strip())
            assert http.ask("/api/v1/locks/release", http.hold(resource))[0] == 200

        return lock_and_release

    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(5))
        stack.callback(cluster.stop_all)
        cluster.start_all()
        asyncio.run(cluster.leader())
        log, flags = tmp_path / "gateway.log", ("--access", of_gateway)
        separate = gateway(log, cluster.endpoints, *flags, RAFTLOCK_ACCESS_KEY=link)
        urls = {"node": cluster.http(1), "gateway": stack.enter_context(separate).ready().url}
        client, outdated = (
            stack.enter_context(Client(cluster.endpoints, request_timeout=HANG_S, **key))
            for key in ({"access_key_file": key_file}, {"access_key": old})
        )
        stack.callback(done.set)
        wait_until(lambda: len(loaded()) == 7)
        (warning,) = (one for one in status()["warnings"] if "access files differ" in one)
        assert (urls["gateway"].rpartition(":")[2] in warning, "node" in warning) == (True, False)
        assert {one["fingerprint"] for one in status(old)["access"]["loaded"]} == {"hidden"}

        held = client.acquire("billing/held", ttl=30)
        waits = [
            pool.submit(Http(url, bearer=old).acquire, "billing/held", wait=True)
            for url in urls.values()
        ]
        loads = [pool.submit(load, "native", native)]
        loads += [pool.submit(load, name, over(url)) for name, url in urls.items()]

        rotated = run("access", "rotate", master, "billing", "--overlap", OVERLAP)
        for copy in copies:
            shutil.copy(master, tmp_path / "next").replace(copy)
        wait_until(lambda: loaded() == [rotated["fingerprint"]] * 7)
        (tmp_path / "next").write_text(rotated["key"])
        (tmp_path / "next").replace(key_file)
        assert outdated.get("billing/held").token == held.token

        for waited in waits:
            code, body = waited.result(HANG_S)
            assert (code, "the API key has expired" in str(body)) == (401, True)
        wait_until(lambda: is_refused(outdated))
        before = requests.copy()
        wait_until(
            lambda: (
                len(requests - before - Counter(dict.fromkeys(before, 20))) == 3
                or any(one.done() for one in loads)
            )
        )
        done.set()
        for one in loads:
            one.result()
        assert [Http(url, bearer=old).acquire("billing/x")[0] for url in urls.values()] == [401] * 2
        assert client.get("billing/held").token == held.token
        held.release()
    print(dict(requests))  # noqa: T201


def is_refused(client):
    try:
        client.get("billing/held")
    except (Unauthenticated, OutcomeUnknown) as error:
        assert "the API key has expired" in str(error)
        # A request that is in flight when its connection closes has an unknown outcome.
        return isinstance(error, Unauthenticated)
    return False
