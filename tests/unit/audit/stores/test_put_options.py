"""What of encryption, class, pace and parts is allowed, how a body is paced, and what a store may not pass over."""

from typing import Any

import pytest
from botocore.exceptions import ClientError
from click.testing import CliRunner

from raftlock.audit.shipping.worker import WorkerConfig, decode_config
from raftlock.audit.stores.ages import BadAge, Retention, parse_ages
from raftlock.audit.stores.put_options import (
    DEFAULT,
    ENCRYPTIONS,
    PART_SIZE_MAX,
    READABLE_CLASSES,
    BadPutOption,
    PutOptions,
)
from raftlock.audit.stores.rate_limit import PacedBody, Pacer
from raftlock.audit.stores.s3_writer import Writer
from raftlock.audit.stores.store import StoreRefused
from raftlock.cli.main import main
from raftlock.server.config.load import config_from
from raftlock.server.config.schema import SETTINGS, ConfigError


def test_valid_options_are_accepted() -> None:
    """Each encryption, class and limit on S3; and no option at all in a directory."""
    PutOptions("aws:kms", "k", "GLACIER_IR", 16_384, 5 << 20).check("s3")
    PutOptions("AES256", bandwidth=1 << 40, part_size=5 << 30).check("s3")
    PutOptions().check("file")


@pytest.mark.parametrize(
    ("put", "option", "says"),
    [
        (PutOptions(encryption="rot13"), "encryption", "not one of default, AES256, aws:kms"),
        (
            PutOptions(kms_key="k"),
            "kms_key",
            "requires aws:kms encryption, but encryption is default",
        ),
        (
            PutOptions("AES256", "k"),
            "kms_key",
            "requires aws:kms encryption, but encryption is AES256",
        ),
        (PutOptions(storage_class="GLACIER"), "storage_class", "to archive records later"),
        (PutOptions(bandwidth=16_383), "bandwidth", "less than 16384 bytes per second"),
        (PutOptions(bandwidth=-1), "bandwidth", "less than 16384 bytes per second"),
        (PutOptions(part_size=1 << 20), "part_size", "not between 5242880 and 5368709120"),
    ],
)
def test_invalid_option_is_named_in_the_error(put: PutOptions, option: str, says: str) -> None:
    """The command line with its flag, the configuration with its field."""
    with pytest.raises(BadPutOption) as caught:
        put.check("s3")

    assert (caught.value.option, says in caught.value.problem) == (option, True)


@pytest.mark.parametrize("put", [PutOptions("AES256"), PutOptions(bandwidth=1 << 20)])
def test_file_store_refuses_s3_options(put: PutOptions) -> None:
    """They would be passed over in silence."""
    with pytest.raises(BadPutOption, match="applies only to an S3 bucket"):
        put.check("file")


def test_a_flag_is_named_with_exit_code_2(tmp_path: Any) -> None:
    """By its name on the command line."""
    (tmp_path / "audit").mkdir()

    done = CliRunner().invoke(
        main,
        ["audit", "ship", "--data", str(tmp_path), "--to", "s3://b/x", "--bandwidth", "9"],
    )  # fmt: skip

    assert (done.exit_code, "--bandwidth: 9 is less than" in done.stderr) == (2, True)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("audit_kms_key", "k"), ("audit_bandwidth", 9), ("audit_part_size", 9), ("audit_encryption", "rot13"),
        ("audit_move", "9:COLD"), ("audit_expire", -1), ("audit_object_lock", "for ever"),
    ],
)  # fmt: skip
def test_a_field_is_named(field: str, value: object) -> None:
    """By its name in the file."""
    with pytest.raises(ConfigError) as caught:
        config_from({"node_id": 1, "data_dir": "x", "audit_tier": "s3://b/x", field: value})

    assert caught.value.field == field


@pytest.mark.parametrize(
    ("field", "value"),
    [("audit_move", "30:GLACIER"), ("audit_expire", 9), ("audit_object_lock", "governance:9")],
)
def test_a_directory_deletes_nothing_by_itself(field: str, value: object) -> None:
    """What the bucket's rules would do is refused, and not passed over in silence."""
    with pytest.raises(ConfigError, match=f"{field}: .*S3 bucket.*audit_tier is a directory"):
        config_from({"node_id": 1, "data_dir": "x", "audit_tier": "file:///x", field: value})


def test_the_configuration_allows_what_a_bucket_takes() -> None:
    """Its own lists, which stand where the audit is not imported, are the same."""
    known = {setting.name: setting for setting in SETTINGS}

    assert known["audit_encryption"].choices == ENCRYPTIONS
    assert known["audit_storage_class"].choices == READABLE_CLASSES
    assert known["audit_part_size"].high == PART_SIZE_MAX
    assert config_from({"node_id": 1, "data_dir": "x"}).put_options == PutOptions()


def test_shipper_options_round_trip_through_the_command_line() -> None:
    """As it was given, options included."""
    order = WorkerConfig("d", "s3://b/x", put=PutOptions("aws:kms", "k", "GLACIER_IR", 1, 2))

    assert decode_config(order.encode()) == order


def test_pacer_keeps_the_rate_without_credit_for_idle_time() -> None:
    """Ten bytes at ten a second take a second; after a pause the next goes at once, and the one behind it waits."""
    now, slept = [100.0], list[float]()

    def sleep(wait_s: float) -> None:
        slept.append(wait_s)
        now[0] += wait_s

    pacer = Pacer(10, clock=lambda: now[0], sleep=sleep)

    for size in (10, 5, 5):
        pacer.wait(size)
    now[0] += 50
    pacer.wait(20)
    pacer.wait(1)

    assert slept == pytest.approx([1.0, 0.5, 2.0])


def test_body_is_paced_only_once_the_request_is_sent() -> None:
    """What is read for the signature takes no time."""
    waited: list[float] = []
    pacer = Pacer(1, clock=lambda: 0.0, sleep=waited.append)
    body = PacedBody(b"abcdef", pacer)

    signed = body.read()
    body.seek(0)
    body.begin()
    sent = [body.read(3), body.read(3), body.read(3)]

    assert (signed, sent, waited) == (b"abcdef", [b"abc", b"def", b""], [3.0])


def test_store_that_ignores_encryption_gets_no_record() -> None:
    """Its answer does not say that an object is encrypted. What was put once would count as shipped, and stay in plain."""
    put: list[str] = []

    def call(_: str, **arguments: Any) -> dict[str, str]:
        put.append(arguments["Key"])
        return {}

    writer = Writer(call, PutOptions("AES256"), prefix="p/")

    for _ in range(2):
        with pytest.raises(
            StoreRefused, match="encryption: the store accepted an object without confirming AES256"
        ):
            writer.write("k", b"x", {}, record=True)
    assert put == ["p/encryption.probe"] * 2


def test_failed_multipart_upload_is_aborted() -> None:
    """The upload is aborted, and the refusal is what is told."""
    asked: list[str] = []

    def call(operation: str, **_: object) -> dict[str, str]:
        asked.append(operation)
        if operation == "upload_part" and asked.count("upload_part") > 2:
            raise ClientError({"Error": {"Code": "AccessDenied"}}, "UploadPart")
        if operation == "complete_multipart_upload":
            raise ClientError({"Error": {"Code": "PreconditionFailed"}}, "x")
        return {"UploadId": "u", "ETag": "e"}

    writer = Writer(call, PutOptions(part_size=3), prefix="p/")
    writer._options = PutOptions(part_size=100)
    writer._probe_multipart()
    writer._options = PutOptions(part_size=3)
    with pytest.raises(StoreRefused, match="AccessDenied"):
        writer.write("k", b"abcdefgh", {}, record=True)

    assert asked[-3:] == ["upload_part", "upload_part", "abort_multipart_upload"]
    assert PutOptions().encryption == DEFAULT


def test_a_retention_is_a_mode_and_days() -> None:
    """And nothing else."""
    assert parse_ages((), 0, "compliance:365").retention == Retention("compliance", 365)
    for text in (
        "compliance",
        "compliance:3y",
        "governance:0",
        "governance:-1",
        "legal:3",
        "36501",
    ):
        with pytest.raises(BadAge, match="is not MODE:DAYS"):
            parse_ages((), 0, text)
