"""`raftlock access add`, `rotate` and `revoke`: what they change, and what they leave alone."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from click.testing import CliRunner

from raftlock.admin.access import teams
from raftlock.admin.access.files import edit
from raftlock.cli.main import main
from raftlock.replica.access.principals import digest_of
from raftlock.server.config.access_file import AccessFile, read_access

OPS, OLD = (f"sha256:{digest_of(key)}" for key in ("ops-key", "old-key"))
TEXT = f"""\
# Our teams.

[[allow]]   # on call
who = ["ops"]
may = ["members", "force"]

# The default.
[[quota]]
who = "*"
locks = 1_000

# Shared with orders.
[[allow]]
who = ["orders", "shop"]
may = 'lock'

# Hashes only.
[keys]
ops    = "{OPS}"
orders = "{OLD}"  # ask Ann

# The end.
"""


def access(*arguments):
    return CliRunner().invoke(main, ["access", *map(str, arguments)], catch_exceptions=False)


def done(*arguments):
    result = access(*arguments, "--json")
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


@pytest.fixture
def file(tmp_path):
    (tmp_path / "access.toml").write_text(TEXT)
    return tmp_path / "access.toml"


def test_add_inserts_lines_and_prints_only_the_key(file):
    result = access("add", file, "billing", "--quota", "locks=5", "--quota", "ttl-ms = unlimited")
    key = result.stdout.strip()

    tables = (
        '\n[[allow]]\nwho = ["billing"]\nmay = ["lock"]\nlocks = ["billing/"]\n'
        '\n[[quota]]\nwho = ["billing"]\nlocks = 5\nttl_ms = "unlimited"\n'
    )
    line = f'billing = "sha256:{digest_of(key)}"\n'
    assert file.read_text() == TEXT.replace("'lock'\n", f"'lock'\n{tables}").replace(
        "Ann\n", f"Ann\n{line}"
    )
    assert key not in result.stderr
    assert read_access(str(file)).fingerprint in result.stderr


@pytest.mark.parametrize(
    "text",
    [
        TEXT,
        "\ufeff" + TEXT.replace("\n", "\r\n"),
        f'keys = {{ops = "{OPS}"}}\nallow = [{{who = "ops", may = "lock"}}]\n',
        f'keys.ops = "{OPS}"\n',
        '[keys]\n\n[[allow]]\nwho = "x"\nmay = "lock"\nlocks = """\n[keys]\n"""\n',
    ],
    ids=["plain", "windows", "inline", "dotted", "bracket in a string"],
)
@pytest.mark.parametrize("name", ["billing", 'a.b "ü"'])
def test_add_rotate_and_revoke_restore_the_file(file, text, name):
    file.write_bytes(text.encode())
    first = done("add", file, name, "--quota", "locks=5")["key"]
    second = done("rotate", file, name)["key"]
    found, data = read_access(str(file)), file.read_bytes()
    done("revoke", file, name)

    assert list(found.keys_of(name)) == [digest_of(first), digest_of(second)]
    assert (found.rights(name).lock, found.quotas.of(name).locks) == ((f"{name}/",), 5)
    assert data.count(b"\r\n") in (0, data.count(b"\n"))
    assert file.read_bytes().replace(b" ", b"") == text.encode().replace(b" ", b"")


def test_a_first_team_is_added_to_an_empty_file(file):
    file.write_text("# For Helm.")
    key = done("add", file, "billing")["key"]
    assert read_access(str(file)).owner_of(digest_of(key)) == "billing"

    done("revoke", file, "billing")
    assert (read_access(str(file)).names, "# For Helm.\n" in file.read_text()) == ([], True)


def test_the_old_key_expires_without_another_edit(file):
    now_s = [time.time()]
    new = done("rotate", file, "orders", "--overlap", "1h")["key"]
    loaded = AccessFile(str(file), wall_clock=lambda: now_s[0])

    def after(seconds):
        now_s[0] += seconds
        changed = loaded.read_again()
        return changed, *(loaded.access.owner_of(digest_of(key)) for key in ("old-key", new))

    assert [after(3_599), after(400), after(1)] == [
        (False, "orders", "orders"),
        (True, None, "orders"),
        (False, None, "orders"),
    ]
    restarted = AccessFile(str(file), wall_clock=lambda: now_s[0]).access
    assert restarted.why_refused(digest_of("old-key")) == "the API key has expired"
    assert "# ask Ann" in file.read_text()
    assert f"key     {digest_of('old-key')[:8]} expires at" in access("show", file).stdout


def test_a_second_rotation_never_extends_a_key_and_removes_expired_ones(file):
    first = done("rotate", file, "orders", "--overlap", "1h")["keys"]
    second = done("rotate", file, "orders", "--overlap", "2h")["keys"]
    assert second[0] == first[0]
    assert [bool(key["expires"]) for key in second] == [True, True, False]

    file.write_text(file.read_text().replace(first[0]["expires"], "2001-01-01T00:00:00+01:00"))
    assert done("rotate", file, "orders", "--overlap", "forever")["keys"][:2] == second[1:]
    assert len(done("rotate", file, "orders", "--overlap", "0")["keys"]) == 1
    assert "until" not in file.read_text()


def test_revoke_removes_one_key_or_the_name_from_shared_rules(file):
    old, new = done("rotate", file, "orders")["keys"]
    assert done("revoke", file, "orders", "--key", old["id"].upper())["keys"] == [new]

    done("revoke", file, "orders")
    assert read_access(str(file)).names == ["ops", "shop"]


def test_the_last_administrator_is_revoked_only_by_force(file):
    old, new = done("rotate", file, "ops")["keys"]
    for arguments in ([], ["--key", new["id"]]):
        result = access("revoke", file, "ops", *arguments)
        assert (result.exit_code, "--force" in result.stderr) == (2, True)

    done("revoke", file, "ops", "--key", old["id"])
    done("revoke", file, "ops", "--force")
    assert "ops" not in read_access(str(file)).names


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["add", "orders"], "already in the file"),
        (["add", "shop"], "already in the file"),
        (["add", "*"], "reserved"),
        (["add", "x", "--prefix", ""], "not empty"),
        (["add", "x", "--prefix", "x/*"], "the result would be invalid"),
        (["add", "x", "--quota", "lock=5"], "FIELD is one of locks"),
        (["add", "x", "--quota", "ttl_ms=1"], "at least 100"),
        (["rotate", "order"], "did you mean 'orders'"),
    ],
)
def test_a_refused_edit_leaves_no_trace(file, arguments, message):
    result = access(arguments[0], file, *arguments[1:], "--key-file", file.with_name("key"))

    assert (result.exit_code, message in result.stderr, result.stdout) == (2, True, "")
    assert (file.read_text(), list(file.parent.iterdir())) == (TEXT, [file])


@pytest.mark.parametrize(
    "until", ["2030-01-01", "2030-01-01T00:00:00", "soon", "0001-01-01T00:00+01:00"]
)
def test_an_expiry_needs_a_time_and_a_zone(file, until):
    file.write_text(TEXT.replace(OLD, f"{OLD} until {until}"))
    assert "keys.orders: `until` needs a time with its zone" in access("show", file).stderr


def test_links_and_modes_are_kept_and_the_key_file_is_private(file):
    link, key_file = file.with_name("link"), file.with_name("key")
    link.symlink_to(file.name)
    file.chmod(0o640)

    assert "key" not in done("add", link, "billing", "--key-file", key_file)
    assert access("rotate", link, "billing", "--key-file", key_file).exit_code == 2
    assert list(read_access(str(file)).keys_of("billing")) == [
        digest_of(key_file.read_text().strip())
    ]
    assert link.is_symlink()
    assert [one.stat().st_mode & 0o777 for one in (file, key_file)] == [0o640, 0o600]


def test_concurrent_commands_lose_no_team(file):
    def add(name):
        edit(file, partial(teams.add, name=name, key=name, may=["lock"], prefixes=[], quota={}))

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(add, "abcdefgh"))
    assert read_access(str(file)).key_owners == {*"abcdefgh", "ops", "orders"}


def test_what_an_editor_saves_meanwhile_is_kept(file):
    with pytest.raises(teams.EditError, match="changed meanwhile"):
        edit(file, lambda *_: file.write_text(TEXT + "# saved\n"))
    assert (file.read_text(), list(file.parent.iterdir())) == (TEXT + "# saved\n", [file])


def test_a_mounted_secret_is_not_edited(tmp_path, file):
    (tmp_path / "..2030_01_01").mkdir()
    file.symlink_to(file.rename(tmp_path / "..2030_01_01" / file.name))
    assert "give to Helm" in access("add", file, "billing").stderr


def test_the_copies_of_init_are_updated_unless_they_differ(tmp_path):
    out = tmp_path / "cluster"
    CliRunner().invoke(main, ["init", "--nodes", "a,b,c", "--out", str(out)])
    master, *copies = sorted(out.glob("*/access.toml"))
    copies[2].write_text(TEXT)

    result = access("rotate", out, "admin")

    assert [copy.read_text() for copy in copies] == [master.read_text()] * 2 + [TEXT]
    assert "until" in master.read_text()
    assert f"{copies[2]} was not updated" in result.stderr
    assert result.stderr.count("holds an old key") == result.stderr.count("admin.apikey") == 1
    assert f"is a copy: edit {master}" in access("add", copies[0], "billing").stderr
