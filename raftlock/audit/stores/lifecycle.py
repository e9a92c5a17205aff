"""The rules that a bucket keeps for the audit: when records move to a colder class, when they go, and until when nobody
can delete them.

Only the rules of our names are ours: others in the bucket stay as they are.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from botocore.exceptions import BotoCoreError, ClientError

from raftlock.audit.shipping.manifest import RECORDS
from raftlock.audit.stores import object_lock
from raftlock.audit.stores.ages import Ages, Retention
from raftlock.audit.stores.s3 import failure_of

type Rule = Mapping[str, Any]
RULE_PREFIX = "raftlock-audit "
ABORT_DAYS = 7
_MINIMUM_SIZE = "TransitionDefaultMinimumObjectSize"


class Plan(NamedTuple):
    """What a bucket has, and what it should have."""

    exists: bool
    before: Sequence[Rule]
    after: Sequence[Rule]
    locked: Retention | None = None
    """How long the bucket keeps new objects now."""
    lock: Retention | None = None
    """How long it should; None: as it is."""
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
    """Return the rule of a prefix. Manifests stay where they are: they are small, and `verify` reads them all."""
    rule: dict[str, Any] = {
        "ID": f"{RULE_PREFIX}{prefix}{RECORDS}",
        "Status": "Enabled",
        "Filter": {"Prefix": f"{prefix}{RECORDS}"},
        # What a killed shipper left of an object in parts.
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
    """Look at a bucket. Raise TierUnavailable, or TierRefused, also where it cannot have the lock."""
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
        locked = object_lock.look(client, bucket)
    before = [_plain(one) for one in current.get("Rules", ())]
    return Plan(exists, before, merged(before, rule), locked, lock, current.get(_MINIMUM_SIZE, ""))


def merged(before: Sequence[Rule], rule: Rule) -> list[Rule]:
    """Return the rules with ours in its place."""
    others = [_plain(one) for one in before if one.get("ID") != rule["ID"]]
    at = next((i for i, one in enumerate(before) if one.get("ID") == rule["ID"]), len(others))
    return [*others[:at], _plain(rule), *others[at:]]


def apply(client: Any, bucket: str, found: Plan) -> None:
    """Carry a plan out. Raise TierUnavailable or TierRefused."""
    try:
        if not found.exists:
            # It may come from the environment or a profile. S3 refuses to be told of us-east-1, its default.
            region = client.meta.region_name
            where = {"CreateBucketConfiguration": {"LocationConstraint": region}}
            default = region in ("us-east-1", "aws-global")
            locks = {"ObjectLockEnabledForBucket": True} if found.lock is not None else {}
            client.create_bucket(Bucket=bucket, **({} if default else where), **locks)
        if found.lock is not None and found.locks:
            object_lock.put(client, bucket, found.lock)
        if list(found.before) != list(found.after):
            rules = {"Rules": list(found.after)}
            kept = {_MINIMUM_SIZE: found.minimum_size} if found.minimum_size else {}
            client.put_bucket_lifecycle_configuration(
                Bucket=bucket, LifecycleConfiguration=rules, **kept
            )
    except (ClientError, BotoCoreError) as error:
        raise failure_of(error, f"s3://{bucket}") from error


def _plain(rule: Rule) -> dict[str, Any]:
    """Return a rule in one form: stores add fields that say nothing, and keep transitions in their own order."""
    found = {name: value for name, value in rule.items() if value not in (None, "", [])}
    if "Filter" not in found:
        # The old form, with the prefix in the rule itself: S3 refuses it beside rules that have a filter.
        found["Filter"] = {"Prefix": found.pop("Prefix", "")}
    if "Transitions" in found:
        found["Transitions"] = sorted(found["Transitions"], key=lambda step: step.get("Days", 0))
    return found
