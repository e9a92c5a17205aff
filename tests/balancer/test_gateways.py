"""deploy/haproxy-gateways.cfg in front of a tier of gateways."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from raftlock.client import AuditQuestion
from tests.balancer.tier import GATEWAYS, Tier
from tests.e2e.conftest import free_ports
from tests.e2e.node import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("balancer")]

TERMS = {"ttl": 600, "clientId": "test"}
WAITS = {"blocking": True, "timeout": 600, **TERMS}


@pytest.fixture(scope="module")
def tier(tmp_path_factory, signer):
    with Tier() as running:
        running.start(tmp_path_factory.mktemp("tier"), signer)
        yield running


def acquire(tier, name, headers, source="127.0.0.7"):
    """Return the status of an acquire on a new connection."""
    with closing(tier.proxy.http(source)) as http:
        return http.post("acquire", headers, resourceId=name, **TERMS)[0]


def growth(tier, metric, label=""):
    """Return a function that says how much a metric has grown on each gateway."""
    before = tier.counts(metric, label)
    return lambda: [
        now - then for now, then in zip(tier.counts(metric, label), before, strict=True)
    ]


def test_callers_that_come_and_go_share_the_connections_to_the_gateways(tier):
    connections = growth(tier, "raftlock_http_connections")
    with ExitStack() as callers:
        for n in range(60):
            http = callers.enter_context(closing(tier.proxy.http()))
            assert (
                http.post("acquire", tier.bearer("ann"), resourceId=f"shared/{n}", **TERMS)[0]
                == 200
            )

        # One for the callers, and perhaps a health check or the previous scrape.
        assert max(connections()) <= 3


def test_each_jwt_is_verified_once_in_the_whole_tier(tier):
    verified = growth(tier, "raftlock_jwts_accepted_total", "verified")
    for n, headers in enumerate([tier.bearer(f"user{n}") for n in range(50)] * 3):
        assert acquire(tier, f"once/{n}", headers) == 200

    assert sum(verified()) == 50
    assert all(verified())


def test_requests_without_a_credential_are_spread(tier):
    answered = growth(tier, "raftlock_http_requests_total", "acquire")

    assert {acquire(tier, "anonymous", {}) for _ in range(50)} <= {401, 403}
    assert all(answered())


def test_one_busy_credential_spills_over_to_other_gateways(tier):
    headers, answered = tier.bearer("busy"), growth(tier, "raftlock_http_requests_total", "acquire")
    with tier.admin.lock("busy"):
        with ExitStack() as callers:
            for _ in range(30):
                http = callers.enter_context(closing(tier.proxy.http()))
                http.send("acquire", headers, resourceId="busy", **WAITS)
            wait_until(lambda: tier.admin.describe("busy").waiters == 30)
        wait_until(lambda: sum(answered()) == 30)

    assert max(answered()) <= 16


def test_callers_on_a_shared_connection_keep_their_identities_and_addresses(tier):
    callers = [(f"user{n}", f"127.0.0.{n}") for n in range(10, 22)]
    for name, address in callers:
        headers = tier.bearer(name) | {"X-Forwarded-For": "192.0.2.1"}
        assert acquire(tier, f"audited/{name}", headers, address) == 200
        assert acquire(tier, "anonymous", {}) in (401, 403)

    def audited():
        records = tier.admin.audit_records(AuditQuestion(prefix="audited/"))
        return [(one["principal"], one["address"].partition(":")[0]) for one in records]

    wait_until(lambda: len(audited()) >= len(callers))
    assert audited() == [(f"jwt:api:{name}", address) for name, address in callers]


def test_an_abandoned_wait_on_a_reused_connection_is_withdrawn(tier):
    headers = tier.bearer("ann")
    assert acquire(tier, "opens the connection", headers) == 200
    with tier.admin.lock("abandoned"):
        with closing(tier.proxy.http()) as http:
            http.send("acquire", headers, resourceId="abandoned", **WAITS)
            wait_until(lambda: tier.admin.describe("abandoned").waiters)
        wait_until(lambda: not tier.admin.describe("abandoned").waiters)

    assert tier.admin.get("abandoned") is None


def test_a_watch_streams(tier):
    with closing(tier.proxy.http()) as http:
        http.connection.request("GET", "/api/v1/watch?resource=watched", None, tier.bearer("ann"))
        with http.connection.getresponse() as stream:
            kinds = (line for line in stream if line.startswith(b"event: "))
            assert b"event: synced\n" in kinds
            tier.admin.acquire("watched").release()

            assert next(kinds) == b"event: granted\n"


def test_without_a_gateway_the_answer_states_an_outcome(tier, signer):
    with tier.new_proxy(signer, free_ports(3)) as proxy, closing(proxy.http()) as http:
        status, body = http.post("acquire", resourceId="nobody", **TERMS)

    assert (status, body["outcome"]) == (503, "unknown")


def restart(tier, number):
    wait_until(lambda: not tier.proxy.lists(f"gateway{number}"))
    tier.gateways[number] = tier.run_gateway(number)
    wait_until(lambda: tier.proxy.lists(f"gateway{number}"))


def test_a_request_that_a_killed_gateway_had_is_not_repeated(tier):
    headers, verified = tier.bearer("ann"), growth(tier, "raftlock_jwts_accepted_total", "verified")
    with tier.admin.lock("killed"), closing(tier.proxy.http()) as http:
        http.send("acquire", headers, resourceId="killed", **WAITS)
        wait_until(lambda: tier.admin.describe("killed").waiters)
        number = GATEWAYS[verified().index(1)]
        tier.gateways[number].kill()
        status, body = http.receive()
    restart(tier, number)

    assert (status, body["outcome"]) == (502, "unknown")


def test_a_killed_gateway_closes_a_connection_that_was_kept_alive(tier):
    headers, verified = tier.bearer("bob"), growth(tier, "raftlock_jwts_accepted_total", "verified")
    with closing(tier.proxy.http()) as http:
        assert http.post("acquire", headers, resourceId="kept alive", **TERMS)[0] == 200
        http.send("acquire", headers, resourceId="kept alive", **WAITS)
        wait_until(lambda: tier.admin.describe("kept alive").waiters)
        number = GATEWAYS[verified().index(1)]
        tier.gateways[number].kill()
        with pytest.raises(ConnectionError):
            http.receive()
    restart(tier, number)


def test_new_requests_avoid_a_killed_gateway_although_the_other_is_busier(tier, signer):
    with (
        tier.new_proxy(signer, tier.ports[:2] + free_ports(1)) as proxy,
        tier.admin.lock("crowded"),
        ExitStack() as callers,
    ):
        wait_until(lambda: not proxy.lists("gateway3"))
        waiting, later = (
            [callers.enter_context(closing(proxy.http())) for _ in range(20)] for _ in range(2)
        )
        for n, http in enumerate(waiting):
            http.send("acquire", tier.bearer(f"user{n}"), resourceId="crowded", **WAITS)
        wait_until(lambda: tier.admin.describe("crowded").waiters == len(waiting))
        tier.gateways[1].kill()
        wait_until(lambda: not tier.is_ready(1))
        statuses = {
            http.post("acquire", tier.bearer(f"user{n}"), resourceId=f"later/{n}", **TERMS)[0]
            for n, http in enumerate(later)
        }
    restart(tier, 1)

    assert statuses == {200}


def take_turns(tier, name, stop):
    """Take and release a lock until stopped, and return how often."""
    headers, count = tier.bearer(name), 0
    with closing(tier.proxy.http()) as http:
        while not stop.is_set():
            status, body = http.post("acquire", headers, resourceId=name, **WAITS)
            assert status == 200, body
            status, body = http.post(
                "release", headers, resourceId=name, lockToken=body["lockToken"]
            )
            assert (status, body["released"]) == (200, True), body
            count += 1
    return count


@pytest.mark.slow
def test_a_rolling_restart_of_the_gateways_fails_no_request(tier):
    stop, names = threading.Event(), ("own/1", "own/2", "own/3", "contended", "contended")
    with ThreadPoolExecutor(len(names) + 1) as pool:
        with tier.admin.lock("long wait"):
            load = [pool.submit(take_turns, tier, name, stop) for name in (*names, "long wait")]
            try:
                wait_until(lambda: tier.admin.describe("long wait").waiters)
                for number in GATEWAYS:
                    tier.gateways[number].terminate()
                    assert tier.gateways[number].wait(60) == 0
                    restart(tier, number)
            finally:
                stop.set()

        assert all(worker.result() for worker in load)
