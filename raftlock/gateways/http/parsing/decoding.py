"""Decodes a JSON body into a typed struct. What does not fit raises a `Problem` that names the field and its range."""

import json
from collections.abc import Mapping
from functools import cache
from typing import Any, NamedTuple, get_args

import msgspec
from msgspec import inspect

from raftlock.gateways.http.parsing import fields
from raftlock.gateways.http.parsing.fields import show
from raftlock.gateways.http.problems import bad_field

OBJECT = "one JSON object"


def _object_of(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) != len(pairs):
        raise ValueError("an object has a duplicate key")
    if None in found.values():
        return {name: value for name, value in pairs if value is not None}
    return found


def _no_constant(name: str) -> Any:
    raise ValueError(f"{name} is not a JSON number")


# Not msgspec's parser, which takes the last of two equal keys. A proxy that checks requests may have read the first.
_PARSER = json.JSONDecoder(object_pairs_hook=_object_of, parse_constant=_no_constant)


def parse(data: bytes) -> dict[str, Any]:
    """Parse one JSON object without duplicate keys, NaN or Infinity. Null members are left out, at any depth."""
    try:
        value = _PARSER.decode(data.decode(json.detect_encoding(data), "surrogatepass"))
    except RecursionError:
        raise bad_field("body", "it is nested too deeply", OBJECT) from None
    except ValueError as error:
        raise bad_field("body", f"invalid JSON: {error}", OBJECT) from None
    if type(value) is not dict:
        raise bad_field("body", f"{show(value)} is not an object", OBJECT)
    return value


class Field(NamedTuple):
    """A field of a struct, as a body has it."""

    annotation: Any
    required: bool
    allowed: str
    """Its valid values, in words."""
    size_max: int
    """The bytes that a string may have, or 0 for other types."""
    item: type[msgspec.Struct] | None
    """The type of an array's elements."""


@cache
def fields_of(kind: type[msgspec.Struct]) -> dict[str, Field]:
    """Return a struct's fields, by their names in JSON."""
    return {one.encode_name: _field(one) for one in msgspec.structs.fields(kind)}


def _field(info: msgspec.structs.FieldInfo) -> Field:
    annotation, *_ = get_args(info.type) if info.default is msgspec.UNSET else (info.type,)
    shape, words = inspect.type_info(annotation), ""
    if isinstance(shape, inspect.Metadata):
        words = (shape.extra or {}).get("allowed", "")
        shape = shape.type
    size_max = 0
    item: type[msgspec.Struct] | None = None
    match shape:
        case inspect.StrType(max_length=int(size_max)):
            words = fields.text_up_to(size_max)
        case inspect.IntType(le=int(high)):
            words = words or fields.up_to(high)
        case inspect.FloatType(ge=low, le=most):
            words = f"seconds, a number from {low:g} to {most:g}"
        case inspect.BoolType():
            words = fields.BOOLEAN
        case inspect.ListType(item_type=inspect.StructType(cls=kind)):
            item = kind
    return Field(annotation, info.required, words, size_max, item)


def convert[T: msgspec.Struct](given: Mapping[str, Any], kind: type[T]) -> T:
    """Return a parsed object as a struct."""
    try:
        struct = msgspec.convert(given, kind)
    except msgspec.ValidationError, UnicodeError:
        _refuse(given, kind, "")
        raise
    _check_sizes(given, kind, "")
    return struct


def _check_sizes(given: Mapping[str, Any], kind: type[msgspec.Struct], path: str) -> None:
    """Refuse strings that are too long in UTF-8. msgspec and JSON Schema count characters."""
    known = fields_of(kind)
    for name, value in given.items():
        if type(value) is str:
            if not value.isascii() and (field := known.get(name)):
                fields.check_text(value, path + name, field.size_max, field.allowed)
        elif type(value) is list and (field := known.get(name)) and field.item:
            for position, item in enumerate(value):
                _check_sizes(item, field.item, f"{path}{name}[{position}].")


def _refuse(given: Mapping[str, Any], kind: type[msgspec.Struct], path: str) -> None:
    """Raise the problem of the first field that msgspec refuses. Its own error has only a message."""
    known = fields_of(kind)
    if kind.__struct_config__.forbid_unknown_fields:
        fields.only(given, tuple(known), path=path)
    for name, field in known.items():
        if name in given:
            try:
                msgspec.convert(given[name], field.annotation)
            except msgspec.ValidationError, UnicodeError:
                _refuse_value(given[name], field, path + name)
        elif field.required:
            raise bad_field(path + name, "this field is required", field.allowed)


def _refuse_value(value: Any, field: Field, path: str) -> None:
    problem = f"{show(value)} is not allowed"
    if field.size_max and type(value) is str:
        fields.check_text(value, path, field.size_max, field.allowed)
    if field.item and type(value) is list:
        for position, item in enumerate(value):
            if type(item) is not dict:
                problem = f"{show(item)} is not an object"
                raise bad_field(f"{path}[{position}]", problem, field.allowed) from None
            _refuse(item, field.item, f"{path}[{position}].")
        problem = f"it has {len(value)} elements"
    raise bad_field(path, problem, field.allowed) from None
