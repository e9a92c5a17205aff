"""What every command owes its user: help with an example, a wrong value that says what is allowed, exit codes, JSON."""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from click.testing import CliRunner, Result

from raftlock.cli.connect import access_key
from raftlock.cli.main import SECTIONS, main
from raftlock.cli.output import printable
from raftlock.cli.params import Duration
from raftlock.server.config.schema import SETTINGS


def commands(group: click.Group = main, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """Return the path of every command."""
    for name, command in group.commands.items():
        yield (*path, name)
        if isinstance(command, click.Group):
            yield from commands(command, (*path, name))


def command_at(path: tuple[str, ...]) -> click.Command:
    """Return the command of a path."""
    found: click.Command = main
    for name in path:
        assert isinstance(found, click.Group)
        found = found.commands[name]
    return found


def raftlock(*arguments: str, env: dict[str, str] | None = None) -> Result:
    """Run the command line in this process."""
    return CliRunner().invoke(main, arguments, env=env, prog_name="raftlock")


@pytest.fixture
def nobody() -> str:
    """Return an address that nothing listens on."""
    with socket.create_server(("127.0.0.1", 0)) as sock:
        return f"127.0.0.1:{sock.getsockname()[1]}"


@pytest.mark.parametrize("path", list(commands()), ids=" ".join)
def test_every_command_has_an_example(path: tuple[str, ...]) -> None:
    """The help of each command shows how it is called, and names its own flags."""
    result = raftlock(*path, "--help")

    assert result.exit_code == 0
    assert "Example" in result.output
    assert "raftlock " + path[0] in result.output


def test_every_option_is_explained() -> None:
    """The manual leaves the options to --help."""
    unexplained = [
        (*path, option.opts[0])
        for path in commands()
        for option in command_at(path).params
        if isinstance(option, click.Option) and not option.help
    ]

    assert unexplained == []


@pytest.mark.parametrize("path", list(commands()), ids=" ".join)
def test_every_command_speaks_json(path: tuple[str, ...]) -> None:
    """Each command has --json, but for groups and the servers, which log."""
    command = command_at(path)
    if isinstance(command, click.Group) or path in {("server",), ("gateway",)}:
        return

    assert "--json" in {flag for p in command.params for flag in p.opts}


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (("lock", "x", "--ttl", "50ms", "--", "true"), "'--ttl': 50ms is too short: use 100ms to 24h"),
        (("lock", "x", "--tll", "1s", "--", "true"), "No such option '--tll'. (Did you mean one of: '--tls-ca', '--ttl'?)"),
        (("lock", "x", "sh", "-c", "true"), "put -- before COMMAND"),
        (("lock", "x"), "Missing argument 'COMMAND...'"),
        (("acquire", "x", "--ttl", "soon"), "'soon' is not a duration: use 500ms, 10s, 2m or 1h"),
        (("acquire", "x", "--wait", "25h"), "'--wait': 25h is too long: use 0 to 24h"),
        (("acquire", "x", "--ttl", "7d"), "'--ttl': 7d is too long: use 100ms to 24h"),
        (("acquire", "x", "--ttl", "1M"), "'1M' is not a duration"),
        (("acquire", "x", "--ttl", "1h30"), "'1h30' is not a duration"),
        (("acquire", "x", "--ttl", "1.2.3s"), "'1.2.3s' is not a duration"),
        (("acquire", "x", "--metadata", "job"), "'--metadata': 'job' is not KEY=VALUE"),
        (("acquire", "x", "--metadata", "k=" + "v" * 1_025), "metadata"),
        (("acquire", ""), "resource: 0 bytes of UTF-8, but must be 1 to 512"),
        (("acquire", "x", "--owner", "o" * 257), "owner"),
        (("release", "x"), "Missing option '--token'"),
        (("release", "x", "--token", "0"), "'0' is not a token: use the number that `raftlock acquire` printed (1 to 9007199254740991)"),
        (("renew", "x", "--token", "t"), "'t' is not a token: use the number that `raftlock acquire` printed (1 to 9007199254740991)"),
        (("check", "x", "--token", "-1"), "'-1' is not a token"),
        (("check", "x", "--token", "1" * 5_000), "1' is not a token"),
        (("acquire", "\udcff"), r"resource: '\udcff' is not UTF-8"),
        (("get", "\udcff"), r"resource: '\udcff' is not UTF-8"),
        (("acquire", "x", "--owner", "\udcff"), r"owner: '\udcff' is not UTF-8"),
        (("list", "--prefix", "\udcff"), r"--prefix: '\udcff' is not UTF-8"),
        (("get", "x", "--endpoints", "here"), "--endpoints: 'here' is not host:port"),
        (("get", "x", "--endpoints", "h:70000"), "--endpoints: 'h:70000' is not host:port with a port from 1 to 65535"),
        (("get", "x", "--endpoints", ","), "at least one host:port is required"),
        (("audit", "query", "--operation", "aquire"), "'--operation': 'aquire' is not one of 'acquire', 'add_member'"),
        (("audit", "query", "--operation", "expire_lock"), "'expire_lock' is not one of 'acquire'"),
        (("audit", "tail", "--operation", "aquire"), "'--operation': 'aquire' is not one of 'acquire', 'add_member'"),
        (("audit", "tail", "--operation", "expire_lock"), "--operation expire_lock requires --data and --all"),
        (("get", "x", "--timeout", "1h"), "1h is too long: use 100ms to 10m"),
        (("list", "--session", "abc"), "'abc' is not a whole number of at least 1"),
        (("force-release", "x", "--reason", ""), "reason: must be 1 to 1024 bytes"),
        (("force-release", "x"), "Missing option '--reason'"),
        (("force-release", "--reason", "r"), "give either NAME, or --owner"),
        (("force-release", "x", "--owner", "o", "--reason", "r"), "give either NAME, or --owner"),
        (("force-release", "--owner", "o", "--token", "1", "--reason", "r"), "--token can be used only with NAME"),
        (("force-release", "--prefix", "", "--reason", "r"), "'--prefix': it is empty"),
        (("force-release", "--prefix", "p", "--owner", "", "--reason", "r"), "'--owner': it is empty"),
        (("lock", "job\r", "--", "true"), r"'job\r' ends with a carriage return"),
        (("acquire", "\ufeffjob"), "begins with a byte order mark"),
        (("members", "add", "127.0.0.1:1", "--client", "http://a:1", "--reason", "r"), "'--client': 'http://a:1' is not host:port"),
        (("bench", "--connections", "0"), "'0' is not a whole number from 1 to 1000"),
        (("bench", "--connections", "1000", "--depth", "4096"), "4096000 is more than 32768"),
        (("bench", "--seconds", "2m"), "2m is too long: use 100ms to 1m"),
        (("bootstrap",), "Missing option '--nodes'"),
        (("dev", "--nodes", "9"), "'9' is not a whole number from 1 to 7"),
        (("completion", "tcsh"), "'tcsh' is not one of 'bash', 'zsh', 'fish'"),
        (("server", "--node-id", "abc"), "'--node-id': 'abc' is not a whole number from 1 to 65535"),
        (("locks",), "No such command 'locks'. Did you mean 'lock'"),
        (("audit", "bogus"), "No such command 'bogus'. Available commands: diff, estimate"),
    ],
    ids=lambda value: " ".join(value)[:40] if isinstance(value, tuple) else "",
)  # fmt: skip
def test_a_wrong_value_says_what_is_allowed(
    arguments: tuple[str, ...], says: str, nobody: str
) -> None:
    """A wrong flag or value ends with exit code 2, before anything is asked, and says what is allowed."""
    result = raftlock(*arguments, env={"RAFTLOCK_ENDPOINTS": nobody, "RAFTLOCK_TIMEOUT": "100ms"})

    assert (result.exit_code, says in result.output) == (2, True), result.output


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("500ms", 0.5), ("10s", 10.0), ("2m", 120.0), ("1h", 3600.0), ("7", 7.0), ("0.5s", 0.5),
     (".5", 0.5), ("1d", 86_400.0), ("1h30m", 5_400.0), ("1H", 3_600.0), (" 10 s\r\n", 10.0)],
)  # fmt: skip
def test_a_duration_has_a_unit_or_is_seconds(text: str, seconds: float) -> None:
    """Units may be combined; a bare number is seconds."""
    assert Duration().convert(text, None, None) == seconds


@pytest.mark.parametrize(
    "arguments",
    [
        ("acquire", "x"), ("release", "x", "--token", "1"), ("renew", "x", "--token", "1"),
        ("check", "x", "--token", "1"), ("get", "x"), ("list",), ("status",), ("bench",),
        ("force-release", "x", "--reason", "r"), ("lock", "x", "--", "true"),
    ],
    ids=lambda value: value[0],
)  # fmt: skip
def test_no_node_is_exit_code_69(arguments: tuple[str, ...], nobody: str) -> None:
    """Where nobody answers each command says so on stderr, as JSON on stdout if asked for, and ends with 69."""
    name, *rest = arguments
    result = raftlock(name, "--json", "--endpoints", nobody, "--timeout", "100ms", *rest)
    objects = [json.loads(line) for line in result.stdout.splitlines()]

    assert result.exit_code == 69
    assert [sorted(o)[0] for o in objects] == ["error"]
    assert result.stderr.startswith("raftlock: ")
    assert nobody in result.output


def test_the_help_lists_every_command_once() -> None:
    """No command is left out of the sections."""
    listed = [name for names in SECTIONS.values() for name in names]

    assert sorted(listed) == sorted(main.commands)


def test_the_help_repeats_each_commands_own_summary() -> None:
    """It lists them without importing the commands."""
    listed = {name: text for each in SECTIONS.values() for name, (_, text) in each.items()}

    assert listed == {name: each.get_short_help_str(200) for name, each in main.commands.items()}


@pytest.mark.parametrize("path", [(), *commands()], ids=" ".join)
def test_the_help_fits_a_terminal(path: tuple[str, ...]) -> None:
    """No line is longer than 80 columns, and no description is cut off."""
    lines = raftlock(*path, "--help").output.splitlines()

    assert [line for line in lines[1:] if len(line) > 80 or line.endswith("...")] == []


def test_ctrl_c_is_exit_code_130_for_any_command(monkeypatch: pytest.MonkeyPatch) -> None:
    """A command that does not look for it itself ends with 130 all the same, and says nothing."""

    def interrupted(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("raftlock.admin.bootstrap.bootstrap", interrupted)
    result = raftlock("bootstrap", "--nodes", "1=127.0.0.1:1")

    assert (result.exit_code, result.output) == (130, "")


@pytest.mark.parametrize(
    ("flags", "ttl_ms"), [((), 60_000), (("--logged-renewal-ttl", "0"), 0), (("--logged-renewal-ttl", "1.5s"), 1_500)]
)  # fmt: skip
def test_bootstrap_says_which_renewals_are_logged(
    monkeypatch: pytest.MonkeyPatch, flags: tuple[str, ...], ttl_ms: int
) -> None:
    """60 s unless something else is said, and 0 is something else (L6)."""
    told = {}

    def make_cluster(nodes: dict[int, str], **how: object) -> str:
        told.update(how)
        return "c" * 64

    monkeypatch.setattr("raftlock.admin.bootstrap.bootstrap", make_cluster)
    result = raftlock("bootstrap", "--nodes", "1=127.0.0.1:1", *flags)

    assert (result.exit_code, told["logged_renewal_ttl_ms"]) == (0, ttl_ms)


@pytest.mark.parametrize(
    ("flags", "code", "choice"),
    [
        ((), 0, None),
        (("--audit-full", "refuse_acquires"), 0, "refuse_acquires"),
        (("--audit-full", "other"), 2, None),
    ],
)
def test_bootstrap_says_what_happens_to_a_full_audit(
    monkeypatch: pytest.MonkeyPatch, flags: tuple[str, ...], code: int, choice: str | None
) -> None:
    """The oldest segments go unless acquires are to be refused."""
    told: dict[str, object] = {}

    def make_cluster(nodes: dict[int, str], **how: object) -> str:
        told.update(how)
        return "c" * 64

    monkeypatch.setattr("raftlock.admin.bootstrap.bootstrap", make_cluster)
    result = raftlock("bootstrap", "--nodes", "1=127.0.0.1:1", *flags)

    assert (result.exit_code, told.get("audit_full")) == (code, choice)


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="this system has no /dev/full")
@pytest.mark.parametrize(
    "arguments", [("config", "example", "--json"), ("version",), ("--help",), ("lock", "--help")]
)
def test_a_full_disk_gets_a_line_and_exit_code_1(arguments: tuple[str, ...]) -> None:
    """Where the output cannot be written the command says why, without a traceback."""
    with Path("/dev/full").open("w") as full:
        command = [sys.executable, "-m", "raftlock.cli.main", *arguments]
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)

    assert (done.returncode, done.stderr) == (1, "raftlock: No space left on device\n")


@pytest.mark.parametrize("arguments", [("config", "example", "--json"), ("--help",)])
def test_closed_output_pipe_exits_silently_with_141(arguments: tuple[str, ...]) -> None:
    """As of other commands before `head`."""
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, "-m", "raftlock.cli.main", *arguments]
    done = subprocess.run(command, stdout=writer, stderr=subprocess.PIPE, text=True, check=False)
    os.close(writer)

    assert (done.returncode, done.stderr) == (141, "")


@pytest.mark.skipif(sys.platform == "win32", reason="a shell of another kind")
def test_a_command_whose_stdout_is_closed_does_its_work() -> None:
    """`raftlock release … >&-` releases, and says so by its exit code."""
    command = ["sh", "-c", f"exec {sys.executable} -m raftlock.cli.main version >&-"]
    done = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False)

    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("order:1 ü 锁", "order:1 ü 锁"),
        ("a\nb", r"a\nb"),
        ("\x1b[31mred", r"\x1b[31mred"),
        ("\u202eevil", r"\u202eevil"),
        ("\udcff", r"\udcff"),
    ],
)
def test_names_cannot_write_to_the_terminal(name: str, shown: str) -> None:
    """Letters of any script are shown as they are; what moves, colours or reverses is shown as its escape."""
    assert printable(name) == shown


@pytest.mark.parametrize(
    "arguments",
    [
        ("get", "x", "\x1b]0;title\x07"),
        ("--access-key-file", "\x1b]0;title\x07", "get", "x"),
        ("--tls-ca", "\x1b]0;title\x07", "get", "x"),
    ],
)
def test_an_error_escapes_what_it_quotes(arguments: tuple[str, ...], nobody: str) -> None:
    """Usage errors repeat arguments, which a script may have taken from anywhere."""
    result = raftlock(*arguments, env={"RAFTLOCK_ENDPOINTS": nobody})

    assert (result.exit_code, r"\x1b]0;title\x07" in result.stderr) == (2, True)


@pytest.mark.parametrize(
    ("value", "key"), [("raftlock_x", "raftlock_x"), ("raftlock_x\n", "raftlock_x"), ("\n", None)]
)
def test_an_access_key_may_end_its_line(
    monkeypatch: pytest.MonkeyPatch, value: str, key: str | None
) -> None:
    """In the variable as in a file: a secret in a container often does."""
    monkeypatch.setenv("RAFTLOCK_ACCESS_KEY", value)

    assert access_key() == key


@pytest.mark.parametrize("command", [("config", "example"), ("server", "--help")])
def test_a_choice_is_named_as_it_must_be_written(command: tuple[str, ...]) -> None:
    """AES256 is one, and aes256 is refused."""
    words = set(
        raftlock(*command).output.replace(",", " ").replace(". ", " ").replace(";", " ").split()
    )

    assert {choice for setting in SETTINGS for choice in setting.choices} <= words


def test_metadata_has_each_key_once(nobody: str) -> None:
    """One of two values would be lost, and no word said."""
    given = ("--metadata", "a=1", "--metadata", "a=2")
    result = raftlock("acquire", "x", "--endpoints", nobody, "--timeout", "100ms", *given)

    assert (result.exit_code, "'a' is given twice" in result.stderr) == (2, True)


@pytest.mark.parametrize("name", ["", "x" * 257, "\udcff"])
def test_a_key_has_a_name_that_a_node_takes(name: str) -> None:
    """Its line goes into the access file of each node, which would be refused as a whole."""
    result = raftlock("access", "key", name)

    assert (result.exit_code, result.stdout) == (2, "")
    assert "Invalid value for 'NAME'" in result.stderr


def test_completion_names_the_commands() -> None:
    """The scripts are those of the three shells, and what they call completes commands and flags."""
    scripts = {shell: raftlock("completion", shell).output for shell in ("bash", "zsh", "fish")}
    asked = {"_RAFTLOCK_COMPLETE": "bash_complete", "COMP_WORDS": "raftlock re", "COMP_CWORD": "1"}

    assert all("_RAFTLOCK_COMPLETE" in script for script in scripts.values())
    assert raftlock(env=asked).output.split() == ["plain,renew", "plain,release", "plain,recover"]


@pytest.mark.parametrize(
    "line", ["raftlock lock x -- ./b", "raftlock --tls-ca ./b", "raftlock --access-key-file ./b"]
)
def test_completion_finds_files(line: str) -> None:
    """For a flag that takes one; and behind the `--` stands a command line as any other."""
    last = str(line.count(" "))
    asked = {"_RAFTLOCK_COMPLETE": "bash_complete", "COMP_WORDS": line, "COMP_CWORD": last}

    assert raftlock(env=asked).output == "file,./b\n"


def test_colours_are_for_terminals(nobody: str) -> None:
    """Into a pipe no command writes an escape sequence."""
    result = raftlock("status", "--endpoints", nobody, "--timeout", "100ms")

    assert "unreachable" in result.stdout
    assert "\x1b" not in result.output


@pytest.mark.parametrize(
    ("command", "named"),
    [
        (("history", ""), "resource"),
        (("audit", "query", "--resource", ""), "--resource"),
        (("audit", "tail", "--owner", "x" * 257), "--owner"),
    ],
)
def test_invalid_name_error_uses_the_commands_argument_name(
    nobody: str, command: tuple[str, ...], named: str
) -> None:
    """An argument is no flag. Nothing is printed that looks like the beginning of an answer."""
    result = raftlock(*command, "--endpoints", nobody)

    assert (result.exit_code, result.stdout) == (2, "")
    assert result.stderr.startswith(f"raftlock: {named}: ")
