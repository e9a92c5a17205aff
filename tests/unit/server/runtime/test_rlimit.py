"""A node and its gateway keep descriptors for their own files, and room for the requests that matter most."""

import pytest

from raftlock.gateways.cluster.budget import Priority, requests_max
from raftlock.server.config.connection_limits import default_limits
from raftlock.server.config.load import config_from
from raftlock.server.config.schema import ConfigError
from raftlock.server.runtime import rlimit
from raftlock_wire import limits


@pytest.mark.parametrize("connections", [16, 256, 572, 4_096, 20_000])
def test_each_priority_leaves_room_for_the_next(connections):
    most = requests_max(connections)

    assert 0 < most[Priority.WAIT] < most[Priority.ORDINARY] < most[Priority.HOLDER] < connections


@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("files", [600, 1_024, 4_096, 27_552])
def test_connections_leave_descriptors_for_files_and_handshakes(monkeypatch, files, tls):
    monkeypatch.setattr(rlimit, "file_limit", lambda: files)
    handshakes = 2 * rlimit.handshakes_max(files) if tls else 0
    clients = rlimit.clients_max(files=files, tls=tls)
    callers = 2 * rlimit.gateway_connections_max(ports=2, tls=tls)

    assert files - clients - handshakes - limits.PEER_CALLERS_MAX == 128
    assert files - callers - handshakes == rlimit.GATEWAY_FILES_OWN


@pytest.mark.parametrize(
    ("gib", "tls", "expected"),
    [(1, False, (20_000, 4_096)), (16, False, (209_715, 10_922)), (64, True, (119_837, 19_418))],
)
def test_the_default_limits_follow_from_memory(gib, tls, expected):
    assert default_limits(gib << 30, tls=tls) == expected


def test_settings_override_the_default_limits():
    values = {"node_id": 1, "data_dir": "/data", "connections_max": "300000"}

    most = config_from({**values, "http_connections_max": 256}).connection_limits(1 << 30)

    assert (most.clients, most.watches, most.http) == (300_000, 300_000, 256)
    with pytest.raises(ConfigError, match=r"http_connections_max: 255 .* use 256 or more"):
        config_from({**values, "http_connections_max": 255})
