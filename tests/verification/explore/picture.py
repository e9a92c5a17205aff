"""Structural fingerprints (*pictures*): nested tuples that are equal for objects that will behave alike.

A picture covers fields, containers, enums, closures and bound methods. An object that is reached
twice becomes a back-reference, which distinguishes one shared mutable object from two equal ones. A
type that needs special treatment supplies its own function, a `Way`. Per-type work is cached,
because a search takes thousands of pictures.
"""

from array import array
from collections import deque
from collections.abc import Callable, Mapping
from enum import Enum
from functools import cache
from types import FunctionType, GeneratorType, MethodType
from typing import Any

from msgspec import Raw

type Way = Callable[["Painter", Any], Any]
_PLAIN = frozenset({int, str, bytes, float, bool, type(None)})
_UNSET = object()


class Painter:
    """The traversal that produces one picture."""

    def __init__(self, ways: Mapping[type, Way]) -> None:
        self._ways = ways
        self._visited: dict[int, int] = {}

    def draw(self, thing: Any) -> Any:
        """Return the picture of any value."""
        kind: Any = type(thing)
        if kind in _PLAIN:
            return thing
        value_way = _value_way(kind)
        if value_way is not None:
            return value_way(self, thing)
        # `thing` outlives the traversal, so its id cannot be reused.
        known = self._visited.get(id(thing))
        if known is not None:
            return ("again", known)
        self._visited[id(thing)] = len(self._visited)
        return (self._ways.get(kind) or _default_way(kind))(self, thing)

    def fields(self, thing: Any, without: frozenset[str] = frozenset()) -> Any:
        """Draw an object field by field."""
        kind: Any = type(thing)
        drawn: list[Any] = [kind.__name__]
        for name in (*_slots(kind), *getattr(thing, "__dict__", ())):
            value = getattr(thing, name, _UNSET)
            if value is not _UNSET and name not in without:
                drawn += (name, value if type(value) in _PLAIN else self.draw(value))
        return tuple(drawn)


@cache
def _slots(kind: type) -> tuple[str, ...]:
    names = [name for of in kind.__mro__ for name in getattr(of, "__slots__", ())]
    return tuple(name for name in names if not name.startswith("__"))


@cache
def _value_way(kind: type) -> Way | None:
    """Return the Way for an immutable type, whose identity is irrelevant, or None for other types."""
    if kind is frozenset:
        return lambda painter, thing: tuple(sorted(map(painter.draw, thing), key=repr))
    if issubclass(kind, tuple):
        return lambda painter, thing: tuple(map(painter.draw, thing))
    if kind is Raw:
        return lambda _, thing: bytes(thing)
    if issubclass(kind, Enum):
        return lambda _, thing: str(thing)
    return (lambda _, thing: int(thing)) if issubclass(kind, int) else None


@cache
def _default_way(kind: type) -> Way:
    """Return the default Way for a mutable type."""
    if issubclass(kind, Mapping):
        return lambda painter, thing: (
            "map",
            *((painter.draw(k), painter.draw(v)) for k, v in thing.items()),
        )
    if issubclass(kind, list | deque | array | bytearray):
        return lambda painter, thing: ("list", *map(painter.draw, thing))
    if issubclass(kind, set):
        return lambda painter, thing: ("set", *sorted(map(painter.draw, thing), key=repr))
    ways: dict[type, Way] = {
        MethodType: _draw_method,
        FunctionType: _draw_function,
        GeneratorType: _draw_generator,
    }
    return ways.get(kind, Painter.fields)


def _draw_method(painter: Painter, thing: Any) -> Any:
    return ("method", thing.__func__.__qualname__, painter.draw(thing.__self__))


def _draw_function(painter: Painter, thing: Any) -> Any:
    cells = (_draw_cell(painter, cell) for cell in thing.__closure__ or ())
    return ("function", thing.__qualname__, *cells)


def _draw_cell(painter: Painter, cell: Any) -> Any:
    try:
        return painter.draw(cell.cell_contents)
    except ValueError:
        return "empty"


def _draw_generator(painter: Painter, thing: Any) -> Any:
    """Draw a generator's position and its integer locals."""
    del painter
    frame = thing.gi_frame
    counts = {} if frame is None else frame.f_locals
    numbers = sorted((k, v) for k, v in counts.items() if type(v) is int)
    return ("generator", 0 if frame is None else frame.f_lasti, *numbers)


def without(*names: str) -> Way:
    """Return a Way that omits the named fields, which must not affect behaviour."""
    left_out = frozenset(names)
    return lambda painter, thing: painter.fields(thing, left_out)


def draw(thing: Any, ways: Mapping[type, Way]) -> Any:
    """Return the picture of an object."""
    return Painter(ways).draw(thing)
