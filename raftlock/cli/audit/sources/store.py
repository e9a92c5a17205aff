"""The options that name an object store, and opening it.

boto3 and pyarrow are imported lazily, so that other commands work without them.
"""

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from raftlock.audit.sources.shipments import Shipments, find_shipments
from raftlock.audit.stores.put_options import (
    DEFAULT,
    ENCRYPTIONS,
    READABLE_CLASSES,
    STANDARD,
    BadPutOption,
    PutOptions,
)
from raftlock.audit.stores.store import (
    ObjectStore,
    Place,
    parse_place,
)
from raftlock.cli.audit.errors import exit_on_error, need_extra
from raftlock.cli.output import EXIT_USAGE, fail
from raftlock.cli.params import Integer

_NO_OPTIONS = PutOptions()


def tier_options(
    name: str, *, required: bool = True
) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add the store's URL as the option `name`, with --endpoint and --region.

    An optional URL ignores the environment, because `verify` without the flag checks the local
    disk.
    """

    def add(command: Callable[..., Any]) -> Callable[..., Any]:
        command = click.option(
            "--region",
            envvar="RAFTLOCK_AUDIT_REGION",
            help="S3 region (env: RAFTLOCK_AUDIT_REGION, then AWS_REGION).",
        )(command)
        command = click.option(
            "--endpoint",
            envvar="RAFTLOCK_AUDIT_ENDPOINT",
            metavar="URL",
            help="Endpoint of an S3-compatible store other than AWS (env: RAFTLOCK_AUDIT_ENDPOINT).",
        )(command)
        return click.option(
            name,
            "url",
            envvar="RAFTLOCK_AUDIT_TIER" if required else None,
            required=required,
            metavar="URL",
            help="The object store: s3://BUCKET/PREFIX or file:///DIRECTORY"
            + (" (env: RAFTLOCK_AUDIT_TIER)." if required else "."),
        )(command)

    return add


def put_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the upload options, which the command receives together as `put`."""

    @wraps(command)
    def run(
        *arguments: Any,
        encryption: str,
        kms_key: str,
        storage_class: str,
        bandwidth: int,
        part_size: int,
        **others: Any,
    ) -> Any:
        put = PutOptions(encryption, kms_key.strip(), storage_class, bandwidth, part_size)
        return command(*arguments, put=put, **others)

    added = (
        (
            "--encryption",
            DEFAULT,
            ENCRYPTIONS,
            "Server-side encryption; `default` uses the bucket's setting.",
        ),
        ("--kms-key", "", None, "KMS key ID or ARN. Defaults to the AWS managed key for S3."),
        ("--storage-class", STANDARD, READABLE_CLASSES, "Storage class of record objects."),
        ("--bandwidth", 0, None, "Upload limit in bytes per second; 0 means no limit."),
        ("--part-size", 0, None, "Part size in bytes for multipart uploads; 0 disables them."),
    )
    wrapped: Callable[..., Any] = run
    for name, default, choices, text in reversed(added):
        wrapped = click.option(
            name,
            envvar="RAFTLOCK_AUDIT_" + name[2:].replace("-", "_").upper(),
            default=default,
            type=click.Choice(choices, case_sensitive=False) if choices else None,
            metavar=name.rpartition("-")[2].upper() if choices else None,
            show_default=bool(default),
            help=f"{text} One of {', '.join(choices)}." if choices else text,
        )(wrapped)
    return wrapped


def check_tier(url: str) -> None:
    """Exit unless the URL is valid and the libraries for shipping are installed."""
    need_extra()
    with exit_on_error():
        parse_place(url)


def open_store(
    url: str,
    endpoint: str | None,
    region: str | None,
    put: PutOptions = _NO_OPTIONS,
    *,
    attempts_max: int = 5,
) -> ObjectStore:
    """Open a store, or exit if its URL or upload options are invalid.

    `attempts_max` applies to each request. Callers that retry by themselves pass 1.
    """
    need_extra()
    from raftlock.audit.stores.s3 import open_tier

    try:
        with exit_on_error():
            return open_tier(
                url, endpoint=endpoint, region=region, put=put, attempts_max=attempts_max
            )
    except BadPutOption as error:
        fail(f"--{error.option.replace('_', '-')}: {error.problem}", EXIT_USAGE)


generation_option = click.option(
    "--generation",
    type=Integer(0),
    metavar="G",
    help="With --shard, choose among the clusters that have been that shard (see `raftlock shards`).",
)


def open_archive(
    url: str, endpoint: str | None, region: str | None, put: PutOptions = _NO_OPTIONS
) -> Shipments:
    """Open a store that has been shipped to, or exit: a wrong prefix is not an empty audit log."""
    tier = open_store(url, endpoint, region, put)
    with exit_on_error():
        shipments = find_shipments(tier)
    if shipments is None:
        fail(
            f"{url} contains no shipped audit log: check the URL, or wait until a segment is shipped"
        )
    return shipments


def parse_bucket(url: str) -> Place:
    """Parse an S3 URL, or exit with a usage error."""
    with exit_on_error():
        place = parse_place(url)
    if place.scheme != "s3":
        fail(f"{url}: this command needs an S3 bucket, not a directory", EXIT_USAGE)
    return place
