"""The table of docs/shards.md, from its result file in bench/results."""

import json

from bench.commands.shards import COLUMNS
from bench.report.table import cell
from docs.generate import table
from docs.generate.performance import RESULTS


def sections() -> dict[str, str]:
    """Return the table by section name."""
    document = json.loads((RESULTS / "shards.json").read_text(encoding="utf-8"))
    rows = [[cell(result[name]) for name in COLUMNS] for result in document["results"]]
    options, machine = document["options"], document["machine"]
    method = (
        f"`python -m bench shards`: {options['rate']:,g} operations a second in all, on locks that are soon released. "
        f"CPU time is that of all nodes, and the median of {options['rounds']} rounds on {machine['cores']} cores."
    )
    return {"shard-cost": f"{table(list(COLUMNS.values()), rows)}\n\n{method}"}
