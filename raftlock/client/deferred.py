"""Modules that are imported on first use, because a program that only takes locks needs none.

Each dataclass takes about a millisecond to define. Unlike names that only a type checker imports,
these also work in annotations that `inspect.signature` evaluates.
"""

import importlib
from typing import TYPE_CHECKING, Any

__all__ = ["environment", "records", "values"]


class _Module:
    def __init__(self, name: str) -> None:
        self._name = f"raftlock.client.{name}"

    def __getattr__(self, name: str) -> Any:
        value = getattr(importlib.import_module(self._name), name)
        setattr(self, name, value)
        return value


if TYPE_CHECKING:
    from raftlock.client import environment, records, values
else:
    environment, records, values = map(_Module, __all__)
