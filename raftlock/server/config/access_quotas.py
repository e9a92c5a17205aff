"""Parses the `[[quota]]` tables of the access file."""

from collections.abc import Mapping
from typing import Any

from raftlock.replica.access.quotas import Quota, QuotaRule, Quotas
from raftlock.server.config.access_fields import Wrong, only_known, tables_of, who_of
from raftlock_wire.limits import NUMBER_MAX, TTL_MS_MIN

NO_LIMIT = "unlimited"
_LEAST = {"ttl_ms": TTL_MS_MIN, "requests_per_second": 1}


def quotas_of(content: Mapping[str, Any], wrong: Wrong) -> Quotas | None:
    """Return the quotas of a decoded file, or None if it has none. Raise ConfigError."""
    rules = []
    set_by: dict[tuple[str, str], int] = {}
    for number, raw in enumerate(tables_of(content, "quota", wrong), 1):
        rule = _rule(raw, f"quota {number}", wrong)
        for entry in sorted(rule.who):
            for field in rule.limits:
                # The order of the tables means nothing, so neither of the two could win.
                if (first := set_by.setdefault((entry, field), number)) != number:
                    problem = f"quota {first} already sets it for {entry!r}: remove one of the two"
                    raise wrong(f"quota {number}, {field}", problem)
        rules.append(rule)
    return Quotas(rules) if rules else None


def _rule(raw: Mapping[str, Any], place: str, wrong: Wrong) -> QuotaRule:
    only_known(raw, ("who", *Quota._fields), place, wrong)
    if not raw.get("who"):
        raise wrong(place, 'who is missing: list names, or write who = ["*"] for every principal')
    limits = {
        field: _limit(value, _LEAST.get(field, 0), f"{place}, {field}", wrong)
        for field, value in raw.items()
        if field != "who"
    }
    if not limits:
        raise wrong(place, f"it sets no limit: add one of {', '.join(Quota._fields)}")
    return QuotaRule(who_of(raw["who"], f"{place}, who", wrong), limits)


def _limit(value: Any, least: int, place: str, wrong: Wrong) -> int | None:
    if isinstance(value, str) and value.strip().lower() == NO_LIMIT:
        return None
    # Helm and other YAML tools write large whole numbers as floats.
    number = int(value) if type(value) is float and value.is_integer() else value
    if type(number) is not int or not least <= number <= NUMBER_MAX:
        expected = f'a whole number of at least {least}, without quotes, or "{NO_LIMIT}"'
        raise wrong(place, f"expected {expected}")
    return number
