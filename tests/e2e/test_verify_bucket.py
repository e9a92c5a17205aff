"""`audit verify --from` on a bucket: delete markers, overwritten versions, cold and frozen objects."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from botocore.client import BaseClient
from botocore.exceptions import ClientError

from raftlock.audit.segments.chain import HOUR_US
from raftlock.audit.stores.manifest import decode_manifest, encode_manifest
from tests.e2e.moto_store import moto
from tests.e2e.s3 import Store, moto_only, s3, store
from tests.e2e.test_ship import Place, data_of, ok
from tests.unit.audit.ship_kit import files_of_days

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("s3"), pytest.mark.slow]
__all__ = ["moto", "s3", "store"]
SEGMENTS = files_of_days(length=7, step_us=12 * HOUR_US)
"""Two on each of three days."""


class Archive(Place):
    """A bucket with three days of records, two of which have manifests."""

    def __init__(self, store: Store, folder: Path, *, versions: bool = False) -> None:
        super().__init__(store, versions=versions)
        self.data = data_of(folder, SEGMENTS)
        ok(self.run("ship", "--data", self.data, "--once", "--json"))
        self.content = self.objects()
        self.records = [key for key in self.content if key.startswith("records/")]
        self.manifests = [key for key in self.content if key.startswith("manifests/")]

    def put(self, key: str, body: bytes | None = None, **options: str) -> None:
        """Write an object again, with its own content unless there is another."""
        body = self.content[key] if body is None else body
        self.client.put_object(Bucket=self.bucket, Key=f"prod/{key}", Body=body, **options)

    def delete(self, key: str) -> Any:
        """Delete an object: where there are versions, that puts a marker on it."""
        return self.client.delete_object(Bucket=self.bucket, Key=f"prod/{key}")

    def verify(self, *flags: str | Path) -> tuple[int, Any, dict[str, str]]:
        """Return the exit code, the report, and its problems by key."""
        done = self.run("verify", "--json", *flags)
        report = json.loads(done.stdout)
        return done.exit_code, report, {one["key"]: one["problem"] for one in report["problems"]}


def intercept(patch: pytest.MonkeyPatch, name: str, see: Callable[[dict[str, Any]], None]) -> None:
    """Pass the parameters of each call of an S3 operation to a function, which may change them or raise."""
    call = BaseClient._make_api_call

    def intercepted(client: Any, operation: str, parameters: dict[str, Any]) -> Any:
        if operation == name:
            see(parameters)
        return call(client, operation, parameters)

    patch.setattr(BaseClient, "_make_api_call", intercepted)


def downloads(patch: pytest.MonkeyPatch) -> set[str]:
    """Return a set that collects the keys of the objects that are downloaded from now on."""
    keys: set[str] = set()
    intercept(patch, "GetObject", lambda asked: keys.add(asked["Key"].removeprefix("prod/")))
    return keys


def flipped(data: bytes) -> bytes:
    """Return other bytes of the same size."""
    return data[:100] + bytes([data[100] ^ 1]) + data[101:]


def test_objects_behind_delete_markers_are_named(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing follows the newest day and manifest, so only their versions show that they were there."""
    archive = Archive(store, tmp_path, versions=True)
    hidden = [archive.manifests[-1], *archive.records[-2:]]
    markers = {key: archive.delete(key)["VersionId"] for key in hidden}

    with monkeypatch.context() as patch:
        intercept(patch, "ListObjectVersions", lambda asked: asked.update(MaxKeys=3))
        code, _, problems = archive.verify()
    for key, marker in markers.items():
        archive.client.delete_object(Bucket=archive.bucket, Key=f"prod/{key}", VersionId=marker)

    assert (code, list(problems)) == (1, hidden)
    assert all("hidden by a delete marker" in problem for problem in problems.values())
    assert archive.verify()[0] == 0


def test_markers_of_expired_days_and_under_a_new_copy_are_no_damage(
    store: Store, tmp_path: Path
) -> None:
    """A lifecycle rule expires objects with delete markers, and a shipper puts a deleted object back on top of one."""
    archive = Archive(store, tmp_path, versions=True)
    archive.delete(archive.records[-1])
    ok(archive.run("ship", "--data", archive.data, "--once", "--json"))
    for key in archive.records[:2]:
        archive.delete(key)
    whole, since = archive.verify(), archive.verify("--since", "2026-11-26")
    archive.delete(archive.records[-1])

    assert (list(whole[2]), since[0]) == (archive.records[:2], 0)
    assert list(archive.verify("--since", "2026-11-26")[2]) == archive.records[-1:]


def test_a_hidden_store_is_not_taken_for_a_wrong_prefix(store: Store, tmp_path: Path) -> None:
    """After `aws s3 rm --recursive` the records can still be brought back."""
    archive = Archive(store, tmp_path, versions=True)
    for key in archive.content:
        archive.delete(key)

    done = archive.run("verify")

    assert (done.exit_code, "cluster.json: hidden by a delete marker" in done.stderr) == (1, True)


def test_an_overwritten_manifest_is_named_until_it_is_put_back(
    store: Store, tmp_path: Path
) -> None:
    """The newest manifest is replaced by a valid one that has a wrong hash for a cold object."""
    archive = Archive(store, tmp_path, versions=True)
    key = archive.manifests[-1]
    manifest = decode_manifest(archive.content[key], file=key)
    first, *others = manifest.objects
    archive.put(first.key, StorageClass="STANDARD_IA")
    forged = manifest._replace(objects=(first._replace(sha256="0" * 64), *others))
    archive.put(key, encode_manifest(forged))

    problems = archive.verify()[2]
    archive.put(key)

    assert problems == {key: "overwritten: it differs from its first version"}
    assert archive.verify()[0] == 0


@moto_only
def test_verify_reports_missing_permission_to_list_versions(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rest is checked, and the report does not claim to be complete."""
    archive = Archive(store, tmp_path, versions=True)
    assert archive.verify()[1]["complete"]

    def deny(_: object) -> None:
        raise ClientError({"Error": {"Code": "AccessDenied"}}, "ListObjectVersions")

    intercept(monkeypatch, "ListObjectVersions", deny)
    code, report, _ = archive.verify()

    assert (code, report["complete"]) == (0, False)
    assert "NOT CHECKED delete markers" in archive.run("verify").stdout


def test_cold_objects_are_downloaded_only_on_request(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By default a wrong size is still found, and the output says whose content was not checked."""
    archive = Archive(store, tmp_path)
    changed, truncated, intact = cold = archive.records[:3]
    archive.put(changed, flipped(archive.content[changed]), StorageClass="GLACIER_IR")
    archive.put(truncated, archive.content[truncated][:-1], StorageClass="STANDARD_IA")
    archive.put(intact, StorageClass="INTELLIGENT_TIERING")
    read = downloads(monkeypatch)

    _, report, problems = archive.verify()
    text = archive.run("verify").stdout

    size = sum(len(archive.content[key]) for key in cold) - 1
    assert read == archive.content.keys() - cold
    assert (list(problems), report["cold"], report["complete"]) == ([truncated], 3, False)
    assert f"NOT CHECKED the content of 3 objects in cold storage, {size} bytes" in text
    assert set(archive.verify("--cold")[2]) == {changed, truncated}


def test_an_overwritten_cold_object_is_downloaded(store: Store, tmp_path: Path) -> None:
    """Its versions show that it changed. One that was only copied to a cold class stays unread."""
    archive = Archive(store, tmp_path, versions=True)
    changed, copied = archive.records[:2]
    archive.put(changed, flipped(archive.content[changed]), StorageClass="GLACIER_IR")
    archive.put(copied, StorageClass="GLACIER_IR")

    _, report, problems = archive.verify()

    assert (list(problems), report["cold"]) == ([changed], 1)


@moto_only
def test_verify_continues_past_frozen_objects(store: Store, tmp_path: Path) -> None:
    """They are counted as not checked and not compared, and damage behind them is found."""
    archive = Archive(store, tmp_path)
    archive.put(archive.records[0], StorageClass="DEEP_ARCHIVE")
    archive.put(archive.records[1], StorageClass="GLACIER")
    flags = ("--cold", "--compare", "--data", archive.data)
    code, report, _ = archive.verify(*flags)
    damaged = archive.records[3]
    archive.put(damaged, flipped(archive.content[damaged]))

    counts = [report[name] for name in ("frozen", "not_compared", "compared", "complete")]
    assert (code, counts) == (0, [2, 2, 4, False])
    assert list(archive.verify(*flags)[2]) == [damaged]


@moto_only
def test_a_frozen_manifest_is_one_problem(store: Store, tmp_path: Path) -> None:
    """A lifecycle rule for the whole bucket can cause it. Neither its objects nor the next manifest are blamed."""
    archive = Archive(store, tmp_path)
    archive.put(archive.manifests[0], StorageClass="GLACIER")

    code, report, problems = archive.verify()

    assert (code, list(problems), report["objects"]) == (1, archive.manifests[:1], len(SEGMENTS))
