"""Which Host headers a node answers."""

import pytest

from raftlock.gateways.net.hosts import HostCheck
from raftlock.server.config.load import config_from

LOCKS = "/api/v1/locks"
FOREIGN = "evil.example.net"


def check_with(**settings: str) -> HostCheck:
    own = {"client_address": "n1.example.com:7401", "http_hosts": "LB.example.com, *.example.org"}
    return HostCheck(config_from({"node_id": 1, "data_dir": "x", **own, **settings}))


@pytest.mark.parametrize(
    "host",
    [
        "", "localhost", "LOCALHOST.:7421", "127.0.0.1:7421", "10.1.2.3", "[::1]", "[fd00::1]:7421", "n2:7421",
        "host.docker.internal:7421", "raftlock.default.svc:7421", "raftlock-0.raftlock.default.svc.cluster.local",
        "N1.example.com.:7421", "lb.example.com", "a.example.org:80",
    ],
)  # fmt: skip
def test_ordinary_hosts_are_answered(host: str) -> None:
    """Addresses, names that no outsider can register, the node's own names, and those of http_hosts."""
    assert check_with().allows(host, LOCKS, has_key=False)


@pytest.mark.parametrize(
    "host",
    [
        FOREIGN, f"{FOREIGN}.:7421", f"localhost.{FOREIGN}", f"127.0.0.1.{FOREIGN}", f"n1.example.com.{FOREIGN}",
        "n2.example.com", "notexample.org",
    ],
)  # fmt: skip
def test_other_domains_are_refused(host: str) -> None:
    """Also those that look like an allowed one."""
    assert not check_with().allows(host, LOCKS, has_key=False)


@pytest.mark.parametrize(
    ("settings", "path", "has_key", "allowed"),
    [
        ({}, "/healthz", False, True),
        ({}, "/readyz", False, True),
        ({}, "/metrics", False, True),
        ({"tls_cert": "c", "tls_key": "k", "tls_ca": "a"}, LOCKS, False, True),
        ({"access": "f"}, LOCKS, True, True),
        ({"access": "f"}, LOCKS, False, False),
        ({"access": "f"}, "/statusz", True, False),
        ({}, LOCKS, True, False),
    ],
)
def test_foreign_host_is_allowed_for_probes_tls_or_a_verified_key(
    settings: dict[str, str], path: str, has_key: bool, allowed: bool
) -> None:
    """A key counts only where it is verified: rules for "*" apply to a page, too."""
    assert check_with(**settings).allows(FOREIGN, path, has_key=has_key) == allowed
