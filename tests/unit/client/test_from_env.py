"""`from_env` reads what the command line reads, and its errors name the variable."""

import contextlib
import re

import pytest

from raftlock.client import AsyncClient, Client
from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FakeNode


@pytest.mark.parametrize(
    ("key_file", "options", "key"),
    [("", {}, "plain"), ("~/key", {}, "filed"), ("missing", {"access_key": "given"}, "given")],
)
def test_the_key_is_the_argument_or_the_file_or_the_variable(
    monkeypatch, tmp_path, key_file, options, key
):
    (tmp_path / "key").write_text("filed\n")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("RAFTLOCK_ACCESS_KEY", "plain")
    monkeypatch.setenv("RAFTLOCK_ACCESS_KEY_FILE", key_file)
    with contextlib.closing(FakeNode()) as node:
        monkeypatch.setenv("RAFTLOCK_ENDPOINTS", f" {node.endpoint},\n")
        with Client.from_env(owner="me", **options) as client:
            client.acquire("r")

    assert (node.seen(Op.HELLO)[0][5], node.seen(Op.ACQUIRE)[0][6]) == (key, "me")


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize(
    ("variable", "value", "problem"),
    [
        ("RAFTLOCK_ENDPOINTS", "node1", "RAFTLOCK_ENDPOINTS: 'node1' is not host:port"),
        ("RAFTLOCK_ACCESS_KEY", "two words", "RAFTLOCK_ACCESS_KEY: not a valid API key"),
        ("RAFTLOCK_ACCESS_KEY_FILE", "/missing", "RAFTLOCK_ACCESS_KEY_FILE: /missing: No such"),
        ("RAFTLOCK_TLS_CERT", "me.pem", "RAFTLOCK_TLS_KEY need RAFTLOCK_TLS_CA"),
        ("RAFTLOCK_TLS_CA", "/missing.pem", "/missing.pem"),
    ],
)
def test_a_wrong_variable_is_a_value_error(monkeypatch, kind, variable, value, problem):
    monkeypatch.setenv(variable, value)

    with pytest.raises(ValueError, match=re.escape(problem)):
        kind.from_env()
