"""A network partition between real nodes, made with TCP proxies so that it needs no root."""

import asyncio
import time

import pytest

from chaos.proxies import ProxyNetwork
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.e2e.conftest import Cluster
from tests.e2e.node import wait_until
from tests.e2e.raw import RawClient

pytestmark = pytest.mark.e2e

TTL_MS = 3_000


@pytest.fixture
def network():
    proxies = ProxyNetwork((1, 2, 3))
    proxies.up()
    yield proxies
    proxies.down()


@pytest.fixture
def proxied(network, tmp_path):
    """Three nodes that reach each other only through the proxies."""
    cluster = Cluster(tmp_path)
    for node_id in cluster.ids:
        at = network.addresses(node_id)
        cluster.place(node_id, [int(a.rpartition(":")[2]) for a in (at.client, at.peer, at.http)])
        cluster.environment[node_id]["RAFTLOCK_LISTEN_HOST"] = at.listen_host
    try:
        cluster.start_all()
        yield cluster
    finally:
        cluster.stop_all()


def test_a_partitioned_leader_grants_nothing_and_the_majority_takes_over(network, proxied):
    old = asyncio.run(proxied.leader())
    others = [i for i in proxied.ids if i != old]
    with RawClient(proxied.endpoint(old)) as ann:
        session = ann.ask_until_final(Op.OPEN_SESSION, b"a" * 16, 300_000)[2]
        asked_at = time.monotonic()
        token = ann.ask_until_final(Op.ACQUIRE, session, 0, 1, "r", "ann", TTL_MS, 0, None)[3]

        network.drop([*((old, i) for i in others), *((i, old) for i in others)])
        in_the_minority = {
            ann.ask(Op.RENEW, [["r", token]])[2][0][0],
            ann.ask(Op.ACQUIRE, session, 1, 1, "free", "ann", TTL_MS, 0, None)[0],
            ann.ask(Op.CHECK, "r", token)[0],
        }

    with RawClient(proxied.endpoint(asyncio.run(proxied.leader(other_than=old)))) as bob:
        session = bob.ask_until_final(Op.OPEN_SESSION, b"b" * 16, 300_000)[2]
        wait_until(lambda: bob.ask_until_final(Op.CHECK, "r", token)[0] == Status.NOT_HELD)
        held_for_s = time.monotonic() - asked_at
        granted = bob.ask_until_final(Op.ACQUIRE, session, 0, 1, "r", "bob", 300_000, 0, None)

    network.heal()
    with RawClient(proxied.endpoint(old)) as anybody:
        after_healing = [anybody.ask_until_final(Op.CHECK, "r", t)[0] for t in (token, granted[3])]

    assert in_the_minority <= {Status.NO_QUORUM, Status.UNKNOWN}
    assert held_for_s >= TTL_MS / 1_000
    assert (granted[0], granted[3] > token) == (Status.OK, True)
    assert after_healing == [Status.NOT_HELD, Status.OK]
