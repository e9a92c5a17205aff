"""What `raftlock gateway` refuses before it opens a port."""

import sys

import pytest
from click.testing import CliRunner

from raftlock.cli.main import main
from raftlock.server.gateway import separate
from tests.pem import Signer

TLS = "--server-cert {cert} --server-key {key}"
MTLS_LINK = "--tls-ca {nodes_ca} --tls-cert {cert} --tls-key {key}"


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that gives the command's result, and the configuration that it would serve."""
    signer, served = Signer(tmp_path, "any"), []
    (cert, key), access = signer.sign("gateway"), tmp_path / "access.toml"
    access.write_text("[keys]\n")
    monkeypatch.setattr(separate, "serve", lambda config, *_: served.append(config))

    files = {"ca": signer.ca, "nodes_ca": Signer(tmp_path, "nodes").ca, "access": access}

    def invoke(flags):
        words = flags.format(cert=cert, key=key, **files).split()
        return CliRunner().invoke(main, ["gateway", *words]), served

    return invoke


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--http 8080", "http_address (--http): '8080' is not host:port"),
        ("--etcd 127.0.0.1:70000", "a port from 0 to 65535"),
        ("--endpoints http://a:1", "--endpoints"),
        ("--workers 0", "--workers"),
        ("--http-connections-max 10", "use 256 or more"),
        ("--http-hosts http://a", "is not a host name"),
        ("--trusted-proxies nobody", "trusted_proxies (--trusted-proxies)"),
        ("--server-cert {cert}", "TLS needs server_cert and server_key"),
        ("--tls-client-ca {ca}", "TLS needs server_cert and server_key"),
        ("--server-cert {cert} --server-key /missing", "(--server-key): /missing: No such file"),
        ("--tls-ca /missing", "/missing: No such file"),
        ("--access /missing", "access (--access): /missing: No such file"),
        ("--access-key-file /missing", "--access-key-file: /missing: No such file"),
        ("--http 0.0.0.0:0", "without TLS (--server-cert and --server-key) and authentication"),
        ("--etcd 0.0.0.0:0 --access {access}", "beyond loopback without TLS"),
        (f"--redis 0.0.0.0:0 {TLS}", "beyond loopback without authentication"),
        ("--redis 127.0.0.1:7420", "is already used by http_address"),
        (f"--http 0.0.0.0:0 {TLS}", "beyond loopback without authentication"),
        (f"{MTLS_LINK} {TLS} --access {{access}}", "Require theirs with --tls-client-ca"),
        (f"--tls-ca {{ca}} {TLS}", "its holder could act as a member"),
    ],
)
def test_bad_configuration_is_explained(run, flags, message):
    result, served = run(flags)

    assert (result.exit_code, served) == (2, [])
    assert message in result.output


@pytest.mark.parametrize(
    ("flags", "drain_ms"),
    [
        ("", 0),
        ("--trusted-proxies 10.0.0.0/8", 3_000),
        ("--drain-ms 7", 7),
        ("--http 127.0.0.1:0 --redis 127.0.0.1:0", 0),
        ("--http 0.0.0.0:0 --insecure", 3_000),
        (f"--http 0.0.0.0:0 {TLS} --access {{access}}", 3_000),
        (f"{MTLS_LINK} {TLS} --tls-client-ca {{ca}}", 0),
        (f"{MTLS_LINK} --insecure", 0),
        (f"--tls-ca {{ca}} {TLS} --insecure", 0),
    ],
)
def test_safe_or_waived_configuration_is_served(run, flags, drain_ms):
    result, served = run(flags)

    assert (result.exit_code, [config.drain_ms for config in served]) == (0, [drain_ms])


def test_the_redis_port_names_its_missing_extra(run, monkeypatch):
    monkeypatch.setitem(sys.modules, "lupa", None)
    result, served = run("--redis 127.0.0.1:0")

    assert (result.exit_code, served) == (2, [])
    assert "--redis needs lupa: pip install 'raftlock[redis]'" in result.output
    assert run("")[0].exit_code == 0
