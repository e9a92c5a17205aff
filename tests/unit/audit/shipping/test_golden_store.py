"""Stores that earlier builds shipped still verify, compare equal to their segments, and give the same records.

Each directory of `tests/storage/shipped` holds a `file://` store, the segments that it was shipped from, and the output
of that build's `audit verify` and `audit query`. Never regenerate one: if a test fails, the code is wrong.
"""

import json
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftlock.cli.main import main

GOLDEN = Path(__file__).parents[3] / "storage" / "shipped"
pytestmark = pytest.mark.parametrize("build", ["839e07cc"])


def audit(*arguments: object) -> list[dict[str, object]]:
    """Run `raftlock audit …`, which must succeed, and return its lines of JSON."""
    done = CliRunner().invoke(main, ["audit", *map(str, arguments)])
    assert done.exit_code == 0, done.output
    return [json.loads(line) for line in done.stdout.splitlines()]


def test_it_verifies_and_matches_its_segments(build: str) -> None:
    """The digest, the gap and the counts are the same. A later report may have more fields."""
    golden = GOLDEN / build
    expected = json.loads((golden / "verify.json").read_text())
    url = (golden / "store").as_uri()

    (report,) = audit("verify", "--from", url, "--compare", "--data", golden / "data", "--json")

    assert {name: report[name] for name in expected} == expected


def test_a_query_returns_every_record(build: str) -> None:
    """With the same fields and in the same order."""
    golden = GOLDEN / build
    expected = [json.loads(line) for line in (golden / "records.jsonl").read_bytes().splitlines()]

    assert audit("query", "--from", (golden / "store").as_uri(), "--format", "jsonl") == expected


def test_a_shipper_continues_it(build: str, tmp_path: Path) -> None:
    """It accepts the objects that are there, and closes a day with the very manifest that the old build wrote."""
    store = shutil.copytree(GOLDEN / build / "store", tmp_path / "store")
    newest = max((store / "manifests").iterdir())
    manifest = newest.read_bytes()
    newest.unlink()
    data = GOLDEN / build / "data"

    (found,) = audit(
        "ship", "--data", data, "--to", store.as_uri(), "--once", "--nice", 0, "--json"
    )

    assert (found["shipped"], newest.read_bytes()) == ([], manifest)
