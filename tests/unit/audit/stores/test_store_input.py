"""Addresses, digests and ages as people type them mean the same as their clean forms, or get a message with the cause."""

import json
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftlock.audit.stores.ages import parse_ages
from raftlock.audit.stores.store import parse_place
from raftlock.cli.main import main
from raftlock.server.config.load import config_from
from raftlock.server.config.schema import ConfigError
from tests.unit.audit.shipping.test_golden_store import GOLDEN

STORE = GOLDEN / "839e07cc" / "store"
DIGEST = json.loads((STORE.parent / "verify.json").read_text())["digest"]
NOWHERE = "http://127.0.0.1:1"


def audit(*arguments: object) -> Result:
    """Run `raftlock audit …`."""
    return CliRunner().invoke(main, ["audit", *map(str, arguments)])


@pytest.mark.parametrize(
    ("typed", "clean"),
    [
        (" s3://bucket/prod \r\n", "s3://bucket/prod"),
        ("S3://bucket//prod/", "s3://bucket/prod"),
        ("/mnt/my audit", "file:///mnt/my%20audit"),
        ("/mnt/a#1", "file:///mnt/a%231"),
        ("~/audit", "file:///home/ann/audit"),
        ("file://localhost/mnt/audit", "file:///mnt/audit"),
        ("file:///mnt/audit ", "file:///mnt/audit"),
    ],
)
def test_an_address_as_it_is_typed(typed: str, clean: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whitespace, capitals in the scheme, and a path without one."""
    monkeypatch.setenv("HOME", "/home/ann")

    assert parse_place(typed) == parse_place(clean)


@pytest.mark.parametrize("verb", [("verify", "--from"), ("init-bucket", "--to")])
@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (("file://mnt/audit",), "with three slashes"),
        (("file:///mnt/a%00",), "is not an object store URL"),
        (("https://localhost/bucket",), "give the store's URL as the endpoint"),
        (("s3://localhost:9000/bucket",), "is not a bucket name"),
        (("s3://[bucket/prod",), "is not a URL"),
        (("s3://bucket/prod\u200b",), "has an invisible character"),
        (("s3://key:sec/ret@bucket/prod",), "must not contain credentials"),
        (("s3://b", "--endpoint", "localhost:9000"), "is not https://HOST[:PORT] or http://"),
        (("s3://b", "--endpoint", "http://localhost:90000"), "is not https://HOST[:PORT]"),
        (("s3://b", "--region", "EU (Frankfurt)"), "is not a name such as eu-central-1"),
    ],
)
def test_a_bad_address_is_a_usage_error_with_its_cause(
    verb: tuple[str, str], arguments: tuple[str, ...], says: str
) -> None:
    """No secret is repeated in the message."""
    done = audit(verb[0], "--endpoint", NOWHERE, verb[1], *arguments)

    assert (done.exit_code, says in done.stderr, "sec/ret" in done.output) == (2, True, False)


@pytest.mark.parametrize(
    ("field", "value"), [("audit_endpoint", "minio:9000"), ("audit_region", "EU (Frankfurt)")]
)
def test_a_node_refuses_to_start_with_a_store_it_could_never_reach(field: str, value: str) -> None:
    """Otherwise it would run and ship nothing. The rest of this configuration is accepted."""
    values = {"node_id": 1, "data_dir": "x", "audit_tier": "S3://b", "audit_expire": 400}
    assert config_from(values).audit_expire == 400

    with pytest.raises(ConfigError, match=field):
        config_from(values | {field: value})


@pytest.mark.parametrize("typed", [DIGEST.upper(), f" {DIGEST}\r\n"])
def test_an_anchor_as_it_is_pasted(typed: str) -> None:
    """In capitals, as PowerShell prints hashes, or with the end of its line."""
    assert audit("verify", "--from", STORE.as_uri(), "--anchor", typed).exit_code == 0


@pytest.mark.parametrize("form", ["{} 2026-11-26\r\n", "\ufeff{} 2026-11-26", "{}\n\n"])
def test_an_anchor_file_as_an_editor_saves_it(
    form: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its digest counts: the right one passes and another one fails."""
    monkeypatch.setenv("HOME", str(tmp_path))
    codes = []
    for digest in (DIGEST.upper(), "0" * 64):
        (tmp_path / "anchor").write_bytes(form.format(digest).encode())
        codes.append(audit("verify", "--from", STORE.as_uri(), "--anchor-file=~/anchor").exit_code)

    assert codes == [0, 1]


def test_ages_as_they_are_typed() -> None:
    """In either case, with a d for days, and with commas between the moves."""
    clean = parse_ages(["90:GLACIER_IR", "365:DEEP_ARCHIVE"], 0, "compliance:30")

    assert parse_ages(["90d:glacier_ir, 365:Deep_Archive"], 0, " COMPLIANCE:30d") == clean


def test_a_damaged_cluster_file_is_named(tmp_path: Path) -> None:
    """Also where the range is typed as `verify` prints it."""
    store = shutil.copytree(STORE, tmp_path / "store")
    (store / "cluster.json").write_text("")

    done = audit("give-up", "41 to 60", "--to", store, "--reason", "lost")

    assert (done.exit_code, "cluster.json has no cluster ID" in done.stderr) == (1, True)


def test_names_in_a_store_cannot_drive_the_terminal(tmp_path: Path) -> None:
    """Anybody who can write to the store chooses the keys that `verify` prints."""
    store = shutil.copytree(STORE, tmp_path / "store")
    (store / "manifests" / "\x1b[2J\nall is well").touch()

    assert "WRONG manifests/\\x1b[2J\\nall is well" in audit("verify", "--from", store).stdout
