"""The list of nodes that `raftlock bootstrap` takes."""

import pytest
from click.testing import CliRunner

from raftlock.cli.main import main
from raftlock.server.config.addresses import parse_nodes


@pytest.mark.parametrize(
    "text",
    ["1=a:1,2=[::1]:2", "1 = a:1, 2 = [::1]:2,", "1=a:1 2=[::1]:2", "1=a:1\r\n2=[::1]:2\r\n"],
)
def test_separators_and_spaces_do_not_matter(text: str) -> None:
    """Scripts build the list in loops, or read it from a file."""
    assert parse_nodes(text) == {1: "a:1", 2: "[::1]:2"}


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", "list 1 to 32 nodes"),
        ("127.0.0.1:1", "is not ID=HOST:PORT"),
        ("0=127.0.0.1:1", "a node ID must be a number from 1 to 65535"),
        ("1=127.0.0.1:70000", "with a port from 1 to 65535"),
        ("1=http://127.0.0.1:1", "without the scheme"),
        ("1=0.0.0.0:1", "is a wildcard, which others cannot connect to"),
        ("1=127.0.0.1:1,1=127.0.0.1:2", "node 1 is listed twice"),
        ("1=127.0.0.1:1,2=127.0.0.1:1", "127.0.0.1:1 is listed twice"),
    ],
)
def test_a_wrong_list_is_refused_before_any_node_is_asked(text: str, says: str) -> None:
    """The addresses would be written into the membership."""
    result = CliRunner().invoke(main, ["bootstrap", "--nodes", text])

    assert (result.exit_code, says in result.stderr) == (2, True)
