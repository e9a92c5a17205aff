"""A picture of any object: nested tuples that are equal for objects that will behave alike.

It goes through fields, containers, enums, closures and bound methods; what is met twice is drawn once and referred to
by its number afterwards, so that two equal objects that are changed apart are told from one that is shared. It must not
know what it draws: a kind that needs more than that comes with its own way.

A search draws thousands of pictures, so what depends on a kind alone is found out once.
"""

from collections import deque
from collections.abc import Callable, Mapping
from enum import Enum
from functools import cache
from types import FunctionType, GeneratorType, MethodType
from typing import Any

type Way = Callable[["Painter", Any], Any]
_PLAIN = frozenset({int, str, bytes, float, bool, type(None)})
_UNSET = object()


class Painter:
    """One drawing."""

    def __init__(self, ways: Mapping[type, Way]) -> None:
        self._ways = ways
        self._met: dict[int, int] = {}

    def draw(self, thing: Any) -> Any:
        """Return the picture of anything."""
        kind: Any = type(thing)
        if kind in _PLAIN:
            return thing
        value_way = _value_way(kind)
        if value_way is not None:
            return value_way(self, thing)
        # `thing` lives as long as the drawing: its id stays its own.
        known = self._met.get(id(thing))
        if known is not None:
            return ("again", known)
        self._met[id(thing)] = len(self._met)
        return (self._ways.get(kind) or _usual_way(kind))(self, thing)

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
    """Return how to draw a kind that never changes: two that are equal are as good as one that is shared."""
    if kind is frozenset:
        return lambda painter, thing: tuple(sorted(map(painter.draw, thing), key=repr))
    if issubclass(kind, tuple):
        return lambda painter, thing: tuple(map(painter.draw, thing))
    if issubclass(kind, Enum):
        return lambda _, thing: str(thing)
    return (lambda _, thing: int(thing)) if issubclass(kind, int) else None


@cache
def _usual_way(kind: type) -> Way:
    """Return how to draw a kind that has no way of its own."""
    if issubclass(kind, Mapping):
        return lambda painter, thing: (
            "map",
            *((painter.draw(k), painter.draw(v)) for k, v in thing.items()),
        )
    if issubclass(kind, list | deque):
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
    """Draw where it stands, and the whole numbers that it counts with."""
    del painter
    frame = thing.gi_frame
    counts = {} if frame is None else frame.f_locals
    numbers = sorted((k, v) for k, v in counts.items() if type(v) is int)
    return ("generator", 0 if frame is None else frame.f_lasti, *numbers)


def without(*names: str) -> Way:
    """Return the way to draw a kind less the fields that nothing depends on."""
    left_out = frozenset(names)
    return lambda painter, thing: painter.fields(thing, left_out)


def draw(thing: Any, ways: Mapping[type, Way]) -> Any:
    """Return the picture of an object."""
    return Painter(ways).draw(thing)
