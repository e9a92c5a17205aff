"""What a caller asks for: its claims and options, validated once for both clients."""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import KW_ONLY, dataclass
from numbers import Real
from typing import Any, Literal, NamedTuple, TypedDict

from raftlock.client import arguments
from raftlock.client.arguments import Seconds
from raftlock.client.core.handles import Claims
from raftlock_wire import limits
from raftlock_wire.checks import check_claims


@dataclass(frozen=True, slots=True)
class Claim:
    """What an acquire asks of one name. By default it is exclusive.

    A claim fits if the total weight of the holders, with its own, is at most the smallest limit
    that it or any holder has stated. An exclusive claim has a weight and a limit of 1.

    Raises:
        ValueError: An argument is invalid.

    Example:
        from raftlock.client import Claim, Client

        claims = [Claim("schema", shared=True), Claim("table:7"), Claim("gpus", limit=8, weight=3)]
        with Client("127.0.0.1:7401") as client, client.lock(claims, wait=5) as lock:
            print(lock.token)
    """

    resource: str
    """The name, 1 to 512 bytes of UTF-8."""
    _: KW_ONLY
    shared: bool = False
    """Whether any number of other shared holders may hold the name too."""
    limit: int | None = None
    """For a semaphore: the most that all holders may weigh together, from 1 to 1,000,000,000."""
    weight: int = 1
    """How much of the `limit` this claim takes."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "resource", arguments.resource(self.resource))
        object.__setattr__(self, "limit", arguments.plain(self.limit))
        object.__setattr__(self, "weight", arguments.plain(self.weight))
        _weight_and_limit(self.shared, self.limit, self.weight)

    @property
    def kind(self) -> Literal["exclusive", "shared", "semaphore"]:
        """The kind of lock. A semaphore with a limit of 1 is exclusive."""
        if self.shared:
            return "shared"
        return "exclusive" if self.limit in (None, 1) else "semaphore"


def claim_of(resource: str, weight: int, limit: int) -> Claim:
    """Decode the protocol's claim, without the constructor's checks: the node has made them."""
    claim = object.__new__(Claim)
    object.__setattr__(claim, "resource", resource)
    object.__setattr__(claim, "shared", not limit)
    object.__setattr__(claim, "limit", limit if limit > 1 else None)
    object.__setattr__(claim, "weight", weight)
    return claim


type Names = str | Claim | Iterable[str | Claim]


class Options(TypedDict, total=False):
    """The keyword arguments of `lock`, `acquire` and `try_acquire`. `terms` has their defaults."""

    shared: bool
    limit: int | None
    weight: int
    ttl: Seconds | None
    wait: Seconds
    owner: str | None
    metadata: Mapping[str, str] | None
    reentrant: bool
    min_hold: Seconds | None


class Terms(NamedTuple):
    """A valid request for a lock."""

    claims: Claims
    ttl_ms: int
    """0: tied to the session, unless there is a minimum hold."""
    wait_ms: int | None
    """None: for ever."""
    owner: str | None
    metadata: dict[str, str] | None
    reentrant: bool
    min_hold_ms: int
    renew: bool
    in_block: bool
    """Whether it is for a `with client.lock()` block, rather than for `acquire`."""


def terms(
    names: Names,
    in_block: bool,
    renew: bool,
    /,
    *,
    shared: bool = False,
    limit: int | None = None,
    weight: int = 1,
    ttl: Seconds | None = None,
    wait: Seconds = 0.0,
    owner: str | None = None,
    metadata: Mapping[str, str] | None = None,
    reentrant: bool = False,
    min_hold: Seconds | None = None,
) -> Terms:
    """Validate the arguments of an acquire. Raise ValueError."""
    arguments.flag("renew", renew)
    arguments.flag("reentrant", reentrant)
    if ttl is None and not renew:
        raise ValueError(
            "renew: False requires a ttl, because a lock without one is tied to the session"
        )
    return Terms(
        _claims(names, *_weight_and_limit(shared, limit, weight)),
        arguments.ttl_milliseconds(ttl),
        _wait_ms(wait),
        None if owner is None else arguments.owner(owner),
        None if metadata is None else arguments.metadata(metadata),
        reentrant,
        0
        if min_hold is None
        else arguments.milliseconds("min_hold", min_hold, 0, limits.TTL_MS_MAX),
        renew,
        in_block,
    )


def _wait_ms(wait: Seconds) -> int | None:
    try:
        return arguments.milliseconds("wait", wait, 0, limits.WAIT_MS_MAX)
    except ValueError as error:
        if isinstance(wait, Real) and wait == math.inf:
            return None
        raise ValueError(f"{error}; use 0 not to wait, or math.inf to wait for ever") from None


def _weight_and_limit(shared: bool, limit: int | None, weight: int) -> tuple[int, int]:
    """Return a claim's weight and limit as the protocol has them."""
    arguments.flag("shared", shared)
    if limit is None:
        if weight != 1 or (type(weight) is not int and type(arguments.plain(weight)) is not int):
            raise ValueError(f"weight: {weight!r} requires a limit; without one it must be 1")
        return 1, 0 if shared else 1
    if shared:
        raise ValueError("limit: a shared lock has no limit; pass either shared=True or a limit")
    limit = arguments.integer("limit", limit, 1, limits.CLAIM_LIMIT_MAX)
    return arguments.integer("weight", weight, 1, limit, ", the limit"), limit


def _claims(names: Names, weight: int, limit: int) -> Claims:
    """Return the claims for a name, a Claim or several. A bare name gets `weight` and `limit`."""
    if isinstance(names, str):
        return ((arguments.resource(names), weight, limit),)
    several = isinstance(names, Iterable) and not isinstance(names, bytes | bytearray | Mapping)
    given: Any = names if several else (names,)
    if not isinstance(given, Collection):
        # One more than is allowed is enough to refuse an iterator that never ends.
        given = [name for name, _ in zip(given, range(limits.CLAIMS_MAX + 1), strict=False)]
    claims = []
    for name in given:
        if not isinstance(name, Claim):
            claims.append((arguments.resource(name), weight, limit))
        elif (weight, limit) != (1, 1):
            raise ValueError("shared, limit and weight: with a Claim, pass them to the Claim")
        else:
            claims.append((name.resource, *_weight_and_limit(name.shared, name.limit, name.weight)))
    arguments.checked(lambda: check_claims(tuple(claims)))
    return tuple(claims)
