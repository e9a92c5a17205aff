"""Encryption, storage class, pace, parts and Object Lock: on moto's server, and on a real store where one can be had."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from raftlock.audit.shipping.shipper import Shipper
from raftlock.audit.shipping.verify import verify_archive
from raftlock.audit.shipping.worker import LEAD
from raftlock.audit.stores.put_options import PutOptions
from raftlock.audit.stores.rate_limit import Pacer
from raftlock.audit.stores.s3 import open_tier
from raftlock.audit.stores.store import ObjectStore, StoreRefused, sha256_of
from raftlock.cli.main import main
from raftlock.server.audit.shipper_process import shipper_command
from raftlock.server.config.load import config_from
from tests.e2e.moto_store import moto
from tests.e2e.s3 import Store, moto_only, new_bucket, s3, store
from tests.unit.audit.ship_kit import files_of_days, node
from tests.verification.s3_store import S3Store

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("s3"), pytest.mark.slow]
__all__ = ["moto", "s3", "store"]
MIB = 1 << 20
TWO_DAYS = files_of_days(length=110)
ONE_DAY = files_of_days(length=20)
KMS = PutOptions(encryption="aws:kms", kms_key="alias/audit", storage_class="GLACIER_IR")


def tier_of(store: Store, bucket: str, put: PutOptions) -> ObjectStore:
    """Return the bucket as a shipper opens it."""
    url = f"s3://{bucket}/prod"
    return open_tier(url, endpoint=store.endpoint, region="us-east-1", put=put)


def heads(store: Store, bucket: str) -> dict[str, Any]:
    """Return what the store says of each object."""
    client = store.client()
    listing = client.list_objects_v2(Bucket=bucket)["Contents"]
    return {one["Key"]: client.head_object(Bucket=bucket, Key=one["Key"]) for one in listing}


def audit(store: Store, verb: str, bucket: str, *more: str | Path) -> Result:
    """Run a command."""
    where = ("--to", f"s3://{bucket}/prod", "--endpoint", store.endpoint, "--region", "us-east-1")
    return CliRunner().invoke(main, ["audit", verb, *where, *map(str, more)])


@pytest.mark.parametrize("put", [PutOptions(encryption="AES256"), KMS])
@moto_only
def test_shipped_objects_use_the_encryption_and_storage_class(
    store: Store, tmp_path: Path, put: PutOptions
) -> None:
    """Every object has the encryption; records, and nothing else, the class; and verify passes."""
    bucket = new_bucket(store)
    tier = tier_of(store, bucket, put)

    Shipper(node(tmp_path, TWO_DAYS), tier).run_once()

    found = heads(store, bucket)
    said = {(one["ServerSideEncryption"], one.get("SSEKMSKeyId", "")) for one in found.values()}
    assert said == {(put.encryption, put.kms_key)}
    classes = {(key.split("/")[1], one.get("StorageClass", "STANDARD")) for key, one in found.items()}  # fmt: skip
    assert classes == {
        ("records", put.storage_class), ("manifests", "STANDARD"), ("cluster.json", "STANDARD"),
        ("encryption.probe", "STANDARD"),
    }  # fmt: skip
    report = verify_archive(tier, cold=True)
    assert (report.objects, report.problems) == (len(TWO_DAYS), [])


def test_a_store_that_refuses_an_option_is_an_error_that_names_it(
    s3: S3Store, tmp_path: Path
) -> None:
    """The real store has no encryption and says "InvalidRequest": the command says what it was asked for, and ends with 1."""
    bucket = new_bucket(s3)
    data = node(tmp_path / "audit", ONE_DAY).path.parent

    done = audit(
        s3, "ship", bucket, "--data", data, "--once", "--nice", "0",
        "--encryption", "aws:kms", "--kms-key", "k1",
    )  # fmt: skip

    assert (done.exit_code, s3.client().list_objects_v2(Bucket=bucket)["KeyCount"]) == (1, 0)
    assert "InvalidRequest" in done.stderr
    assert "the upload requested encryption aws:kms with kms_key k1" in done.stderr


def test_storage_class_is_accepted(store: Store, tmp_path: Path) -> None:
    """Records are in it, and read again."""
    bucket = new_bucket(store)
    tier = tier_of(store, bucket, PutOptions(storage_class="STANDARD_IA"))

    Shipper(node(tmp_path, ONE_DAY), tier).run_once()

    records = [one for key, one in heads(store, bucket).items() if "/records/" in key]
    assert {one["StorageClass"] for one in records} == {"STANDARD_IA"}
    assert verify_archive(tier, cold=True).problems == []


@moto_only
def test_multipart_upload_never_overwrites_an_object(store: Store) -> None:
    """Three parts, one object, with its note; a second one of the name is refused, and leaves no parts."""
    bucket = new_bucket(store)
    tier = tier_of(store, bucket, PutOptions(part_size=5 * MIB, encryption="AES256"))
    data, other = os.urandom(11 * MIB), os.urandom(11 * MIB)

    wrote = [tier.put_new("k", data), tier.put_new("k", other)]

    head = heads(store, bucket)["prod/k"]
    assert wrote == [True, False]
    assert (head["ETag"].strip('"')[-2:], head["ServerSideEncryption"]) == ("-3", "AES256")
    assert tier.read("k") == data
    assert tier.hashes("k") == {sha256_of(data)}
    assert "Uploads" not in store.client().list_multipart_uploads(Bucket=bucket)


def test_store_that_lets_multipart_uploads_overwrite_is_detected(s3: S3Store) -> None:
    """The real store does: the first object in parts is refused with the option's name, and nothing is written."""
    bucket = new_bucket(s3)
    tier = tier_of(s3, bucket, PutOptions(part_size=5 * MIB))

    with pytest.raises(
        StoreRefused, match="part_size: must be 0, because this store lets a multipart"
    ):
        tier.put_new("k", os.urandom(6 * MIB))

    assert list(heads(s3, bucket)) == ["prod/multipart.probe"]
    assert "Uploads" not in s3.client().list_multipart_uploads(Bucket=bucket)
    assert tier.put_new("small", b"x")


def test_each_uploaded_byte_is_rate_limited_exactly_once(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What is read to sign the request does not count, in one piece or in parts; the object is whole."""
    waited: list[int] = []
    monkeypatch.setattr(Pacer, "wait", lambda _, size: waited.append(size))
    tier = tier_of(store, new_bucket(store), PutOptions(bandwidth=32 << 10))
    data = os.urandom(200_000)

    tier.put_new("k", data)

    assert (sum(waited), max(waited) <= 16 << 10) == (len(data), True)
    assert tier.read("k") == data


@moto_only
def test_a_bucket_is_made_in_the_region_that_is_set_elsewhere(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without --region that of the environment counts, for the request as for the bucket."""
    bucket = new_bucket(store, make=False)
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-central-1")
    where = ("--to", f"s3://{bucket}/prod", "--endpoint", store.endpoint)

    done = CliRunner().invoke(main, ["audit", "init-bucket", *where, "--apply"])

    made = store.client().get_bucket_location(Bucket=bucket)
    assert (done.exit_code, made["LocationConstraint"]) == (0, "eu-central-1"), done.output


@pytest.mark.parametrize("where", [{"Prefix": ""}, {"Filter": {"Prefix": ""}}])
def test_a_rule_for_the_whole_bucket_stays(store: Store, where: dict[str, Any]) -> None:
    """Also one in the old form, which S3 does not take beside ours. Ours cleans up where nothing moves."""
    bucket, client = new_bucket(store), store.client()
    theirs = {"ID": "theirs", "Status": "Enabled", "Expiration": {"Days": 3_000}, **where}
    client.put_bucket_lifecycle_configuration(
        Bucket=bucket, LifecycleConfiguration={"Rules": [theirs]}
    )

    done, again = (audit(store, "init-bucket", bucket, "--move", "", "--apply") for _ in "12")

    rules = client.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
    whole, ours = sorted(rules, key=lambda rule: rule["ID"] != "theirs")
    # A store may tell the new form as the old one.
    assert (whole.get("Filter", whole)["Prefix"], whole["Expiration"]) == ("", {"Days": 3_000})
    assert ours["AbortIncompleteMultipartUpload"] == {"DaysAfterInitiation": 7}
    assert done.exit_code == 0
    assert again.stdout.endswith("nothing to do\n")


def test_object_lock_is_previewed_and_applied_idempotently(store: Store) -> None:
    """The bucket is made with it; what is shipped cannot be deleted; another time there is nothing to do."""
    bucket = new_bucket(store, make=False)
    flags = ("--object-lock", "compliance:2", "--move", "", "--json")

    shown = json.loads(audit(store, "init-bucket", bucket, *flags).stdout)
    done = json.loads(audit(store, "init-bucket", bucket, *flags, "--apply").stdout)
    again = audit(store, "init-bucket", bucket, *flags[:-1], "--apply").stdout
    longer = audit(
        store, "init-bucket", bucket, "--object-lock", "compliance:3", "--move", ""
    ).stdout

    lock = {"before": None, "after": "compliance, 2 days"}
    assert (shown["exists"], shown["applied"], shown["object_lock"]) == (False, False, lock)
    assert (done["applied"], done["object_lock"]) == (True, lock)
    assert again.endswith("\n  object lock: compliance, 2 days\nnothing to do\n")
    assert "- object lock: compliance, 2 days\n+ object lock: compliance, 3 days" in longer
    tier = tier_of(store, bucket, PutOptions())
    assert tier.put_new("k", b"x")
    client = store.client()
    head = client.head_object(Bucket=bucket, Key="prod/k")
    assert head["ObjectLockMode"] == "COMPLIANCE"
    with pytest.raises(client.exceptions.ClientError, match="AccessDenied"):
        client.delete_object(Bucket=bucket, Key="prod/k", VersionId=head["VersionId"])


def test_a_bucket_without_object_lock_is_an_error_that_says_what_to_do(
    store: Store,
) -> None:
    """Exit code 1, the way out, and the bucket as it was."""
    bucket = new_bucket(store)

    done = audit(
        store, "init-bucket", bucket, "--object-lock", "governance:9", "--expire", "99", "--apply",
        "--move", "",
    )  # fmt: skip

    assert (done.exit_code, "created without Object Lock. Let this command" in done.stderr) == (1, True)  # fmt: skip
    with pytest.raises(store.client().exceptions.ClientError, match="NoSuchLifecycle"):
        store.client().get_bucket_lifecycle_configuration(Bucket=bucket)


@moto_only
def test_the_nodes_own_shipper_writes_as_its_configuration_says(
    store: Store, tmp_path: Path
) -> None:
    """The process that a node starts gets every option."""
    bucket = new_bucket(store)
    node(tmp_path / "audit", ONE_DAY)
    config = config_from(
        {
            "node_id": 1,
            "data_dir": str(tmp_path),
            "audit_tier": f"s3://{bucket}/prod",
            "audit_endpoint": store.endpoint,
            "audit_region": "us-east-1",
            "audit_encryption": "aws:kms",
            "audit_kms_key": "alias/audit",
            "audit_storage_class": "GLACIER_IR",
            "audit_bandwidth": 1 << 30,
            "audit_part_size": 5 * MIB,
        }
    )
    process = subprocess.Popen(
        shipper_command(config), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    with process:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(f"{LEAD}\n")
        process.stdin.flush()
        said = (json.loads(line) for line in process.stdout)
        stands = next(line for line in said if line.get("passed") or line["event"] == "failed")
        process.kill()

    assert (stands["event"], stands["segments"]) == ("stands", 0)
    records = [one for key, one in heads(store, bucket).items() if "/records/" in key]
    assert len(records) == len(ONE_DAY)
    assert {(one["SSEKMSKeyId"], one["StorageClass"]) for one in records} == {
        ("alias/audit", "GLACIER_IR")
    }
