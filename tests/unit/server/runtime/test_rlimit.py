"""Clients, HTTP and the node itself share what the process may open."""

import random

import pytest

from raftlock.gateways.cluster.budget import Priority
from raftlock.server.config.connection_limits import default_limits
from raftlock.server.config.load import config_from
from raftlock.server.config.schema import ConfigError
from raftlock.server.runtime import rlimit
from raftlock.server.runtime.rlimit import Descriptors, handshakes_max
from raftlock_wire import limits


def add_client(descriptors: Descriptors) -> bool:
    if descriptors.clients >= descriptors.clients_max:
        return False
    descriptors.clients += 1
    return True


def add_request(descriptors: Descriptors, priority: Priority) -> bool:
    if descriptors.http_requests >= descriptors.http_requests_max(priority):
        return False
    descriptors.http_requests += 1
    return True


@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("files", [600, 1_024, 4_096, 20_000, 27_552])
@pytest.mark.parametrize("share_of_clients", [0.0, 0.5, 1.0])
def test_each_priority_leaves_room_for_the_next(
    files: int, tls: bool, share_of_clients: float
) -> None:
    """In whatever order clients and long polls fill a node, and the node keeps descriptors for its own files."""
    descriptors = Descriptors(files=files, tls=tls)
    rng = random.Random(files)
    for _ in range(files):
        if rng.random() < share_of_clients:
            add_client(descriptors)
        else:
            add_request(descriptors, Priority.WAIT)
    while add_client(descriptors) or add_request(descriptors, Priority.WAIT):
        pass

    for priority in (Priority.ORDINARY, Priority.HOLDER):
        assert add_request(descriptors, priority)
        while add_request(descriptors, priority):
            pass
    assert descriptors.http_requests < descriptors.http_connections_max
    assert descriptors.clients > 0
    handshakes = 3 * handshakes_max(files) if tls else 0
    used = descriptors.clients + descriptors.http_connections_max + handshakes
    assert files - used - limits.PEER_CALLERS_MAX >= 128


def test_descriptors_go_to_the_port_that_uses_them() -> None:
    """Under a limit that is too low for both maximums, neither port keeps more than its reserve unused."""
    descriptors = Descriptors(files=20_000, tls=False)

    assert (
        descriptors.clients_max,
        descriptors.http_connections_max,
        descriptors.http_requests_max(Priority.WAIT),
    ) == (19_488, 4_096, 2_048)


@pytest.mark.parametrize("files", [256, 1_024, 4_096, 24_480])
def test_the_etcd_gateways_clients_leave_descriptors_for_its_connections_to_the_node(
    monkeypatch: pytest.MonkeyPatch, files: int
) -> None:
    """At worst each client needs a connection of its own."""
    monkeypatch.setattr(rlimit, "file_limit", lambda: files)

    clients = rlimit.gateway_connections_max(to_node=1_024, tls=True)

    assert files // 2 < clients + min(clients, 1_024) + rlimit.handshakes_max(files) < files


@pytest.mark.parametrize(
    ("gib", "tls", "expected"),
    [(1, False, (20_000, 4_096)), (16, False, (209_715, 10_922)), (64, True, (119_837, 19_418))],
)
def test_the_default_limits_follow_from_memory(gib, tls, expected):
    most = default_limits(gib << 30, tls=tls)
    descriptors = Descriptors(files=1 << 20, tls=tls, most=most)

    assert (descriptors.clients_max, descriptors.http_connections_max) == expected


def test_settings_override_the_default_limits():
    values = {"node_id": 1, "data_dir": "/data", "connections_max": "300000"}

    most = config_from({**values, "http_connections_max": 256}).connection_limits(1 << 30)

    assert (most.clients, most.watches, most.http, most.http_watches) == (300_000, 300_000, 256, 64)
    assert Descriptors(files=1 << 20, tls=False, most=most).http_requests_max(Priority.WAIT) == 128
    with pytest.raises(ConfigError, match=r"http_connections_max: 255 .* use 256 or more"):
        config_from({**values, "http_connections_max": 255})
