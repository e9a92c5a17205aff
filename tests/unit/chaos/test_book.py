"""The book of a large table: what counts as a contradiction."""

import pytest

from chaos.large_table import Book


@pytest.mark.parametrize(
    ("table", "found"),
    [
        ({"a": 1}, []),
        ({"a": 1, "unsure": 2}, []),
        ({}, ["a is free, and was acknowledged as held under 1"]),
        ({"a": 2}, ["a is held under 2, and was acknowledged as held under 1"]),
        ({"a": 1, "b": 3}, ["b is held under 3, and was acknowledged as free"]),
    ],
)
def test_a_table_has_what_was_acknowledged(table: dict[str, int], found: list[str]) -> None:
    """Nothing lost, nothing granted again, nothing back from its release. What got no answer may be there or not."""
    assert Book(held={"a": 1}, unsure=["unsure"]).differences(table) == found
