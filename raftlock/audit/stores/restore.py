"""Requests temporary restores of archived S3 objects."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from raftlock.audit.stores.manifest import Shipped
from raftlock.audit.stores.s3 import failure_of
from raftlock.audit.stores.s3_writer import code_of

FROZEN = frozenset({"GLACIER", "DEEP_ARCHIVE"})


@dataclass(slots=True)
class ThawCounts:
    """Counts of objects by restore status."""

    readable: int = 0
    under_way: int = 0
    """Requested earlier and not yet restored."""
    frozen: int = 0
    """Not requested before this call."""
    frozen_size: int = 0


def thaw(
    client: Any,
    bucket: str,
    prefix: str,
    objects: Iterable[Shipped],
    *,
    days: int,
    speed: str,
    should_request: bool,
    progress: Callable[[str], None] = lambda _: None,
) -> ThawCounts:
    """Count objects by status and, if `should_request`, request restores of the archived ones.

    Raise StoreUnavailable or StoreRefused.
    """
    found = ThawCounts()
    for one in objects:
        progress(one.key)
        where = {"Bucket": bucket, "Key": prefix + one.key}
        try:
            head = client.head_object(**where)
            restore = head.get("Restore", "")
            # INTELLIGENT_TIERING keeps its class when it archives an object, and says so in ArchiveStatus.
            tiered = bool(head.get("ArchiveStatus"))
            if (
                not (tiered or head.get("StorageClass") in FROZEN)
                or 'ongoing-request="false"' in restore
            ):
                found.readable += 1
            elif restore:
                found.under_way += 1
            else:
                if should_request:
                    how: dict[str, Any] = {"GlacierJobParameters": {"Tier": speed.capitalize()}}
                    if not tiered:
                        # A tiered object moves back instead of getting a temporary copy, and S3 refuses Days for it.
                        how["Days"] = days
                    client.restore_object(**where, RestoreRequest=how)
                found.frozen += 1
                found.frozen_size += one.size
        except ClientError as error:
            if code_of(error) == "RestoreAlreadyInProgress":
                # Someone else requested it since the HEAD.
                found.under_way += 1
            elif code_of(error) not in ("404", "NoSuchKey"):
                raise failure_of(error, f"s3://{bucket}/{prefix}{one.key}") from error
        except BotoCoreError as error:
            raise failure_of(error, f"s3://{bucket}/{prefix}{one.key}") from error
    return found
