"""The API reference covers what `raftlock.client` exports, and the two clients agree."""

import inspect
from annotationlib import Format

import pytest

from docs.generate.python_api import markdown, sections
from raftlock import client

REFERENCE = sections()["python-api"]


def test_every_export_has_a_heading_or_a_row() -> None:
    """Classes have a section, and exceptions a row."""
    assert [
        name
        for name in client.__all__
        if f"## {name}\n" not in REFERENCE and f"\n| `{name}` |" not in REFERENCE
    ] == []


@pytest.mark.parametrize("name", ["deadline_us", "SyncLock.leave", "`handle`", "SyncHolding"])
def test_internal_names_are_left_out(name: str) -> None:
    """They have no underscore because the client's modules share them."""
    assert name not in REFERENCE


@pytest.mark.parametrize(
    "name", [name for name in vars(client.Client) if name == "__init__" or name[0] != "_"]
)
def test_both_clients_take_the_same_arguments(name: str) -> None:
    """The reference gives the signature of such a method once, for Client."""

    def arguments(cls: type) -> list[tuple[object, ...]]:
        signature = inspect.signature(getattr(cls, name), annotation_format=Format.STRING)
        return [(each.name, each.kind, each.default) for each in signature.parameters.values()]

    assert arguments(client.AsyncClient) == arguments(client.Client)


def test_sections_of_a_docstring_become_lists_and_a_code_block() -> None:
    """A wrapped entry is joined, and blank lines within an example are kept."""
    docstring = "Do it.\n\nArgs:\n    a: One:\n        two.\n    b: Three.\n\nExample:\n    x = 1\n\n    y = 2"

    assert markdown(docstring) == (
        "Do it.\n\nArguments:\n\n- `a`: One: two.\n- `b`: Three.\n\n```python\nx = 1\n\ny = 2\n```"
    )
