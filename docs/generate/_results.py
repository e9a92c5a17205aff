"""Read and format the benchmarks' result files in bench/results."""

import json
from typing import Any

from docs.generate import DOCS

RESULTS = DOCS.parent / "bench" / "results"
SHORT = "**These figures are of a shortened run, and mean little.**\n\n"

type Result = dict[str, Any]


def read_result(name: str) -> Result:
    """Return a result file, with its `command`, `options`, `machine` and `results`."""
    run: Result = json.loads((RESULTS / f"{name}.json").read_text(encoding="utf-8"))
    return run


def figure(value: float) -> str:
    """Round to three significant digits, or two below 100: the runs are no more precise than that."""
    rounded = float(f"{value:.{3 if value >= 100 else 2}g}")
    return f"{rounded:,g}" if rounded < 100 else f"{rounded:,.0f}"


def machine(run: Result) -> str:
    """Describe the hardware of a run."""
    return f"{run['machine']['cores']} vCPUs ({run['machine']['cpu']})"
