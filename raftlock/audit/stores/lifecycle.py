"""Plans and applies a bucket's lifecycle rule and Object Lock configuration.

Only the rule with raftlock's ID is changed. The bucket's other rules are preserved.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from botocore.exceptions import BotoCoreError, ClientError

from raftlock.audit.stores.ages import Ages, Retention
from raftlock.audit.stores.manifest import RECORDS
from raftlock.audit.stores.s3 import failure_of
from raftlock.audit.stores.s3_writer import code_of
from raftlock.audit.stores.store import StoreRefused

type Rule = Mapping[str, Any]
RULE_PREFIX = "raftlock-audit "
ABORT_DAYS = 7
_MINIMUM_SIZE = "TransitionDefaultMinimumObjectSize"
_NO_LOCK = "ObjectLockConfigurationNotFoundError"


class Plan(NamedTuple):
    """A bucket's current and desired configuration."""

    exists: bool
    before: Sequence[Rule]
    after: Sequence[Rule]
    locked: Retention | None = None
    """The current default retention."""
    lock: Retention | None = None
    """The desired default retention, or None to leave it unchanged."""
    minimum_size: str = ""
    """The bucket's TransitionDefaultMinimumObjectSize. It applies to all rules, and a put without it resets it."""

    @property
    def locks(self) -> bool:
        """Return whether the lock changes."""
        return self.lock is not None and self.lock != self.locked

    @property
    def changes(self) -> bool:
        """Return whether there is something to do."""
        return not self.exists or self.locks or list(self.before) != list(self.after)


def rule_for(prefix: str, ages: Ages) -> dict[str, Any]:
    """Return the rule for a prefix. It excludes manifests, which `verify` must be able to read."""
    rule: dict[str, Any] = {
        "ID": f"{RULE_PREFIX}{prefix}{RECORDS}",
        "Status": "Enabled",
        "Filter": {"Prefix": f"{prefix}{RECORDS}"},
        # Cleans up the multipart uploads of killed shippers.
        "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": ABORT_DAYS},
    }
    if ages.steps:
        rule["Transitions"] = [
            {"Days": step.days, "StorageClass": step.storage_class} for step in ages.steps
        ]
    if ages.expire_days:
        rule["Expiration"] = {"Days": ages.expire_days}
    return rule


def plan(client: Any, bucket: str, rule: Rule, lock: Retention | None = None) -> Plan:
    """Inspect a bucket and return the changes it needs.

    Raise StoreUnavailable, or StoreRefused, also if the bucket does not support the requested lock.
    """
    exists, current, locked = True, {}, None
    try:
        current = client.get_bucket_lifecycle_configuration(Bucket=bucket)
    except ClientError as error:
        code = error.response["Error"]["Code"]
        if code == "NoSuchBucket":
            exists = False
        elif code != "NoSuchLifecycleConfiguration":
            raise failure_of(error, f"s3://{bucket}") from error
    except BotoCoreError as error:
        raise failure_of(error, f"s3://{bucket}") from error
    if exists and lock is not None:
        locked = _get_object_lock(client, bucket)
    before = [_plain(one) for one in current.get("Rules", ())]
    return Plan(exists, before, merged(before, rule), locked, lock, current.get(_MINIMUM_SIZE, ""))


def merged(before: Sequence[Rule], rule: Rule) -> list[Rule]:
    """Return the rules with raftlock's replaced or appended."""
    others = [_plain(one) for one in before if one.get("ID") != rule["ID"]]
    at = next((i for i, one in enumerate(before) if one.get("ID") == rule["ID"]), len(others))
    return [*others[:at], _plain(rule), *others[at:]]


def apply(client: Any, bucket: str, found: Plan) -> None:
    """Carry a plan out. Raise StoreUnavailable or StoreRefused."""
    try:
        if not found.exists:
            # The region may come from the environment or a profile. S3 rejects an explicit
            # us-east-1.
            region = client.meta.region_name
            where = {"CreateBucketConfiguration": {"LocationConstraint": region}}
            default = region in ("us-east-1", "aws-global")
            locks = {"ObjectLockEnabledForBucket": True} if found.lock is not None else {}
            client.create_bucket(Bucket=bucket, **({} if default else where), **locks)
        if found.lock is not None and found.locks:
            _put_object_lock(client, bucket, found.lock)
        if list(found.before) != list(found.after):
            rules = {"Rules": list(found.after)}
            kept = {_MINIMUM_SIZE: found.minimum_size} if found.minimum_size else {}
            client.put_bucket_lifecycle_configuration(
                Bucket=bucket, LifecycleConfiguration=rules, **kept
            )
    except (ClientError, BotoCoreError) as error:
        raise failure_of(error, f"s3://{bucket}") from error


def _plain(rule: Rule) -> dict[str, Any]:
    """Normalise a rule, since stores add empty fields and reorder transitions."""
    found = {name: value for name, value in rule.items() if value not in (None, "", [])}
    if "Filter" not in found:
        # S3 rejects the legacy top-level Prefix alongside rules that have a Filter.
        found["Filter"] = {"Prefix": found.pop("Prefix", "")}
    if "Transitions" in found:
        found["Transitions"] = sorted(found["Transitions"], key=lambda step: step.get("Days", 0))
    return found


def _get_object_lock(client: Any, bucket: str) -> Retention | None:
    """Return a bucket's default retention, or None if it has none.

    Raise StoreUnavailable, or StoreRefused with advice if Object Lock is not enabled.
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
        raise StoreRefused(f"s3://{bucket}: {problem}") from error
    except BotoCoreError as error:
        raise failure_of(error, f"s3://{bucket}: object lock") from error
    rule = found.get("Rule", {}).get("DefaultRetention")
    if not rule:
        return None
    return Retention(rule["Mode"].lower(), rule.get("Days") or 0, rule.get("Years") or 0)


def _put_object_lock(client: Any, bucket: str, retention: Retention) -> None:
    """Set the default retention of new objects. Raise ClientError or BotoCoreError."""
    rule = {"Mode": retention.mode.upper(), "Days": retention.days}
    client.put_object_lock_configuration(
        Bucket=bucket,
        ObjectLockConfiguration={
            "ObjectLockEnabled": "Enabled",
            "Rule": {"DefaultRetention": rule},
        },
    )
