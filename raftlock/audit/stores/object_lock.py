"""A bucket's Object Lock: for how long nobody can delete or change what is put into it."""

from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from raftlock.audit.stores.ages import Retention
from raftlock.audit.stores.s3 import failure_of
from raftlock.audit.stores.s3_writer import code_of
from raftlock.audit.stores.store import TierRefused

_NO_LOCK = "ObjectLockConfigurationNotFoundError"


def look(client: Any, bucket: str) -> Retention | None:
    """Return a bucket's default retention, or None if it has none.

    Raise TierUnavailable, or TierRefused with advice if Object Lock is not enabled.
    """
    try:
        found = client.get_object_lock_configuration(Bucket=bucket)["ObjectLockConfiguration"]
    except ClientError as error:
        if code_of(error) != _NO_LOCK:
            raise failure_of(error, f"s3://{bucket}: object lock") from error
        problem = (
            "the bucket was created without Object Lock. Let this command create a new bucket, or enable versioning "
            "and then Object Lock on this one (AWS allows that) and run the command again"
        )
        raise TierRefused(f"s3://{bucket}: {problem}") from error
    except BotoCoreError as error:
        raise failure_of(error, f"s3://{bucket}: object lock") from error
    rule = found.get("Rule", {}).get("DefaultRetention")
    if not rule:
        return None
    return Retention(rule["Mode"].lower(), rule.get("Days") or 0, rule.get("Years") or 0)


def put(client: Any, bucket: str, retention: Retention) -> None:
    """Set the default retention of new objects. Raise ClientError or BotoCoreError."""
    rule = {"Mode": retention.mode.upper(), "Days": retention.days}
    client.put_object_lock_configuration(
        Bucket=bucket,
        ObjectLockConfiguration={
            "ObjectLockEnabled": "Enabled",
            "Rule": {"DefaultRetention": rule},
        },
    )
