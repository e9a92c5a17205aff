"""The Python API reference, from the signatures and docstrings of `raftlock.client.__all__`.

A docstring is Markdown, with optional `Args:`, `Raises:` and `Example:` sections. A member whose
docstring starts with "Internal:" is left out.
"""

import ast
import dataclasses
import inspect
import textwrap
from annotationlib import Format
from collections.abc import Callable, Iterator
from itertools import pairwise
from types import FunctionType, MethodType
from typing import Any

from docs.generate import table
from raftlock import client
from raftlock.client.locking.terms import terms

WIDTH = 100
INTERNAL = "Internal:"
FIRST = ("Client", "SyncLock", "AsyncClient", "Lock", "Claim", "FencingGuard")
"""The order of the main classes. Everything else follows alphabetically."""
TWINS: dict[type, type] = {
    client.AsyncClient: client.Client,
    client.Lock: client.SyncLock,
    client.Election: client.SyncElection,
    client.Term: client.SyncTerm,
    client.Watch: client.SyncWatch,
}
"""An asyncio class lists by name only the members that are documented like its blocking twin's."""
IN_INTRODUCTION = {"ValueError: An argument is invalid.", "reason: Recorded in the audit log."}
"""Entries of `Args:` and `Raises:` that the page states once, for all methods."""
SPELLED_OUT = {
    "environment.": "",
    "records.": "",
    "values.": "",
    ": Tls": ": ssl.SSLContext | Callable[[], ssl.SSLContext] | None",
    "[Record]": "[dict[str, Any]]",
    "[Record,": "[dict[str, Any],",
    ": Seconds": ": float | timedelta",
    ": Names": ": str | Claim | Iterable[str | Claim]",
    "[Wait,": "[tuple[str, str, str, int],",
    "-> SyncHolding[SyncTerm]": "-> ContextManager[SyncTerm]",
    "-> Holding[Term]": "-> AsyncContextManager[Term]",
    "Unpack[ClientOptions]": "Any",
    "Unpack[Options]": "Any",
    "builtins.": "",
    "-> SyncHolding": "-> ContextManager[SyncLock]",
    "-> Holding": "-> AsyncContextManager[Lock]",
}
"""Annotations with names that `raftlock.client` does not export."""


def sections() -> dict[str, str]:
    """Return the reference."""
    names = [*FIRST, *sorted(set(client.__all__) - set(FIRST))]
    classes = [getattr(client, name) for name in names]
    errors = [each for each in classes if issubclass(each, Exception)]
    parts = [part for each in classes if each not in errors for part in _class(each)]
    return {"python-api": "\n\n".join([*parts, "## Exceptions", _exceptions(errors)])}


def _class(cls: type) -> Iterator[str]:
    yield f"## {cls.__name__}"
    yield markdown(_doc(cls))
    if cls is client.NodeStatus:
        names = ", ".join(f"`{field.name}`" for field in dataclasses.fields(cls))
        yield f"Its fields are keys of [NODE_STATUS](../wire/PROTOCOL.md#node_status-15): {names}."
    elif dataclasses.is_dataclass(cls) or issubclass(cls, tuple):
        yield _fields(cls)
    members = _members(cls)
    twin = _members(TWINS[cls]) if cls in TWINS else {}
    same = [name for name in members if name in twin and _doc(members[name]) == _doc(twin[name])]
    if same:
        yield _as_on(TWINS[cls], {name: members[name] for name in same})
    own = {name: member for name, member in members.items() if name not in same}
    properties = [
        (f"`{name}`", f"`{_returns(member)}`", _one_line(_doc(member)))
        for name, member in own.items()
        if isinstance(member, property)
    ]
    if properties:
        yield table(["Property", "Type", "Meaning"], properties)
    for name, member in own.items():
        if not isinstance(member, property):
            yield f"### {cls.__name__}" + ("()" if name == "__init__" else f".{name}")
            yield _code(_signature(name, member))
            yield markdown(_doc(member))


def _as_on(twin: type, members: dict[str, Any]) -> str:
    """Return a list of the members that work like those of `twin`, by how they are called."""
    groups: dict[str, list[str]] = {}
    for name, member in members.items():
        how = "The same"
        if inspect.iscoroutinefunction(member):
            how = "With `await`"
        elif inspect.isasyncgenfunction(member):
            how = "With `async for`"
        groups.setdefault(how, []).append(f"`{name}`")
    items = [f"- {how}: {', '.join(names)}" for how, names in groups.items()]
    link = f"[`{twin.__name__}`](#{twin.__name__.lower()})"
    return "\n".join([f"These members work as on {link}, with the same arguments:", "", *items])


def _members(cls: type) -> dict[str, Any]:
    """Return the public methods and properties in source order, the class's own before inherited ones."""
    # What a class inherits from another exported class is documented there.
    bases = [cls, *(base for base in cls.__mro__[1:-1] if base.__name__ not in client.__all__)]
    names = dict.fromkeys(name for base in bases for name in vars(base))
    # The constructors of the other classes are generated, or are for the client's own use.
    constructor = cls in (client.Client, client.AsyncClient, client.FencingGuard)
    return {
        name: member
        for name in names
        if not name.startswith("_") or (name == "__init__" and constructor)
        if isinstance(member := getattr(cls, name), FunctionType | MethodType | property)
        if not _doc(member).startswith(INTERNAL)
    }


def _doc(subject: Any) -> str:
    if not subject.__doc__:
        raise ValueError(f"{subject!r} is public and has no docstring")
    return inspect.cleandoc(subject.__doc__)


def _signature(name: str, member: Callable[..., Any]) -> str:
    signature = inspect.signature(member, annotation_format=Format.STRING)
    parameters = list(signature.parameters.values())[0 if inspect.ismethod(member) else 1 :]
    # The other methods that take these options refer to `Client.lock`.
    if member is client.Client.lock:
        options = inspect.signature(terms, annotation_format=Format.STRING).parameters.values()
        parameters[-1:] = [each for each in options if each.kind is each.KEYWORD_ONLY]
    signature = signature.replace(parameters=parameters)
    is_async = inspect.iscoroutinefunction(member)
    head = f"{'async ' * is_async}def {name}"
    decorator = "@classmethod\n" * inspect.ismethod(member)
    # `max_width` alone would ignore the return annotation.
    text = signature.format(quote_annotation_strings=False)
    if len(head + _spelled_out(text)) > WIDTH:
        text = signature.format(max_width=0, quote_annotation_strings=False)
    return decorator + head + _spelled_out(text)


def _returns(member: property) -> str:
    assert member.fget is not None
    return str(inspect.signature(member.fget, annotation_format=Format.STRING).return_annotation)


def _spelled_out(text: str) -> str:
    for name, meaning in SPELLED_OUT.items():
        text = text.replace(name, meaning)
    return text


def _fields(cls: type) -> str:
    """Return a table of a dataclass's fields. Their docstrings exist only in the source."""
    (definition,) = ast.parse(inspect.getsource(cls)).body
    assert isinstance(definition, ast.ClassDef)
    rows = []
    for field, after in pairwise([*definition.body, None]):
        if isinstance(field, ast.AnnAssign) and ast.unparse(field.annotation) != "KW_ONLY":
            doc = ast.literal_eval(after.value) if isinstance(after, ast.Expr) else ""
            if not doc:
                raise ValueError(f"{cls.__name__}.{ast.unparse(field.target)} has no docstring")
            if not doc.startswith(INTERNAL):
                kind = _spelled_out(ast.unparse(field.annotation))
                rows.append((f"`{ast.unparse(field.target)}`", f"`{kind}`", _one_line(doc)))
    return table(["Field", "Type", "Meaning"], rows)


def _exceptions(errors: list[type]) -> str:
    """Return a table in which each exception follows its base class."""
    ordered = sorted(errors, key=lambda error: [base.__name__ for base in reversed(error.__mro__)])
    rows = [
        (f"`{error.__name__}`", f"`{error.__bases__[0].__name__}`", _one_line(_doc(error)))
        for error in ordered
    ]
    return table(["Exception", "Base class", "Meaning"], rows)


def markdown(docstring: str) -> str:
    """Return a docstring as Markdown. An example runs to the end of the docstring."""
    prose, _, example = docstring.partition("\n\nExample:\n")
    parts = [_paragraph(paragraph) for paragraph in prose.split("\n\n")]
    if example:
        parts.append(f"```python\n{textwrap.dedent(example)}\n```")
    return "\n\n".join(filter(None, parts))


def _paragraph(text: str) -> str:
    title, _, body = text.partition("\n")
    if title not in ("Args:", "Raises:"):
        return text
    entries = textwrap.dedent(body).replace("\n    ", " ").splitlines()
    entries = [entry for entry in entries if entry not in IN_INTRODUCTION]
    if not entries:
        return ""
    items = [f"- `{name}`: {meaning}" for name, meaning in (e.split(": ", 1) for e in entries)]
    return "\n".join(["Arguments:" if title == "Args:" else title, "", *items])


def _one_line(text: str) -> str:
    return " ".join(text.split())


def _code(text: str) -> str:
    # `py`, not `python`: the tests run every `python` block of the manual.
    return f"```py\n{text}\n```"
