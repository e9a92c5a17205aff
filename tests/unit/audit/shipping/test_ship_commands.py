"""The commands on a directory as a store: what they print, what they end with, and what they say of bad input."""

import hashlib
import json
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftlock.audit.shipping.shipper import PassResult, Shipper
from raftlock.cli.main import SERVER_PACKAGES, main
from tests.unit.audit.ship_kit import MemoryTier, ShakyTier, files_of_days, node


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A data directory with three days of segments."""
    node(tmp_path / "data" / "audit")
    return tmp_path / "data"


def audit(*arguments: object) -> Result:
    """Run `raftlock audit …`."""
    return CliRunner().invoke(main, ["audit", *map(str, arguments)])


def test_ship_status_verify_and_query_agree(data: Path, tmp_path: Path) -> None:
    """Status, ship, status, verify and query agree on what there is."""
    url = (tmp_path / "store").as_uri()
    segments = len(files_of_days())

    before = audit("ship", "--data", data, "--to", url, "--status", "--json", "--nice", 0)
    done = audit("ship", "--data", data, "--to", url, "--once", "--json", "--nice", 0)
    after = audit("ship", "--data", data, "--to", url, "--status", "--nice", 0)
    verified = audit("verify", "--from", url, "--compare", "--data", data, "--json")
    asked = audit(
        "query",
        "--from",
        url,
        "--resource",
        "a",
        "--operation",
        "offer",
        "--limit",
        2,
        "--format",
        "jsonl",
    )

    assert json.loads(before.output)["segments"] == segments
    assert len(json.loads(done.output)["shipped"]) == segments
    assert after.output == "all finished segments on this node have been shipped\n"
    report = json.loads(verified.output)
    assert (report["ok"], report["objects"], report["compared"]) == (True, segments, segments)
    rows = [json.loads(line) for line in asked.output.splitlines()]
    assert [(row["resource"], row["operation"]) for row in rows] == [("a", "offer")] * 2


def test_metrics_make_no_store_requests(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One that goes away right behind a whole pass does not end the shipper, and what waits is told."""
    fails, run_once = [""], Shipper.run_once

    def and_it_goes_away(shipper: Shipper) -> PassResult:
        found = run_once(shipper)
        fails[0] = "before"
        return found

    store = ShakyTier(MemoryTier(), lambda: fails[0])
    monkeypatch.setattr("raftlock.cli.audit.ship.open_store", lambda *_, **__: store)
    monkeypatch.setattr(Shipper, "run_once", and_it_goes_away)
    file = tmp_path / "metrics"

    done = audit("ship", "--data", data, "--to", "x", "--once", "--metrics", file, "--nice", 0)

    assert (done.exit_code, "raftlock_audit_ship_lag_segments 0\n" in file.read_text()) == (0, True)


def test_metrics_write_failure_does_not_stop_the_shipper(data: Path, tmp_path: Path) -> None:
    """Their disk is full, or somebody removed their directory: it says so, and ships."""
    file, store = tmp_path / "gone" / "metrics", tmp_path / "store"

    done = audit(
        "ship", "--data", data, "--to", store.as_uri(), "--once", "--metrics", file, "--nice", 0
    )

    assert (done.exit_code, f"{file}: No such file" in done.stderr) == (0, True)
    assert "wrote the manifest for " in done.stdout


def test_anchor_file_advances_only_when_verification_passes(data: Path, tmp_path: Path) -> None:
    """It is made by the first look, follows the newest day, and a store without that day is not what it was."""
    store, note = tmp_path / "store", tmp_path / "anchor"
    audit("ship", "--data", data, "--to", store.as_uri(), "--once", "--nice", 0)
    manifests = sorted((store / "manifests").iterdir())
    newest = manifests[-1].read_bytes()
    look = ("verify", "--from", store.as_uri(), "--anchor-file", note)
    manifests[-1].unlink()
    first = audit(*look).exit_code, note.read_text()
    manifests[-1].write_bytes(newest)
    second = audit(*look).exit_code, note.read_text()
    manifests[-1].unlink()

    lost = audit(*look)

    days = [manifest.stem.removeprefix("day=") for manifest in manifests]
    assert [(code, text.split()[1]) for code, text in (first, second)] == [
        (0, days[-2]),
        (0, days[-1]),
    ]
    assert second[1].split()[0] == hashlib.sha256(newest).hexdigest()
    assert (
        lost.exit_code,
        "no manifest has the anchor digest" in lost.stderr,
        note.read_text(),
    ) == (1, True, second[1])


def test_an_anchor_file_of_something_else_is_left_alone(data: Path, tmp_path: Path) -> None:
    """A wrong path must not cost a file."""
    store, note = tmp_path / "store", tmp_path / "letter"
    audit("ship", "--data", data, "--to", store.as_uri(), "--once", "--nice", 0)
    note.write_text("Dear Ann,\n")

    result = audit("verify", "--from", store.as_uri(), "--anchor-file", note)

    assert (result.exit_code, note.read_text()) == (2, "Dear Ann,\n")


def test_damage_is_reported_with_exit_code_1(data: Path, tmp_path: Path) -> None:
    """A segment that is not whole is on stderr with its file, and an object that is not by its key."""
    url = (tmp_path / "store").as_uri()
    name = sorted(files_of_days())[2]
    file = data / "audit" / name
    file.write_bytes(file.read_bytes()[:-1] + b"?")

    shipped = audit("ship", "--data", data, "--to", url, "--once", "--nice", 0)
    verified = audit("verify", "--from", url)

    assert (shipped.exit_code, name in shipped.stderr) == (1, True)
    assert (verified.exit_code, "are missing before this object" in verified.stderr) == (1, True)


def test_failed_verify_prints_one_json_object(data: Path, tmp_path: Path) -> None:
    """With --json stdout has the report alone, of a node and of a store; the first thing wrong is on stderr."""
    url = (tmp_path / "store").as_uri()
    audit("ship", "--data", data, "--to", url, "--once", "--nice", 0)
    next((tmp_path / "store").glob("records/**/*.parquet")).unlink()
    file = data / "audit" / sorted(files_of_days())[2]
    file.write_bytes(file.read_bytes()[:-1] + b"?")

    found = [audit("verify", *of, "--json") for of in (("--data", data), ("--from", url))]

    assert [(one.exit_code, json.loads(one.stdout)["ok"]) for one in found] == [(1, False)] * 2
    assert all(one.stderr.startswith("raftlock: ") for one in found)


@pytest.mark.parametrize(
    "since", ["2026-11-26", "2026-11-26T23:30:00Z", "2026-11-27T01:30:00+02:00"]
)
def test_store_verify_starts_at_the_day_of_the_given_time(
    data: Path, tmp_path: Path, since: str
) -> None:
    """The day before expired: without --since that is damage, with any moment of the next day (UTC) it is not."""
    store = tmp_path / "store"
    audit("ship", "--data", data, "--to", store.as_uri(), "--once", "--nice", 0)
    for file in store.glob("records/day=2026-11-25/**/*.parquet"):
        file.unlink()

    expired = audit("verify", "--from", store.as_uri())
    found = audit("verify", "--from", store.as_uri(), "--since", since)

    assert (expired.exit_code, found.exit_code, found.stderr) == (1, 0, "")


def test_node_verify_starts_at_the_segment_of_the_given_time(data: Path) -> None:
    """What is older is not looked at, and it says so; behind all segments the newest one still is."""
    names = sorted(files_of_days())
    old, newest = data / "audit" / names[2], data / "audit" / names[-1]
    old.write_bytes(old.read_bytes()[:-1] + b"?")

    whole, day, ago = (
        audit("verify", "--data", data, *since)
        for since in ((), ("--since", "2026-11-26T12:00:00Z"), ("--since", "0s"))
    )
    newest.write_bytes(newest.read_bytes()[:-1] + b"?")
    damaged = audit("verify", "--data", data, "--since", "0s")

    assert [one.exit_code for one in (whole, day, ago, damaged)] == [1, 0, 0, 1]
    assert "older segments were not checked (--since)" in day.stdout
    assert ago.stdout.startswith("1 segment, ")
    assert newest.name in damaged.stderr


def test_a_configuration_says_which_bucket(tmp_path: Path) -> None:
    """A flag wins over it, and what is wrong in it is named with its line."""
    config = tmp_path / "raftlock.toml"
    config.write_text('audit_tier = "file:///x"\n')
    place = audit("init-bucket", "--config", config)
    flag = audit("init-bucket", "--config", config, "--to", "file:///y")
    config.write_text('audit_tier = "s3://b"\naudit_expire = 9\naudit_move = "30:GLACIER"\n')
    wrong = audit("init-bucket", "--config", config)

    assert [one.exit_code for one in (place, flag, wrong)] == [2, 2, 2]
    assert (
        "file:///x: this command" in place.stderr,
        "file:///y: this command" in flag.stderr,
    ) == (True, True)
    assert (
        f"{config}, line 2: audit_expire: expiry (9 days) must be later than the last transition (30 days)"
        in wrong.stderr
    )


@pytest.mark.parametrize(
    ("arguments", "code", "says"),
    [
        (("ship", "--to", "bucket/x"), 2, "use s3://BUCKET/PREFIX or file:///"),
        (("query", "--from", "file:///nowhere/at/all"), 1, "contains no shipped audit"),
        (("verify", "--from", "file:///nowhere/at/all"), 1, "contains no shipped audit"),
        (
            ("query", "--from", "file:///x", "--since", "soon"),
            2,
            "'soon' is not a valid time: use a form such as 2h",
        ),
        (("verify", "--since", "soon"), 2, "'soon' is not a valid time: use a form such as 2h"),
        (
            ("verify", "--from", "file:///x", "--since", "soon"),
            2,
            "'soon' is not a valid time: use a form such as 2h",
        ),
        (("verify", "--from", "file:///x", "--data", "x"), 2, "requires --compare: add it"),
        (("verify", "--anchor", "00"), 2, "add --from"),
        (("verify", "--anchor", ""), 2, "add --from"),
        (("verify", "--from", "file:///x", "--anchor", ""), 2, "'' is not a digest"),
        (("verify", "--anchor-file", "x"), 2, "add --from"),
        (("init-bucket", "--to", "file:///x"), 2, "needs an S3 bucket"),
        (("init-bucket", "--to", "s3://b", "--move", "9:COLD"), 2, "is not DAYS:CLASS"),
        (
            ("init-bucket", "--to", "s3://b", "--move", "30:GLACIER", "--expire", "9"),
            2,
            "later than the last transition (30 days)",
        ),
        (("init-bucket",), 2, "Missing option '--to'"),
    ],
)
def test_bad_input_says_what_is_allowed(
    data: Path, arguments: tuple[str, ...], code: int, says: str
) -> None:
    """The exit code and the words."""
    where = ("--data", data, "--nice", 0) if arguments[0] == "ship" else ()

    result = audit(*arguments, *where)

    assert (result.exit_code, says in result.stderr) == (code, True)


@pytest.mark.parametrize(
    ("lacks", "arguments", "says"),
    [
        (["lz4", "crc32c"], ["audit", "verify", "--data", "x"], "pip install 'raftlock[server]'"),
        (["lz4", "crc32c"], ["release", "x", "--token", "0"], "--token"),
        (
            [*SERVER_PACKAGES],
            ["get", "x", "--endpoints", "127.0.0.1:1", "--timeout", "100ms"],
            "no node could be reached",
        ),
        (
            [*SERVER_PACKAGES],
            ["server", "--node-id", "1", "--data-dir", "x"],
            "pip install 'raftlock[server]'",
        ),
        (["uvloop"], ["server", "--node-id", "1", "--data-dir", "x"], "this needs uvloop"),
        (["pyarrow"], ["audit", "query", "--from", "file:///x"], "pip install 'raftlock[audit]'"),
        (["boto3"], ["dev", "--audit-s3", "file:///x"], "pip install 'raftlock[audit]'"),
        (
            ["pyarrow"],
            ["server", "--node-id", "1", "--data-dir", "x", "--audit-tier", "file:///x"],
            "pip install 'raftlock[audit]'",
        ),
        (["boto3"], ["audit", "init-bucket", "--to", "s3://b"], "pip install 'raftlock[audit]'"),
    ],
)
@pytest.mark.slow
def test_missing_dependency_is_reported(lacks: list[str], arguments: list[str], says: str) -> None:
    """Where only the client or the server is installed, the other commands work, and these say what they need."""
    program = (
        "import sys\n"
        "class Without:\n"
        "    def __init__(self, finder):\n"
        "        self.finder = finder\n"
        "    def __getattr__(self, name):\n"
        "        return getattr(self.finder, name)\n"
        "    def find_spec(self, name, path=None, target=None):\n"
        f"        lacks = name.partition('.')[0] in {lacks}\n"
        "        return None if lacks else self.finder.find_spec(name, path, target)\n"
        "sys.meta_path[:] = map(Without, sys.meta_path)\n"
        "from raftlock.cli.main import main\n"
        f"main({arguments})\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=False, timeout=60
    )

    assert (done.returncode != 0, says in done.stderr, "Traceback" in done.stderr) == (
        True,
        True,
        False,
    )
