"""Which configurations let anybody in, and which advertise an address that may lead elsewhere."""

import itertools
from typing import Any

import pytest

from raftlock.server.config.exposure import check_exposure, mismatches, open_ports
from raftlock.server.config.load import ServerConfig, config_from
from raftlock.server.config.schema import ConfigError
from raftlock_wire.ids import NodeId
from raftlock_wire.membership import Member

CLIENT, PEER, HTTP = "client_address", "peer_address", "http_address"
ETCD = "etcd_address"
PORTS = {CLIENT: 7401, PEER: 7411, HTTP: 7421, ETCD: 2379}
TLS = {"tls_cert": "c", "tls_key": "k", "tls_ca": "a"}


def config_with(**values: Any) -> ServerConfig:
    return config_from({"node_id": 1, "data_dir": "x", **values})


def starts(**values: Any) -> bool:
    config = config_with(**values)
    try:
        check_exposure(config)
    except ConfigError:
        return False
    return True


@pytest.mark.parametrize(
    ("security", "guarded"),
    [
        ({}, set()),
        ({"access": "f"}, {CLIENT, HTTP, ETCD}),
        (TLS, {PEER}),
        ({**TLS, "access": "f"}, {CLIENT, PEER, HTTP, ETCD}),
        ({**TLS, "tls_client_ca": "f"}, {CLIENT, PEER, HTTP, ETCD}),
    ],
)
def test_every_port_beyond_loopback_needs_authentication(
    security: dict[str, str], guarded: set[str]
) -> None:
    """For each set of exposed ports; `insecure` starts them all."""
    for count in range(len(PORTS) + 1):
        for exposed in itertools.combinations(PORTS, count):
            values = {**security, **{name: f"10.0.0.1:{PORTS[name]}" for name in exposed}}

            assert starts(**values) == (set(exposed) <= guarded), exposed
            assert starts(**values, insecure=True)


@pytest.mark.parametrize(
    ("values", "ports"),
    [
        ({CLIENT: "LocalHost:1", PEER: "[::1]:2", HTTP: "127.9.9.9:3"}, []),
        ({"listen_host": "0.0.0.0"}, [CLIENT, PEER]),
        ({"listen_host": "0.0.0.0", ETCD: "127.0.0.1:4"}, [CLIENT, PEER, ETCD]),
        ({"listen_host": "[::]"}, [CLIENT, PEER]),
        ({"listen_host": "0"}, [CLIENT, PEER]),
        ({"listen_host": "127.0.0.1", CLIENT: "n1:1", PEER: "n1:2", HTTP: "n1:3"}, [HTTP]),
        ({HTTP: "0.0.0.0:3", "http": "off"}, []),
        ({CLIENT: "localhost.example.com:1"}, [CLIENT]),
    ],
)
def test_exposure_depends_on_the_bind_address(values: dict[str, str], ports: list[str]) -> None:
    """Not what it advertises. listen_host does not apply to HTTP."""
    assert open_ports(config_with(**values)) == ports


@pytest.mark.parametrize(
    ("advertised", "configured", "listen_host", "warns"),
    [
        ("10.0.0.1:7401", "10.0.0.1:7401", "", False),
        ("N1.:7401", "n1:7401", "", False),
        ("localhost:7401", "127.0.0.1:7401", "", False),
        ("n1:7401", "n1:7401", "0.0.0.0", False),
        ("n1:7401", "n1:7401", "10.0.0.1", False),
        ("127.0.0.1:7401", "127.0.0.1:7401", "0.0.0.0", False),
        ("127.0.0.1:7401", "127.0.0.1:8401", "", True),
        ("127.0.0.1:7401", "127.0.0.2:7401", "", True),
        ("10.0.0.1:7401", "10.0.0.2:7401", "", True),
        ("production:7401", "copy:7401", "0.0.0.0", True),
        ("production:7401", "production:7401", "127.0.0.1", True),
        ("10.0.0.1:7401", "10.0.0.1:7401", "10.0.0.2", True),
    ],
)
def test_an_advertised_address_is_compared_with_the_listener(
    advertised: str, configured: str, listen_host: str, warns: bool
) -> None:
    """Another spelling of the same place is no mismatch, and neither is the usual setup of a container."""
    config = config_with(client_address=configured, listen_host=listen_host)
    member = Member(NodeId(1), "i", config.peer_address, advertised)

    assert ("client" in [found.port for found in mismatches(config, member)]) == warns


def test_the_redis_port_needs_authentication_beyond_loopback():
    assert open_ports(config_with(redis_address="0.0.0.0:6379")) == ["redis_address"]
    assert not starts(redis_address="0.0.0.0:6379", **TLS)
    assert starts(redis_address="0.0.0.0:6379", access="a")
    assert starts(redis_address="127.0.0.1:6379")
