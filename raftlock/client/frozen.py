"""Quick construction of frozen dataclasses, for results that come by the million."""

from collections.abc import Callable
from dataclasses import fields
from typing import Any, cast


def builder[Frozen](cls: type[Frozen]) -> Callable[..., Frozen]:
    """Return a function that makes a `cls` from all its fields, in order, without `__post_init__`.

    A frozen dataclass calls `object.__setattr__` for each field, which is most of the cost of a long
    list. This fills a mutable class with the same slots instead, and then changes the object's class.
    Like `dataclass` itself, it writes the function's source, since a loop would be as slow.
    """
    names = [field.name for field in fields(cast("Any", cls))]
    lines = [
        f"def build({', '.join(names)}):",
        "self = Mutable()",
        *(f"self.{name} = {name}" for name in names),
        "self.__class__ = Frozen",
        "return self",
    ]
    scope: dict[str, Any] = {"Mutable": type("Mutable", (), {"__slots__": names}), "Frozen": cls}
    exec("\n    ".join(lines), scope)
    return cast("Callable[..., Frozen]", scope["build"])
