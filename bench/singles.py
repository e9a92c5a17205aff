"""The workloads of a comparison that are commands of their own on raftlock, in turns with the peers, and their tables.

raftlock's command is run, and its JSON read. What the peers do is in `bench.singles_on_peers`.
"""

import json
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench import singles_on_peers
from bench.peers.base import Peer
from bench.ratios import OURS
from bench.report import table
from bench.rounds import interleaved, median_round, spread
from bench.singles_on_peers import Result

TIMEOUT_S = 900.0


def _open_row(one: Result) -> tuple[Any, ...]:
    if one["overflowed"]:
        return (None, None, None, "given up: the rate is beyond it")
    return (one["operations_per_second"], one["p50_ms"], one["p99_ms"], one["errors"])


def _renew_row(one: Result) -> tuple[Any, ...]:
    return (one["leases"], one["renewals_per_second"], one.get("generator_cores"), one["errors"])


def _expiry_row(one: Result) -> tuple[Any, ...]:
    others = one["others_meanwhile"]
    late = one["last_late_ms"], one.get("left")
    return (one["leases"], *late, others["p50_ms"], others["p99_ms"], one["errors"])


def _followers_row(one: Result) -> tuple[Any, ...]:
    kinds = one["linearizable"], one["stale"]
    errors = {why: n for kind in kinds for why, n in kind.get("errors", kind.get("statuses")).items()}  # fmt: skip
    return (*(kind["operations_per_second"] for kind in kinds), errors)


@dataclass(frozen=True, slots=True)
class Single:
    """raftlock's command for a workload, and how any system's result of it is shown."""

    command: str
    heads: tuple[str, ...]
    row: Callable[[Result], tuple[Any, ...]]
    ranked_by: str
    """The head of the figure by which rounds are compared."""
    higher_is_better: bool = True

    def figure(self, one: Result, head: str | None = None) -> float | None:
        """Return that figure of a round, or the one under another head; None if it has none."""
        at = self.heads.index(head or self.ranked_by)
        return None if "left_out" in one else self.row(one)[at]

    def median(self, rounds: Sequence[Result]) -> Result:
        """Return the round that stands for all."""
        return median_round(rounds, self.figure, higher_is_better=self.higher_is_better)


SINGLES = {
    "open_67000": Single("latency --rate 67000 --seconds 60 --connections 8", ("answered/s", "p50 ms", "p99 ms", "errors"), _open_row, "p50 ms", higher_is_better=False),
    "renew": Single("renew --leases 1000000 --ttl 10 --seconds 30", ("leases", "renewals/s", "generator's cores", "errors"), _renew_row, "renewals/s"),
    "expiry": Single("expiry --leases 1000000 --fill 50", ("leases", "last late ms", "left after a minute", "others p50 ms", "p99 ms", "errors"), _expiry_row, "last late ms", higher_is_better=False),
    "followers": Single("follower", ("linearizable/s", "stale/s", "errors"), _followers_row, "linearizable/s"),
}  # fmt: skip


def measure(name: str, systems: Sequence[Peer], rounds: int, results: dict[str, Any]) -> bool:
    """Measure a workload on all systems, print its table, and add to the results. Return whether a run of raftlock failed."""
    single = SINGLES[name]
    measured: dict[str, list[Result]] = {peer.name: [] for peer in systems}
    documents = []
    for order in interleaved(systems, rounds):
        for peer in order:
            if peer.name == OURS:
                documents.append(run_single(name))
                measured[OURS].append(_result_in(documents[-1]))
            else:
                measured[peer.name].append(singles_on_peers.measure(name, peer))
    results[name] = documents[measured[OURS].index(single.median(measured[OURS]))]
    results[f"{name}_rounds"] = measured
    print(show(name, measured), flush=True)
    return any("failed" in document for document in documents)


def _result_in(document: Mapping[str, Any]) -> Result:
    """Return the result that raftlock's command wrote, in the form of a peer's."""
    results = document.get("results", {})
    one: Result = results[0] if isinstance(results, list) else results
    if "failed" in document and not one.get("overflowed"):
        return {"left_out": f"its command failed: {document['failed']}"}
    if "not_kept" in one:
        return {"left_out": f"{one['not_kept']:,} leases were more than it could keep"}
    return one


def show(name: str, measured: Mapping[str, Sequence[Result]]) -> str:
    """Return a workload's table: each system's median round, or why it has none."""
    single = SINGLES[name]
    rows, left_out = [], []
    for system, rounds in measured.items():
        one = single.median(rounds)
        if "left_out" in one:
            left_out.append(f"{system}: left out: {one['left_out']}")
        else:
            rows.append((system, *single.row(one), spread([*map(single.figure, rounds)])))
    heads = (name, *single.heads, f"spread of {single.ranked_by}")
    return "\n".join([table(heads, rows), *left_out])


def run_single(workload: str) -> dict[str, Any]:
    """Run one command, with its table shown. Return what it wrote; what went wrong is in `failed`."""
    with tempfile.TemporaryDirectory(prefix="raftlock-single-") as folder:
        file = Path(folder) / "out.json"
        words = SINGLES[workload].command
        command = [sys.executable, "-m", "bench", *words.split(), "--json", str(file)]
        print(f"{workload}: python -m bench {words}", flush=True)
        try:
            code = subprocess.run(command, timeout=TIMEOUT_S, check=False).returncode
        except subprocess.TimeoutExpired:
            return {"failed": f"not over within {TIMEOUT_S:g} s"}
        document: dict[str, Any] = json.loads(file.read_text()) if file.exists() else {}
    if code:
        document["failed"] = f"exit code {code}"
    return document
