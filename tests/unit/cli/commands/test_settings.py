"""A wrong configuration says where it was said: file and line, variable, or flag."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from raftlock.cli.main import main
from raftlock.server.config.variables import unread


def check(*flags: str, env: dict[str, str] | None = None) -> str:
    """Check a configuration that is wrong. Return what is said of it."""
    result = CliRunner().invoke(main, ["config", "check", *flags], env=env)
    assert result.exit_code == 2, result.output
    return result.stderr


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("# audit\n\nhttp = 2\n", "line 3: http: 2 is not one of on, off"),
        ("log_level = true\n", "line 1: log_level: True is not one of debug, info"),
        (
            "LOG_LEVEL = 'info'\n",
            "line 1: LOG_LEVEL: is not a known setting; did you mean log_level?",
        ),
        (
            "data_directory = 'x'\n",
            "line 1: data_directory: is not a known setting; did you mean data_dir?",
        ),
        (
            "\n[loglevel]\nx = 1\n",
            "line 2: loglevel: is not a known setting; did you mean log_level?",
        ),
        (
            "zebra = 1\n",
            "line 1: zebra: is not a known setting; the settings are access, audit, audit_bandwidth",
        ),
        ('audit_hours = """\naudit_hours = 1\n"""\n', "a.toml: audit_hours: 'audit_hours = 1"),
    ],
)
def test_a_file_is_named_with_the_line(tmp_path: Path, text: str, says: str) -> None:
    """The one line where the field stands, if that is plain."""
    path = tmp_path / "a.toml"
    path.write_text(text)
    said = check("--config", str(path), "--node-id", "1", "--data-dir", "x")

    assert f"Error: {path}" in said
    assert says in said


@pytest.mark.parametrize(
    ("flags", "env", "says"),
    [
        ((), {"RAFTLOCK_NODE_ID": "abc"}, "Invalid value for RAFTLOCK_NODE_ID: 'abc' is not"),
        (("--node-id", "abc"), {"RAFTLOCK_NODE_ID": "1"}, "Invalid value for '--node-id': 'abc'"),
        ((), {"RAFTLOCK_NODE_ID": "0"}, "Invalid value for RAFTLOCK_NODE_ID: '0' is not"),
        (
            ("--node-id", "0"),
            {},
            "Invalid value for '--node-id': '0' is not a whole number from 1 to 65535",
        ),
        ((), {}, "Error: node_id (--node-id): is required"),
    ],
)
def test_a_variable_is_named_where_the_value_came_from_it(
    flags: tuple[str, ...], env: dict[str, str], says: str
) -> None:
    """Not the flag that nobody gave; a flag wins over a variable."""
    assert says in check("--data-dir", "x", *flags, env=env)


def test_a_wrong_timeout_of_the_environment_is_named() -> None:
    """For the commands that ask nodes, also those in a group."""
    for command in (["get", "x"], ["members", "list"]):
        result = CliRunner().invoke(main, command, env={"RAFTLOCK_TIMEOUT": "soon"})

        assert result.exit_code == 2
        assert "Invalid value for RAFTLOCK_TIMEOUT: 'soon' is not a duration" in result.stderr


def test_variables_that_nothing_reads_are_found() -> None:
    """With the nearest; not those of other parts of the project, of Kubernetes, or of others."""
    environment = [
        "PATH", "RAFTLOCK_LOGLEVEL", "RAFTLOCK_NODEID", "RAFTLOCK_ZEBRA", "RAFTLOCK_LOG_LEVEL", "RAFTLOCK_CONFIG",
        "RAFTLOCK_TOKEN", "RAFTLOCK_ENDPOINTS", "RAFTLOCK_PORT", "RAFTLOCK_SERVICE_HOST", "RAFTLOCK_HTTP_PORT",
        "RAFTLOCK_PORT_7401_TCP_ADDR", "RAFTLOCK_SERVICE_PORT_CLIENT", "LOGLEVEL",
    ]  # fmt: skip

    assert unread(environment) == [
        ("RAFTLOCK_LOGLEVEL", "RAFTLOCK_LOG_LEVEL"),
        ("RAFTLOCK_NODEID", "RAFTLOCK_NODE_ID"),
        ("RAFTLOCK_ZEBRA", ""),
    ]


@pytest.mark.parametrize("command", ["server", "config check"])
def test_tls_before_the_command_holds_for_a_node(tmp_path: Path, command: str) -> None:
    """As for the other commands: it would speak without TLS, and with everybody. The command's own flags win."""
    before = ("--tls-ca", "/no/ca.pem", "--tls-cert", "/no/cert.pem", "--tls-key", "/no/key.pem")
    node = (*command.split(), "--node-id", "1", "--data-dir", str(tmp_path))
    runner = CliRunner()

    given = runner.invoke(main, [*before, *node], env={"RAFTLOCK_TLS_CERT": "/no/variable.pem"})
    own = runner.invoke(main, [*before, *node, "--tls-cert", "/no/own.pem"])

    assert (given.exit_code, own.exit_code) == (2, 2)
    assert "/no/cert.pem: No such file" in given.stderr
    assert "/no/own.pem: No such file" in own.stderr


def test_certificate_without_a_ca_is_a_usage_error() -> None:
    """Without the nodes' signer a command would speak without TLS, whatever it was given to show."""
    result = CliRunner().invoke(main, ["--tls-cert", "c", "--tls-key", "k", "status"])

    assert (result.exit_code, "--tls-ca" in result.stderr) == (2, True)


def test_help_shows_a_numeric_default_of_0() -> None:
    """It said "none" of what 0 switches off, which may not be written there."""
    shown = " ".join(CliRunner().invoke(main, ["server", "--help"]).output.split())

    assert "Default: 0. [0<=x<=36500]" in shown
    assert "may do anything. --insecure" in shown  # An empty default is not shown.


@pytest.mark.parametrize("command", ["server", "config check"])
def test_unauthenticated_node_refuses_to_start(tmp_path: Path, command: str) -> None:
    """It exits with 2, which systemd does not restart, names the remedies, and creates nothing."""
    node = ["--node-id", "1", "--data-dir", str(tmp_path / "data"), "--client", "192.0.2.1:7401"]

    result = CliRunner().invoke(main, [*command.split(), *node])

    assert (result.exit_code, list(tmp_path.iterdir())) == (2, [])
    assert "without authentication (client port 192.0.2.1:7401)" in result.stderr
    assert "Set access or tls_client_ca to authenticate clients. If you trust" in result.stderr


@pytest.mark.parametrize(
    ("flags", "variable", "line", "code"),
    [
        (["--insecure"], "", "", 0),
        ([], "1", "", 0),
        ([], "", "insecure = true", 0),
        ([], "", "insecure = false", 2),
        ([], "false", "insecure = true", 2),
        (["--insecure=off"], "true", "", 2),
        ([], "maybe", "", 2),
    ],
)
def test_insecure_is_a_flag_a_variable_or_a_field(
    tmp_path: Path, flags: list[str], variable: str, line: str, code: int
) -> None:
    """With the usual precedence, and only a yes counts."""
    path = tmp_path / "a.toml"
    path.write_text(f"node_id = 1\ndata_dir = 'x'\nlisten_host = '0.0.0.0'\n{line}\n")
    command = ["config", "check", *flags, "--config", str(path)]

    result = CliRunner().invoke(main, command, env={"RAFTLOCK_INSECURE": variable})

    assert result.exit_code == code, result.output


@pytest.mark.parametrize(
    ("data", "says"),
    [("", "is empty"), ("~/dev", "there is data in"), ("file", "is not a directory")],
)
def test_dev_reads_its_directory_as_a_node_does(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, data: str, says: str
) -> None:
    """It starts no cluster in the current directory by accident, nor a second one beside the data of the first."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "~/dev/node-1").mkdir(parents=True)
    (tmp_path / "file").touch()

    result = CliRunner().invoke(main, ["dev", f"--data={data}"], env={"HOME": str(tmp_path)})

    assert (result.exit_code, says in result.stderr) == (2, True)


def test_a_character_that_is_hard_to_see_is_named(tmp_path: Path) -> None:
    """Text that is copied from a web page has no-break spaces and curly quotes."""
    path = tmp_path / "a.toml"
    path.write_text("node_id =\u00a01\n", encoding="utf-8")

    assert "column 10): found U+00A0 NO-BREAK SPACE" in check("--config", str(path))
