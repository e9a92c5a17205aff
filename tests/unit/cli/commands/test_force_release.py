"""`raftlock force-release --owner` and `--prefix`, against a node with several pages of locks."""

import json
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import Result

from raftlock.cli.commands.locks.force_release import IN_FLIGHT_MAX, whole_names
from raftlock_wire.limits import LIST_PAGE_MAX
from raftlock_wire.messages import ListBy, Op
from raftlock_wire.status import Status
from tests.unit.cli.test_command_line import raftlock
from tests.unit.client.fake_node import FakeNode

LOCKS = 6 * LIST_PAGE_MAX + 1


class Table(FakeNode):
    """Lists the tokens that it began with, and releases by those that it has now."""

    def __init__(self, names: list[str]) -> None:
        super().__init__()
        self.listed = [(name, token) for token, name in enumerate(names, 1)]
        self.held = dict(self.listed)
        self.forbidden = ""
        self.read_ahead = 0
        """The most locks that were listed and not yet released."""

    def answer(self, request: tuple[Any, ...]) -> tuple[Any, ...]:
        if request[0] == Op.LIST:
            first = int(request[4] or 0)
            last = min(first + request[5], len(self.listed))
            self.read_ahead = max(self.read_ahead, last - len(self.listed) + len(self.held))
            infos = [
                (name, 0, token, 1, "leak", 1, 0, 1, 60_000, 0, "svc", "", None, 0, None)
                for name, token in self.listed[first:last]
            ]
            return (int(Status.OK), True, 0, infos, str(last) if last < len(self.listed) else "")
        if request[0] != Op.FORCE_RELEASE:
            return super().answer(request)
        name, token = request[2:4]
        if name == self.forbidden:
            return (int(Status.FORBIDDEN), True, "not yours")
        if self.held.get(name) != token:
            return (int(Status.NOT_HELD), True, self.held.get(name, 0))
        del self.held[name]
        return (int(Status.OK), True, True)

    def force_release(self, *flags: str) -> Result:
        """Run the command against this node."""
        return raftlock("force-release", "--endpoints", self.endpoint, "--timeout", "1m", *flags)


@pytest.fixture
def table() -> Iterator[Table]:
    """A node with leaked locks."""
    node = Table([f"leak:{n}" for n in range(LOCKS)])
    yield node
    node.close()


def test_release_by_principal_spares_a_lock_that_changed_hands(table: Table) -> None:
    table.held["leak:7"] = 10**9
    result = table.force_release("--principal", "svc", "--now", "--reason", "r")

    assert (result.exit_code, table.held) == (0, {"leak:7": 10**9})
    assert table.seen(Op.LIST)[0][2:4] == (ListBy.HOLDERS_BY_PRINCIPAL, "svc")


def test_every_page_is_released_and_a_newer_holder_is_spared(table: Table) -> None:
    """The command reads only a bounded way ahead of what it has released."""
    table.held["leak:7"] = 10**9
    result = table.force_release("--prefix", "leak:", "--now", "--reason", "r", "--json")
    counts = {"matched": LOCKS, "ended": LOCKS - 1, "gone": 1, "several_names": 0}

    assert json.loads(result.stdout) == {"status": "OK", **counts, "now": True}
    assert table.held == {"leak:7": 10**9}
    assert table.read_ahead <= 3 * LIST_PAGE_MAX + IN_FLIGHT_MAX + 2


def test_a_dry_run_lists_the_locks_and_ends_none(table: Table) -> None:
    """It needs no reason, and escapes the names."""
    table.listed[0] = ("leak:\x1b[2J\n", 1)
    result = table.force_release("--owner", "leak", "--dry-run", "--now")
    lines = result.stdout.splitlines()

    assert (len(lines), lines[0]) == (LOCKS, "leak:\\x1b[2J\\n\tleak\t1")
    assert result.stderr == f"raftlock: dry run: {LOCKS} locks would be released\n"
    assert table.seen(Op.FORCE_RELEASE) == []


def test_no_match_is_exit_code_3(table: Table) -> None:
    """A mistyped filter does not look like success."""
    result = table.force_release("--owner", "leak", "--prefix", "other:", "--reason", "r")

    assert (result.exit_code, result.stderr) == (3, "raftlock: no lock matches\n")


def test_an_error_stops_the_run_and_says_how_far_it_came(table: Table) -> None:
    """It does not go on to be refused millions of times."""
    table.forbidden = f"leak:{LIST_PAGE_MAX}"
    result = table.force_release("--prefix", "leak:", "--now", "--reason", "r")

    assert (result.exit_code, f"leak:{LOCKS - 1}" in table.held) == (1, True)
    assert (
        "FORBIDDEN: not yours\nraftlock: stopped after force-releasing at least " in result.stderr
    )


async def test_no_holder_of_a_name_is_released_before_all_of_them_are_listed():
    """The next page could otherwise list the waiters that took their places."""

    async def pages():
        for names in ("ab", "bb", "", "bc"):
            yield [SimpleNamespace(resource=name) for name in names]

    batches = ["".join(info.resource for info in page) async for page in whole_names(pages())]

    assert batches == ["a", "", "bbbb", "c"]
