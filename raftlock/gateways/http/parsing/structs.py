"""The bodies of requests. Their validation, their errors and their OpenAPI schemas are derived from these types."""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from raftlock_wire import limits

METADATA = f"an object of at most {limits.METADATA_KEYS_MAX} strings, {limits.METADATA_SIZE_MAX} bytes in total"
CLAIMS = (
    f"an array of 1 to {limits.CLAIMS_MAX} objects, each with a distinct resourceId "
    "and optionally shared, limit and weight"
)
GRANTS = f"an array of 1 to {limits.RENEW_ITEMS_MAX} objects, each with resourceId and lockToken"
WAIT_S_DEFAULT = 30


def _text(size_max: int, description: str) -> Meta:
    return Meta(min_length=1, max_length=size_max, description=description)


def _number(description: str) -> Meta:
    # Without the format, generated clients use 32 bits.
    return Meta(
        ge=1, le=limits.NUMBER_MAX, description=description, extra_json_schema={"format": "int64"}
    )


Name = Annotated[
    str,
    _text(
        limits.RESOURCE_SIZE_MAX,
        f"The lock's name, at most {limits.RESOURCE_SIZE_MAX} bytes of UTF-8.",
    ),
]
Owner = Annotated[
    str,
    _text(
        limits.OWNER_SIZE_MAX,
        "The owner: a label that identifies the holder to others. It is not authenticated.",
    ),
]
Reason = Annotated[
    str, _text(limits.REASON_SIZE_MAX, "Why you are doing this; recorded in the audit log.")
]
Token = Annotated[
    int, _number("The fencing token. It is larger than every token granted before it.")
]
Serial = Annotated[
    int, _number("The number of a change of metadata, counted from 1 for each grant.")
]
Ttl = Annotated[
    float,
    Meta(
        ge=limits.TTL_MS_MIN / 1_000,
        le=limits.TTL_MS_MAX // 1_000,
        description="Lease duration in seconds. The lock expires unless it is renewed within this time.",
    ),
]
NewTtl = Annotated[
    float,
    Meta(
        ge=0,
        le=limits.TTL_MS_MAX // 1_000,
        description="The TTL in seconds from now on; the current one by default. A shorter one is refused.",
    ),
]
Timeout = Annotated[
    float,
    Meta(
        ge=0,
        le=limits.HTTP_WAIT_S_MAX,
        description="Seconds to wait. Ignored unless blocking is true.",
    ),
]
Metadata = Annotated[
    dict[str, str],
    Meta(
        max_length=limits.METADATA_KEYS_MAX,
        description=f"Strings stored with the lock; at most {limits.METADATA_SIZE_MAX} bytes when encoded.",
        extra={"allowed": METADATA},
    ),
]
Shared = Annotated[
    bool,
    Meta(
        description="A shared lock, which admits any number of other shared holders. It has no limit."
    ),
]
Limit = Annotated[
    int,
    Meta(
        ge=1,
        le=limits.CLAIM_LIMIT_MAX,
        description="A semaphore: the most that all holders may weigh together. 1 is an exclusive lock.",
    ),
]
Weight = Annotated[
    int,
    Meta(
        ge=1,
        le=limits.CLAIM_LIMIT_MAX,
        description="How much of the limit this holder takes; 1 by default.",
        extra={"allowed": "a whole number from 1 to the limit"},
    ),
]
Period = Annotated[
    float,
    Meta(
        ge=limits.PERIOD_MS_MIN // 1_000,
        le=limits.PERIOD_MS_MAX // 1_000,
        description="The job runs to success once in this many seconds.",
    ),
]
Waited = Annotated[
    float,
    Meta(
        ge=0,
        le=limits.NUMBER_MAX // 1_000_000,
        description="Seconds since you began to acquire the lock. The run is for the period of that moment.",
    ),
]
ExitCode = Annotated[
    int,
    Meta(
        ge=-255,
        le=(1 << 32) - 1,
        description="0 for success. A negative number is the signal that ended the job.",
        extra_json_schema={"format": "int64"},
    ),
]
Blocking = Annotated[bool, Meta(description="Wait in the queue if the lock is held.")]
Now = Annotated[
    bool,
    Meta(
        description="Free the lock immediately, even though its holder may still be working. "
        "By default, renewals are refused and the lock is freed when its lease expires."
    ),
]


class Claim(Struct, rename="camel", forbid_unknown_fields=True):
    """What an acquire asks of one name."""

    resource_id: Name
    shared: Shared = False
    limit: Limit | UnsetType = UNSET
    weight: Weight | UnsetType = UNSET


Claims = Annotated[
    list[Claim],
    Meta(
        min_length=1,
        max_length=limits.CLAIMS_MAX,
        description="Distinct names to acquire all or none, under one token and one lease, instead of resourceId.",
        extra={"allowed": CLAIMS},
    ),
]


class Acquire(Struct, rename="camel", kw_only=True):
    """An acquire. It needs either resourceId or claims."""

    resource_id: Name | UnsetType = UNSET
    shared: Shared = False
    limit: Limit | UnsetType = UNSET
    weight: Weight | UnsetType = UNSET
    claims: Claims | UnsetType = UNSET
    client_id: Owner
    ttl: Ttl
    blocking: Blocking = False
    timeout: Timeout = WAIT_S_DEFAULT
    metadata: Metadata | UnsetType = UNSET


class Grant(Struct, rename="camel"):
    """A grant, by its token and any of its names."""

    resource_id: Name
    lock_token: Token


class Grants(Struct):
    """Grants to renew or release, each with its own outcome."""

    locks: Annotated[
        list[Grant],
        Meta(min_length=1, max_length=limits.RENEW_ITEMS_MAX, extra={"allowed": GRANTS}),
    ]


class Renewal(Grant):
    """A renewal, which may lengthen the TTL."""

    ttl: NewTtl | UnsetType = UNSET


class MetadataChange(Grant):
    """The new metadata of a grant."""

    metadata: Metadata
    serial: Serial | UnsetType = UNSET


class RunStart(Grant):
    """The holder of an exclusive lock asks whether its job is due."""

    period: Period
    waited: Waited = 0


class RunEnd(Grant):
    """How a job that was due has ended. The lock stays held."""

    period: Period
    exit_code: ExitCode


class Ending(Struct, rename="camel", kw_only=True):
    """A force-release. Without lockToken a retry could release the next holder's lock; with several holders it is required."""

    resource_id: Name
    lock_token: Token | UnsetType = UNSET
    reason: Reason
    now: Now = False


BODIES = (Acquire, Grant, Grants, Renewal, MetadataChange, RunStart, RunEnd, Ending)
