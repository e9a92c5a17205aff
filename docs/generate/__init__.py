"""Generate the parts of the manual that come from the code.

Each module in this package has a function `sections()` that returns Markdown by section name. A page
includes a section between `<!-- generated: NAME -->` and `<!-- end generated -->`. The result is
committed, so that the pages can be read in the repository.
"""

import importlib
import pkgutil
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

DOCS = Path(__file__).resolve().parents[1]

_SECTION = re.compile(
    r"^(?P<begin><!-- generated: (?P<name>[\w-]+) -->)$.*?^(?P<end><!-- end generated -->)$",
    re.MULTILINE | re.DOTALL,
)


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a Markdown table."""
    lines = [_row(header), "|---" * len(header) + "|", *map(_row, rows)]
    return "\n".join(lines)


def _row(cells: Sequence[str]) -> str:
    return "| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |"


def filled(page: str, sections: Mapping[str, str]) -> str:
    """Return a page with the current text of each section that it includes."""
    return _SECTION.sub(
        lambda found: f"{found['begin']}\n\n{sections[found['name']].strip()}\n\n{found['end']}",
        page,
    )


def stale_pages() -> dict[Path, str]:
    """Return the pages that differ from the code, with the text that each should have."""
    sections: dict[str, str] = {}
    for module in pkgutil.iter_modules(__path__):
        if not module.name.startswith("_"):
            sections |= importlib.import_module(f"{__name__}.{module.name}").sections()
    paths = [DOCS.parent / "README.md", *sorted(DOCS.glob("*.md"))]
    pages = {path: path.read_text(encoding="utf-8") for path in paths}
    return {path: new for path, old in pages.items() if (new := filled(old, sections)) != old}
