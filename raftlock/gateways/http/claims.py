"""Reads what an acquire claims: one name with `shared`, `limit` and `weight`, or a list of such."""

from collections.abc import Mapping
from typing import Any

from raftlock.gateways.http import fields
from raftlock.gateways.http.fields import show
from raftlock.gateways.http.problems import Problem, bad_field
from raftlock.gateways.local.model import Claim
from raftlock_wire import limits

CLAIM_FIELDS = ("resourceId", "shared", "limit", "weight")
CLAIMS = (
    f"an array of 1 to {limits.CLAIMS_MAX} objects, each with a distinct resourceId "
    "and optionally shared, limit and weight"
)


def claims_of(body: Mapping[str, Any]) -> tuple[Claim, ...]:
    """Return the claims of an acquire's body, from which null fields have been removed."""
    if "claims" not in body:
        return (_claim(body),)
    for name in CLAIM_FIELDS:
        if body.get(name, False) is not False:
            raise bad_field(name, "with claims, put it in each claim", "null or absent")
    items = body["claims"]
    if type(items) is not list:
        raise bad_field("claims", f"{show(items)} is not an array", CLAIMS)
    if not 1 <= len(items) <= limits.CLAIMS_MAX:
        problem = f"{len(items)} given, but must be 1 to {limits.CLAIMS_MAX}"
        raise bad_field("claims", problem, CLAIMS)
    found: dict[str, Claim] = {}
    for position, item in enumerate(items):
        claim = _item(item, f"claims[{position}]")
        if claim.resource in found:
            problem = f"{show(claim.resource)} is named twice"
            raise bad_field(f"claims[{position}].resourceId", problem, CLAIMS)
        found[claim.resource] = claim
    return tuple(found.values())


def _item(item: Any, path: str) -> Claim:
    if type(item) is not dict:
        raise bad_field(path, f"{show(item)} is not an object", CLAIMS)
    given = fields.without_nulls(item)
    try:
        fields.only(given, CLAIM_FIELDS)
        return _claim(given)
    except Problem as problem:
        problem.detail = f"{path}.{problem.detail}"
        problem.extra["field"] = f"{path}.{problem.extra['field']}"
        raise


def _claim(given: Mapping[str, Any]) -> Claim:
    resource = fields.resource(given)
    shared = fields.boolean(given, "shared")
    if "limit" not in given:
        limit = 0 if shared else 1
    elif shared:
        raise bad_field("limit", "a shared lock has no limit", "shared or limit, not both")
    else:
        limit = fields.whole(given, "limit", limits.CLAIM_LIMIT_MAX)
    weight = given.get("weight", 1)
    if type(weight) is not int or not 1 <= weight <= (limit or 1):
        allowed = (
            f"a whole number from 1 to the limit, {limit}"
            if "limit" in given
            else "1, unless you send a limit"
        )
        raise bad_field("weight", f"{show(weight)} is not allowed", allowed)
    return Claim(resource, weight, limit)
