"""The address of a tier on the command line.

What reads and writes Parquet and S3 is imported by the command that needs it: the others work without.
"""

import json
from collections.abc import Callable
from functools import wraps
from importlib.util import find_spec
from typing import Any

import click

from raftlock.audit.shipping.manifest import CLUSTER_KEY
from raftlock.audit.stores.put_options import (
    DEFAULT,
    ENCRYPTIONS,
    READABLE_CLASSES,
    STANDARD,
    BadPutOption,
    PutOptions,
)
from raftlock.audit.stores.store import (
    HIDDEN,
    BadTier,
    Place,
    Tier,
    TierRefused,
    TierUnavailable,
    parse_place,
)
from raftlock.cli.common import EXIT_UNAVAILABLE, EXIT_USAGE, fail

_NO_OPTIONS = PutOptions()


def tier_options(
    name: str, *, required: bool = True
) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add the address of the tier, under a name, and how to reach it.

    Only where it is required the variable counts: `verify` without the flag is about the node's disk.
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
    """Add how objects are written, as `put`."""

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


def need_extra() -> None:
    """End with what is missing, where only the server is installed."""
    if find_spec("boto3") is None or find_spec("pyarrow") is None:
        fail("this command needs boto3 and pyarrow: pip install 'raftlock[audit]'")


def check_tier(url: str) -> None:
    """See that a node could ship to an address, or end with what is wrong."""
    need_extra()
    try:
        parse_place(url)
    except BadTier as error:
        fail(str(error), EXIT_USAGE)


def open_place(
    url: str,
    endpoint: str | None,
    region: str | None,
    put: PutOptions = _NO_OPTIONS,
    *,
    attempts_max: int = 5,
) -> Tier:
    """Return a tier, or end with what is wrong with its address, or with how it is to be written to.

    `attempts_max`: of each request; 1 for who tries again by himself.
    """
    need_extra()
    from raftlock.audit.stores.s3 import open_tier

    try:
        return open_tier(url, endpoint=endpoint, region=region, put=put, attempts_max=attempts_max)
    except BadPutOption as error:
        fail(f"--{error.option.replace('_', '-')}: {error.problem}", EXIT_USAGE)
    except BadTier as error:
        fail(str(error), EXIT_USAGE)
    except TierRefused as error:
        fail(str(error))


def open_archive(
    url: str, endpoint: str | None, region: str | None, put: PutOptions = _NO_OPTIONS
) -> Tier:
    """Return a tier that something was shipped to, or end: a wrong prefix is not an empty audit."""
    tier = open_place(url, endpoint, region, put)
    try:
        _check_shipped(tier, url)
    except TierUnavailable as error:
        fail(str(error), EXIT_UNAVAILABLE)
    except TierRefused as error:
        fail(str(error))
    return tier


def _check_shipped(tier: Tier, url: str) -> None:
    try:
        tier.read(CLUSTER_KEY)
    except FileNotFoundError:
        changes = tier.changes(CLUSTER_KEY)
        if changes is not None and CLUSTER_KEY in changes.hidden:
            fail(f"{tier.url}{CLUSTER_KEY}: {HIDDEN}; other objects may be hidden too")
        fail(
            f"{url} contains no shipped audit log: check the URL, or wait until a segment is shipped"
        )


def cluster_of(tier: Tier) -> str:
    """Return whose records an archive holds: nodes of another cluster must not be read as one with it."""
    try:
        return str(json.loads(tier.read(CLUSTER_KEY))["cluster"])
    except ValueError, LookupError, TypeError:
        fail(
            f"{tier.url}{CLUSTER_KEY} has no cluster ID: it is damaged, or was written by another program"
        )


def parse_bucket(url: str) -> Place:
    """Return what the address of a bucket names, or end with what is wrong with it."""
    try:
        place = parse_place(url)
    except BadTier as error:
        fail(str(error), EXIT_USAGE)
    if place.scheme != "s3":
        fail(f"{url}: this command needs an S3 bucket, not a directory", EXIT_USAGE)
    return place
