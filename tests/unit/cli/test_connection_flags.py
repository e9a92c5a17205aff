"""Endpoints, timeouts, TLS files and access keys: wherever they are given, and however they were saved."""

from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.cli.test_command_line import command_at, commands, raftlock
from tests.unit.client.fake_node import FakeNode

CHECK = ("check", "x", "--token", "1")
KEY = "raftlock_secret"
CONNECTING = [p for p in commands() if any(o.name == "endpoints" for o in command_at(p).params)]


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that says yes."""
    running = FakeNode()
    yield running
    running.close()


@pytest.mark.parametrize("before", [True, False])
def test_flags_work_before_and_after_the_command(
    node: FakeNode, tmp_path: Path, before: bool
) -> None:
    """In both places they win over the variables."""
    (tmp_path / "key").write_text(KEY)
    flags = ("--endpoints", node.endpoint, "--timeout=1m", f"--access-key-file={tmp_path}/key")
    wrong = {f"RAFTLOCK_{name}": "wrong" for name in ("ENDPOINTS", "TIMEOUT", "ACCESS_KEY_FILE")}
    result = raftlock(*(flags + CHECK if before else CHECK + flags), env=wrong)

    assert result.exit_code == 0, result.output
    assert KEY in node.seen(Op.HELLO)[0]


def test_the_later_flag_wins(node: FakeNode) -> None:
    """An alias may set one that a command line overrides."""
    assert raftlock("--endpoints", "wrong", *CHECK, "--endpoints", node.endpoint).exit_code == 0


@pytest.mark.parametrize("position", [0, 1, 2])
@pytest.mark.parametrize(
    ("flag", "says"),
    [
        ("--endpoints=wrong", "--endpoints: 'wrong'"),
        ("--timeout=wrong", "'--timeout': 'wrong' is not a duration"),
        ("--tls-ca=wrong", "wrong: No such file"),
        ("--tls-ca=", "'--tls-ca': the path is empty"),
        ("--access-key-file=wrong", "--access-key-file: wrong: No such file"),
    ],
)
def test_a_wrong_flag_is_named_at_any_level(
    node: FakeNode, position: int, flag: str, says: str
) -> None:
    """An empty --tls-ca, as from an unset variable, does not turn TLS off."""
    words = ["members", "list"]
    words.insert(position, flag)
    result = raftlock(*words, env={"RAFTLOCK_ENDPOINTS": node.endpoint})

    assert (result.exit_code, says in result.stderr) == (2, True), result.output


@pytest.mark.parametrize("path", CONNECTING, ids=" ".join)
def test_every_command_that_connects_takes_the_flags(path: tuple[str, ...]) -> None:
    """None of them has to be moved to the front."""
    flags = {f for o in command_at(path).params if isinstance(o, click.Option) for f in o.opts}

    assert flags >= {"--endpoints", "--tls-ca", "--tls-cert", "--tls-key"}
    # A gateway keeps trying.
    assert ("--timeout" in flags) == (path != ("gateway",))


@pytest.mark.parametrize("text", [f"{KEY}\n", f"{KEY}\r\n", f"\ufeff{KEY}\r\n", f" {KEY} \n\n"])
@pytest.mark.parametrize("variable", ["RAFTLOCK_ACCESS_KEY", "RAFTLOCK_ACCESS_KEY_FILE"])
def test_a_key_is_read_as_editors_save_it(
    node: FakeNode, tmp_path: Path, text: str, variable: str
) -> None:
    """Also under `~`, which no shell expands in an environment file. Empty variables count as unset."""
    (tmp_path / "key").write_bytes(text.encode())
    environment = {
        "HOME": str(tmp_path),
        "RAFTLOCK_ENDPOINTS": f" {node.endpoint},\r\n",
        "RAFTLOCK_TIMEOUT": "",
        "RAFTLOCK_TLS_CA": "",
        variable: "~/key\r" if variable.endswith("FILE") else text,
    }

    assert raftlock(*CHECK, env=environment).exit_code == 0
    assert KEY in node.seen(Op.HELLO)[0]


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (KEY.encode("utf-16"), "save the file as UTF-8"),
        (b"\n", "not a valid API key"),
        (f"{KEY}\n{KEY}".encode(), "not a valid API key"),
    ],
)
def test_a_file_without_a_key_is_named_and_not_quoted(
    node: FakeNode, tmp_path: Path, content: bytes, says: str
) -> None:
    """The message names the variable that led there."""
    (tmp_path / "key").write_bytes(content)
    environment = {"RAFTLOCK_ACCESS_KEY_FILE": f"{tmp_path}/key"}
    said = raftlock(*CHECK, "--endpoints", node.endpoint, env=environment).stderr

    assert ("RAFTLOCK_ACCESS_KEY_FILE" in said, says in said, KEY in said) == (True, True, False)


@pytest.mark.parametrize("command", [CHECK, ("acquire", "x", "--wait", "1h")])
def test_a_wrong_key_is_an_authentication_error(node: FakeNode, command: tuple[str, ...]) -> None:
    """It is not retried until the timeout, which here is longer than a test may take."""
    node.refuses_hello = (int(Status.UNAUTHENTICATED), False, "unknown key")
    flags = ("--endpoints", node.endpoint, "--timeout", "10m")
    result = raftlock(*flags, *command, env={"RAFTLOCK_ACCESS_KEY": KEY})

    assert (result.exit_code, "authentication failed" in result.stderr) == (1, True)
