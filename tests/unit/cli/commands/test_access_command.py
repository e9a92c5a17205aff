"""`raftlock access`: the line that it prints can be pasted into a file, and what it shows of a file is plain text."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftlock.cli.commands.nodes.access import access_group
from raftlock.replica.access.principals import digest_of
from raftlock.server.config.access_file import read_access


def access(*arguments: str) -> Result:
    """Run a subcommand."""
    return CliRunner().invoke(access_group, arguments, color=True)


@pytest.mark.parametrize("name", ["billing", "a.b@c", 'ä "q" \\', "a\x9b2J\u202eb", "billing\r\n"])
def test_the_line_of_a_new_key_works_in_a_file(tmp_path: Path, name: str) -> None:
    """Whatever the name holds; white space around it is not part of it."""
    made = json.loads(access("key", name, "--json").stdout)
    file = tmp_path / "access.toml"
    file.write_text(f"[keys]\n{made['line']}\n")

    assert made["line"].isprintable()
    assert read_access(str(file)).owner_of(digest_of(made["key"])) == name.strip()


def test_key_for_the_wildcard_principal_is_refused() -> None:
    """No rule could name its owner alone."""
    result = access("key", "*")

    assert (result.exit_code, "matches every client" in result.stderr) == (2, True)


def test_show_escapes_control_characters(tmp_path: Path) -> None:
    """A name or a prefix cannot clear the terminal, or pass for another line."""
    file = tmp_path / "access.toml"
    file.write_text('[[allow]]\nwho = "a\\u001b[2J"\nmay = "read"\nlocks = "x\\n  members"')

    assert access("show", str(file)).stdout.splitlines() == [
        "a\\x1b[2J",
        "  read    x\\n  members…",
        "everybody else",
        "  nothing",
    ]


def test_show_points_out_a_misspelt_name(tmp_path: Path) -> None:
    """The rule would silently allow nothing. A name unlike any key may be a certificate's."""
    file = tmp_path / "access.toml"
    rule = '[[allow]]\nwho = ["Billing ", "gateway"]\nmay = "lock"'
    file.write_text(f'[keys]\nbilling = "sha256:{"0" * 64}"\n{rule}')

    result = access("show", str(file))

    assert (result.exit_code, result.stderr) == (
        0,
        "raftlock: a rule names 'Billing ', which has no key: did you mean 'billing'?\n",
    )
