"""A node's configuration as people write it."""

from pathlib import Path
from typing import Any

import pytest

from raftlock.server.config.load import ServerConfig, config_from
from raftlock.server.config.schema import ConfigError


@pytest.mark.parametrize(
    ("said", "host"),
    [("", "10.0.0.1"), ("0.0.0.0", "0.0.0.0"), ("::", "::"), ("[::]", "::"), ("n1", "n1")],
)
def test_listen_host_is_parsed(said: str, host: str) -> None:
    """Brackets may stand around an address of IPv6, as in all other fields."""
    config = ServerConfig(
        node_id=1, data_dir=Path("x"), client_address="10.0.0.1:7401", listen_host=said
    )

    assert config.listeners["client_address"] == (host, 7401)


@pytest.mark.parametrize("said", ["0.0.0.0:7401", "http://0.0.0.0", "[::]:7401", "n1:"])
def test_a_host_has_no_port(said: str) -> None:
    """The check of the configuration says so: at the start it was a name that is not known."""
    with pytest.raises(
        ConfigError,
        match=r"^listen_host: .* is not a host name or IP address \(leave out the port\)$",
    ):
        ServerConfig(node_id=1, data_dir=Path("x"), listen_host=said)


def config_with(**values: Any) -> ServerConfig:
    return config_from({"node_id": 1, "data_dir": "x", **values})


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty working directory, and the home directory below it."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    return tmp_path / "home"


@pytest.mark.parametrize(
    ("field", "written", "meant"),
    [
        ("log_level", "INFO", "info"),
        ("log_level", "Warn", "warning"),
        ("log_format", "JSON\r", "json"),
        ("audit_encryption", "aes256", "AES256"),
        ("audit", False, "off"),
        ("http", "False", "off"),
        ("metrics", 0, "off"),
        ("node_id", " 7", 7),
        ("client_address", " n1:7401\n", "n1:7401"),
        ("listen_host", "0.0.0.0 ", "0.0.0.0"),
        ("data_dir", "/var/lib/raftlock/\r\n", Path("/var/lib/raftlock")),
    ],
)
def test_values_are_normalized(field: str, written: Any, meant: Any) -> None:
    """Case, surrounding white space, quoted numbers and booleans for on and off are unambiguous."""
    assert getattr(config_with(**{field: written}), field) == meant


def test_a_tilde_is_the_home_directory_in_every_path(home: Path) -> None:
    """No shell expands it in a file, a variable or `--flag=~/x`."""
    fields = ("data_dir", "tls_cert", "tls_key", "tls_ca", "tls_client_ca", "access")

    config = config_with(**dict.fromkeys(fields, "~/x"))

    assert {str(getattr(config, field)) for field in fields} == {str(home / "x")}


@pytest.mark.parametrize(
    ("field", "written", "says"),
    [
        ("data_dir", "", "is empty"),
        ("data_dir", " ", "is empty"),
        ("data_dir", "$HOME/x", "an unexpanded shell variable"),
        ("data_dir", '"/var/lib/raftlock"', "a literal quote"),
        ("data_dir", "~no-such-user/x", "home directory that does not exist"),
        ("access", "a\0b", "NUL"),
        ("http_address", "http://127.0.0.1:7421", "without the scheme"),
        ("http_address", ":7421", "has no host"),
        ("client_address", "n1:7401,n2:7401", "neither a name nor an IP address"),
        ("client_address", "${HOST}:7401", "neither a name nor an IP address"),
        ("client_address", "n1..example:7401", "neither a name nor an IP address"),
        ("peer_address", "[::0]:7411", "is a wildcard, which others cannot connect to"),
        ("http_address", "0.0.0.0:7401", "is already used by client_address"),
        ("http_hosts", "https://locks.example.com", "leave out the scheme and the port"),
    ],
)
def test_invalid_value_is_refused(field: str, written: str, says: str) -> None:
    """Before anything is created or bound, with the field and the cause."""
    with pytest.raises(ConfigError, match=f"^{field}: .*{says}"):
        config_with(**{field: written})


@pytest.mark.usefixtures("home")
def test_data_in_a_directory_named_tilde_is_not_abandoned(tmp_path: Path) -> None:
    """A node that started on an empty directory instead would have forgotten its log. Both remedies lead to the data."""
    literal = tmp_path / "~" / "x"
    literal.mkdir(parents=True)
    (literal / "identity").touch()

    with pytest.raises(ConfigError, match=f"there is data in '{literal}'"):
        config_with(data_dir="~/x")
    assert {config_with(data_dir=path).data_dir for path in ("./~/x", str(literal))} == {literal}
