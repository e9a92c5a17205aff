"""The several ways in which clients write one request in JSON."""

import random
import re
from typing import Any

ENUMS = {
    "sort_order": ("NONE", "ASCEND", "DESCEND"),
    "sort_target": ("KEY", "VERSION", "CREATE", "MOD", "VALUE"),
    "target": ("VERSION", "CREATE", "MOD", "VALUE", "LEASE"),
    "result": ("EQUAL", "GREATER", "LESS", "NOT_EQUAL"),
    "filters": ("NOPUT", "NODELETE"),
}


def respelled(value: Any, chance: random.Random, field: str = "") -> Any:
    """Vary the case of names, quote integers, number enums, and add unknown fields."""
    varies = chance.random() < 0.3
    if isinstance(value, dict):
        fields = {
            _camel_case(name) if varies else name: respelled(inner, chance, name)
            for name, inner in value.items()
        }
        return fields | {"retry": None, "unknown": [1]} if chance.random() < 0.05 else fields
    if isinstance(value, list):
        return [respelled(inner, chance, field) for inner in value]
    if varies and field in ENUMS:
        return ENUMS[field].index(value)
    return str(value) if varies and type(value) is int else value


def _camel_case(name: str) -> str:
    return re.sub(r"_(.)", lambda match: match[1].upper(), name)
