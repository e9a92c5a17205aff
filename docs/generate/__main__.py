"""Update the generated parts of the manual: `python -m docs.generate`."""

from docs.generate import DOCS, stale_pages

for path, text in stale_pages().items():
    path.write_text(text, encoding="utf-8")
    print(f"updated {path.relative_to(DOCS.parent)}")
