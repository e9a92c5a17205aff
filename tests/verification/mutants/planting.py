"""Plants a bug by editing a production function's source and swapping in the recompiled code.

The function object keeps its identity, so every module that imported it, and every dispatch table
that refers to it, gets the bug too.
"""

import ast
import inspect
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import import_module
from types import CodeType, FunctionType
from typing import Any


class DoesNotApply(Exception):
    """An edit no longer matches the production code, and must be updated."""


@dataclass(frozen=True, slots=True)
class Edit:
    """A text replacement in one function."""

    where: str
    """module:name or module:Class.name"""
    old: str
    """Must occur exactly once in the function's dedented source."""
    new: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Mutant:
    """One bug of the kind that real systems had."""

    name: str
    breaks: str
    """What goes wrong, and which rule that violates."""
    edits: tuple[Edit, ...]
    profiles: tuple[str, ...] = ("default",)
    """The simulator profiles expected to catch it, tried in this order for each seed."""
    directed: str = ""
    """A test (file::name, relative to tests/) that must fail.

    It is run instead of the profiles, for bugs that random seeds would take too long to find.
    """


def find(where: str) -> FunctionType:
    """Return the function that an edit names."""
    module_name, _, path = where.partition(":")
    try:
        owner: Any = import_module(module_name)
        *classes, name = path.split(".")
        for part in classes:
            owner = getattr(owner, part)
        found: Any = vars(owner)[name]
    except (ImportError, AttributeError, KeyError) as error:
        raise DoesNotApply(f"{where} is not there: {error!r}") from error
    if isinstance(found, staticmethod):
        found = found.__func__
    elif isinstance(found, property):
        found = found.fget
    if not isinstance(found, FunctionType):
        raise DoesNotApply(f"{where} is no function")
    return found


def edited_source(where: str, edits: tuple[Edit, ...]) -> str:
    """Return a function's source with its edits applied.

    Raise DoesNotApply if one does not match.
    """
    source = textwrap.dedent(inspect.getsource(find(where)))
    for edit in edits:
        count = source.count(edit.old)
        if count != 1:
            raise DoesNotApply(f"{where}: {edit.old!r} stands there {count} times, not once")
        source = source.replace(edit.old, edit.new)
    return source


def _code_of(source: str, function: FunctionType) -> CodeType:
    """Compile a function's source and return its code object, without executing anything."""
    tree = ast.parse(source)
    definition = tree.body[0]
    assert isinstance(definition, ast.FunctionDef | ast.AsyncFunctionDef)
    definition.decorator_list.clear()
    if "__class__" in function.__code__.co_freevars:
        # A method that calls `super()` must be compiled in a class.
        tree.body = [ast.fix_missing_locations(ast.ClassDef(name="Owner", body=[definition]))]
    scopes = [compile(tree, f"<planted in {function.__module__}>", "exec", dont_inherit=True)]
    for scope in scopes:
        if scope.co_name == function.__name__:
            return scope
        scopes += [constant for constant in scope.co_consts if isinstance(constant, CodeType)]
    raise DoesNotApply(f"{function.__qualname__} has no code of its own")


def codes(mutant: Mutant) -> list[tuple[FunctionType, CodeType]]:
    """Return each function that a bug changes, with its replacement code."""
    found: list[tuple[FunctionType, CodeType]] = []
    for where in dict.fromkeys(edit.where for edit in mutant.edits):
        function = find(where)
        edits = tuple(edit for edit in mutant.edits if edit.where == where)
        try:
            code = _code_of(edited_source(where, edits), function)
        except SyntaxError as error:
            raise DoesNotApply(f"{where}: what it becomes is no Python: {error}") from error
        if code.co_freevars != function.__code__.co_freevars:
            raise DoesNotApply(f"{where} is a closure, whose code cannot be replaced")
        found.append((function, code))
    return found


@contextmanager
def planted(mutant: Mutant) -> Iterator[None]:
    """Plant a bug for the duration of the block. Raise DoesNotApply if an edit does not match."""
    changes = codes(mutant)
    originals = [(function, function.__code__) for function, _ in changes]
    try:
        for function, code in changes:
            function.__code__ = code
        yield
    finally:
        for function, code in originals:
            function.__code__ = code
