"""`raftlock list` prints pages as they come, and never passes off part of a list as the whole."""

import json
import subprocess
import sys

import pytest
from click.testing import CliRunner

from raftlock.cli.main import main
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FakeNode

ODD = 'q"\\\n\x1b[31mé😀{%s}'
SINCE_US = 1_700_000_000_999_999


def row(name, *, owner="ann", ttl_ms=1_500, metadata=None, expires_ms=1_001, claim=(1, 1, 1, False)):  # fmt: skip
    return (name, 0, 7, 3, owner, 2, 0, 1, ttl_ms, SINCE_US, owner, "h:1", metadata, 4, expires_ms, *claim)  # fmt: skip


class Listing(FakeNode):
    """Serves `pages`, the last of which may be None for a page that never comes."""

    pages = ()

    def answer(self, request):
        if request[0] != Op.LIST:
            return super().answer(request)
        number = int(request[4] or 0)
        following = number + 1 < len(self.pages)
        if following and self.pages[number + 1] is None:
            self.unanswered = {Op.LIST}
        return (int(Status.OK), True, 0, self.pages[number], str(number + 1) if following else "")


@pytest.fixture
def node():
    running = Listing()
    yield running
    running.close()


def listed(node, *flags):
    return CliRunner().invoke(main, ["list", "--endpoints", node.endpoint, *flags])


@pytest.mark.parametrize(
    ("info", "differences"),
    [
        (row("a"), {}),
        (row(ODD, owner=ODD, metadata={ODD: ODD, "k": ""}), {"resource": ODD, "owner": ODD, "principal": ODD, "metadata": {ODD: ODD, "k": ""}}),
        (row("a", ttl_ms=0, expires_ms=None), {"ttl": None, "expires_in": None}),
        (row("a", ttl_ms=2_000, expires_ms=0), {"ttl": 2.0, "expires_in": 0.0}),
        (row("a", claim=(2, 5, 3, False)), {"kind": "semaphore", "weight": 2, "limit": 5, "names": 3}),
        (row("a", claim=(1, 0, 1, False, "newer")), {"kind": "shared"}),
        (row("a", claim=()), dict.fromkeys(["kind", "weight", "limit", "names"])),
    ],
)  # fmt: skip
def test_a_line_is_what_the_json_module_would_write(node, monkeypatch, info, differences):
    monkeypatch.setattr("time.time", lambda: 1_700_000_003.1234)
    node.pages = [(info,)]
    expected = {
        "resource": "a", "state": "held", "owner": "ann", "token": 7, "ttl": 1.5, "expires_in": 1.001,
        "since": "2023-11-14T22:13:20Z", "age": 2.123, "kind": "exclusive", "weight": 1, "limit": None,
        "names": 1, "waiters": 4, "session": 2, "principal": "ann", "address": "h:1", "metadata": {},
    }  # fmt: skip

    assert listed(node, "--json").stdout == json.dumps(expected | differences) + "\n"


def test_json_has_every_lock_of_every_page_once(node):
    names = [f"n{i}" for i in range(450)]
    node.pages = [(), tuple(map(row, names[:-1])), (), (row(names[-1]),)]
    lines = listed(node, "--json").stdout.splitlines()

    assert [json.loads(line)["resource"] for line in lines] == names


def test_a_page_is_printed_before_the_next_has_come(node):
    node.pages = [(row("a"),), None]
    words = ["list", "--json", "--endpoints", node.endpoint, "--timeout", "10m"]
    command = [sys.executable, "-E", "-m", "raftlock.cli.main", *words]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        first = process.stdout.readline()
        process.kill()

    assert json.loads(first)["resource"] == "a"


def test_json_that_breaks_off_ends_with_an_error(node):
    node.pages = [(row("a"), row("b")), None]
    result = listed(node, "--json", "--timeout", "1s")
    objects = [json.loads(line) for line in result.stdout.splitlines()]

    assert result.exit_code == 69
    assert [each.get("resource") or each["status"] for each in objects] == ["a", "b", "ERROR"]
    assert "the list is incomplete: it broke off after 2 locks" in result.stderr


def test_a_table_that_breaks_off_is_not_printed(node):
    node.pages = [(row("a"),), None]
    result = listed(node, "--timeout", "1s")

    assert (result.exit_code, result.stdout, len(node.seen(Op.LIST)) > 1) == (69, "", True)


def test_a_table_is_aligned_across_pages(node, monkeypatch):
    monkeypatch.setattr("time.time", lambda: 1_700_000_100.0)
    wide = row("a long\nname %s", owner="", ttl_ms=0, claim=(2, 5, 3, False))
    node.pages = [(row("a"),), (), (wide,)]

    assert listed(node).stdout.splitlines() == [
        "resource         state  owner  token  ttl      waiters  age    kind",
        "a                held   ann    7      1.5s     4        1m39s  exclusive",
        "a long\\nname %s  held          7      session  4        1m39s  semaphore 2/5, one of 3 names",
    ]
