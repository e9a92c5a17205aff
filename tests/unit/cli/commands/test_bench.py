"""`raftlock bench` against a cluster that takes no locks."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from raftlock.cli.commands.cluster import bench
from raftlock.cli.main import main
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FakeNode


class Full(FakeNode):
    """A leader whose audit is full."""

    def answer(self, request: tuple[Any, ...]) -> tuple[Any, ...]:
        if request[0] == Op.ACQUIRE:
            return (int(Status.OVERLOADED), False, 10, "audit")
        return super().answer(request)


@pytest.fixture
def full() -> Iterator[FakeNode]:
    """Return the running leader."""
    node = Full()
    yield node
    node.close()


def test_an_access_key_that_is_not_known_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """And not only that the node closed the connection."""
    node = FakeNode()
    node.refuses_hello = (int(Status.UNAUTHENTICATED), False, "who is that")

    async def leader(*_: object, **__: object) -> list[str]:
        return [node.endpoint]

    monkeypatch.setattr(bench, "find_leaders", leader)
    monkeypatch.setenv("RAFTLOCK_ACCESS_KEY", "raftlock_x")

    result = CliRunner().invoke(main, ["bench", "--endpoints", node.endpoint])
    node.close()

    assert (result.exit_code, result.stderr.rpartition(" s: ")[2]) == (
        1,
        "UNAUTHENTICATED: who is that\n",
    )


def test_an_empty_key_file_is_named(tmp_path: Path) -> None:
    """Each command says so before it asks a node."""
    file = tmp_path / "key"
    file.write_text("\n")

    result = CliRunner().invoke(main, ["--access-key-file", str(file), "bench"])

    assert (result.exit_code, result.stderr.rpartition("file: ")[2]) == (
        2,
        f"{file}: not a valid API key or JWT, which is 1 to 8192 ASCII characters without spaces\n",
    )


def test_a_load_that_is_refused_to_its_end_says_why(
    full: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its requests are repeated until the time is up, which says nothing: the refusal is named."""

    async def leader(*_: object, **__: object) -> list[str]:
        return [full.endpoint]

    async def no_end(*_: object, **__: object) -> None:
        raise TimeoutError

    monkeypatch.setattr(bench, "find_leaders", leader)
    monkeypatch.setattr(bench, "run_load", no_end)

    result = CliRunner().invoke(main, ["bench", "--endpoints", full.endpoint])

    assert (result.exit_code, result.stderr.rpartition(" s: ")[2]) == (
        1,
        "the cluster is refusing acquires: OVERLOADED (audit)\n",
    )
