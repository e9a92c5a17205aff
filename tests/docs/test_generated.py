"""The generated parts of the manual agree with the code."""

from docs.generate import filled, stale_pages, table


def test_no_page_is_stale():
    assert [path.name for path in stale_pages()] == [], "run `python -m docs.generate`"


def test_only_the_text_between_the_markers_is_replaced():
    page = "before\n<!-- generated: a -->\n{}\n<!-- end generated -->\nafter\n"

    assert filled(page.format("old"), {"a": r"new \1"}) == page.format("\nnew \\1\n")


def test_a_bar_in_a_cell_does_not_end_the_cell():
    assert table(["a"], [["x|y"]]) == "| a |\n|---|\n| x\\|y |"
