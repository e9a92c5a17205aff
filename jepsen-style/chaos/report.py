"""The page that a person looks at after a run: one file, without anything from elsewhere.

A time line: faults, who led, throughput, latency, the longest gap; then the verdicts, and what lies around a violation.
"""

import itertools
import math
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from chaos.checks import Check, longest_gap
from chaos.drawing import Drawing
from chaos.drill import around
from raftlock.templating import template_environment
from tests.verification.linearizability import Operation, Outcome

WIDTH, LEFT, RIGHT = 1180, 160, 44
LANE, CHART = 22, 110
LATENCY_MS = (1.0, 10_000.0)
BUCKET_S = 0.5
TICKS_MAX = 14
PROBLEMS_SHOWN = 20


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault as it was carried out."""

    name: str
    words: str
    begin_ns: int
    end_ns: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """Everything that a run left behind."""

    seed: int
    seconds: float
    node_ids: tuple[int, ...]
    faults: tuple[Fault, ...]
    operations: tuple[Operation, ...]
    looks: tuple[dict[str, Any], ...]
    checks: tuple[Check, ...]
    how: str = "network namespaces"
    left_out: Mapping[str, str] = field(default_factory=dict)
    """Faults that this machine could not do, each with the reason."""

    @property
    def passed(self) -> bool:
        """Return whether every check passed."""
        return all(check.passed for check in self.checks)

    @property
    def gap(self) -> str:
        """Return the longest gap without service, in words."""
        seconds, began_ns = longest_gap(self.operations)
        during = [f.name for f in self.faults if f.begin_ns - 1e9 <= began_ns <= f.end_ns]
        return f"longest gap without an answer {seconds:.2f} s" + (
            f" (during: {', '.join(during)})" if during else ""
        )


def write_report(run: Run, path: Path) -> None:
    """Write the page."""
    page = (
        template_environment("chaos")
        .get_template("chaos.html")
        .render(
            run=run,
            start_ns=_start(run),
            summary=_summary(run),
            timeline=TimeLine(run).drawing(),
            around=around,
            problems_shown=PROBLEMS_SHOWN,
        )
    )
    path.write_text(page, encoding="utf-8")


def _summary(run: Run) -> dict[str, str]:
    outcomes = Counter(op.outcome for op in run.operations)
    held = sum(op.f == "acquire" and op.outcome is Outcome.OK for op in run.operations)
    rows = {
        "seed": str(run.seed),
        "nodes": f"{len(run.node_ids)}: {run.how}",
        "faults": f"{len(run.faults)} in {run.seconds:.0f} s",
        "operations": f"{len(run.operations)}: {outcomes[Outcome.OK]} ok, {outcomes[Outcome.FAIL]} refused, "
        f"{outcomes[Outcome.INFO]} of unknown outcome; {held} locks held",
        "service": run.gap,
    }
    if run.left_out:
        rows["left out"] = "; ".join(
            f"{name} ({why})" for name, why in sorted(run.left_out.items())
        )
    return rows


def _start(run: Run) -> int:
    times = [op.call_ns for op in run.operations] + [look["time_ns"] for look in run.looks]
    return min(times, default=0)


class TimeLine:
    """Draws lanes and charts over the time of a run."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._start = _start(run)
        ends = [op.return_ns for op in run.operations if op.outcome is not Outcome.INFO]
        self._end = max(
            [*ends, *(f.end_ns for f in run.faults), self._start + 1_000_000_000], default=0
        )
        self._drawing = Drawing("time line of the run", WIDTH)
        self._y = 14

    def drawing(self) -> Drawing:
        """Return the drawing."""
        self._faults()
        self._nodes()
        self._gap()
        self._throughput()
        self._latency()
        self._axis()
        self._drawing.height = self._y
        return self._drawing

    def _x(self, time_ns: float) -> float:
        share = (time_ns - self._start) / (self._end - self._start)
        return LEFT + share * (WIDTH - LEFT - RIGHT)

    def _text(
        self, x: float, y: float, text: str, *, small: bool = False, end: bool = False
    ) -> None:
        kind, anchor = "small" if small else "", "end" if end else "start"
        self._drawing.add("text", text, x=x, y=y, class_=kind, text_anchor=anchor)

    def _box(
        self, x: float, y: float, width: float, height: float, fill: str, title: str = ""
    ) -> None:
        self._drawing.add(
            "rect", x=x, y=y, width=max(width, 0.7), height=height, fill=fill, tooltip=title
        )

    def _rule(self, y: float, stroke: str) -> None:
        self._drawing.add("line", x1=LEFT, x2=WIDTH - RIGHT, y1=y, y2=y, stroke=stroke)

    def _faults(self) -> None:
        """Draw a lane a fault that came; the bars shade everything below."""
        names = list(dict.fromkeys(f.name for f in self._run.faults))
        height = (
            len(names) * 15 + 14 + len(self._run.node_ids) * LANE + 16 + LANE + 2 * (CHART + 26)
        )
        for fault in self._run.faults:
            x = self._x(fault.begin_ns)
            self._box(x, self._y - 10, self._x(fault.end_ns) - x, height, "#f2f4f8")
        for name in names:
            self._text(LEFT - 8, self._y, name, small=True, end=True)
            for fault in self._run.faults:
                if fault.name == name:
                    x = self._x(fault.begin_ns)
                    width = self._x(fault.end_ns) - x
                    self._box(x, self._y - 9, width, 11, "#d9822b", f"{name}: {fault.words}")
            self._y += 15
        self._y += 14

    def _nodes(self) -> None:
        """Draw a lane a node: leading, following, without a leader, silent."""
        fills = {"leader": "#2f6fde", "follower": "#bcd2f7", "none": "#f0d9a8", "silent": "#5b6472"}
        x = float(LEFT)
        for label, key in (
            ("leads", "leader"), ("follows", "follower"), ("sees no leader", "none"), ("silent", "silent"),
        ):  # fmt: skip
            self._box(x, self._y - 9, 10, 10, fills[key])
            self._text(x + 14, self._y, label, small=True)
            x += 110
        self._y += 16
        for position, node_id in enumerate(self._run.node_ids):
            self._text(LEFT - 8, self._y + 4, f"node {node_id}", end=True)
            for key, term, begin_ns, end_ns in self._stretches(position):
                left = self._x(begin_ns)
                width = self._x(end_ns) - left
                title = f"node {node_id}, term {term}: {(end_ns - begin_ns) / 1e9:.1f} s"
                self._box(left, self._y - 8, width, 16, fills[key], title)
                if key == "leader" and width > 8 * len(str(term)):
                    self._drawing.add(
                        "text", str(term), x=left + 3, y=self._y + 4, style="fill:#fff"
                    )
            self._y += LANE

    def _stretches(self, position: int) -> list[tuple[str, int, int, int]]:
        """Return how a node was seen, for as long as it was seen so: (what, term, from, to)."""
        found: list[tuple[str, int, int, int]] = []
        for look, after in itertools.pairwise(self._run.looks):
            node = look["nodes"][position]
            key, term = "silent", 0
            if node is not None:
                key, term = node["role"], node["term"]
                key = "leader" if key == "leader" else "follower"
                key = key if node["healthy"] else "none"
            begin_ns, end_ns = look["time_ns"], after["time_ns"]
            if found and found[-1][:2] == (key, term):
                begin_ns = found.pop()[2]
            found.append((key, term, begin_ns, end_ns))
        return found

    def _gap(self) -> None:
        seconds, began_ns = longest_gap(self._run.operations)
        if seconds:
            x = self._x(began_ns)
            self._box(x, self._y - 4, self._x(began_ns + seconds * 1e9) - x, 8, "#c0322b")
        self._text(LEFT - 8, self._y + 4, f"longest gap {seconds:.2f} s", small=True, end=True)
        self._y += LANE

    def _buckets(self) -> dict[int, list[Operation]]:
        found: dict[int, list[Operation]] = {}
        for op in self._run.operations:
            if op.outcome is not Outcome.INFO:
                bucket = int((op.return_ns - self._start) / 1e9 / BUCKET_S)
                found.setdefault(bucket, []).append(op)
        return found

    def _chart(self, title: str, top: str, bottom: str) -> float:
        """Begin a chart and return the y of its floor."""
        floor = self._y + CHART
        self._text(LEFT, self._y - 4, title)
        self._text(LEFT - 8, self._y + 8, top, small=True, end=True)
        self._text(LEFT - 8, floor, bottom, small=True, end=True)
        self._rule(floor, "#99a")
        self._y += CHART + 26
        return floor

    def _throughput(self) -> None:
        buckets = self._buckets()
        rates = {
            b: sum(op.outcome is Outcome.OK for op in ops) / BUCKET_S for b, ops in buckets.items()
        }
        top = max(rates.values(), default=1) or 1
        floor = self._chart("successful operations per second", f"{top:.0f}", "0")
        for bucket, rate in rates.items():
            left = self._x(self._start + bucket * BUCKET_S * 1e9)
            right = self._x(self._start + (bucket + 1) * BUCKET_S * 1e9)
            height = rate / top * CHART
            self._box(left, floor - height, right - left - 0.5, height, "#3a9d6e", f"{rate:.0f}/s")

    def _latency(self) -> None:
        """Draw what calls that do not wait in a queue took; a call is counted where it was answered."""
        low, high = LATENCY_MS
        floor = self._chart(
            "latency in ms, excluding acquires that wait (p50, p99)",
            f"{high:,.0f}", f"{low:.0f}",
        )  # fmt: skip

        def y(ms: float) -> float:
            share = math.log(min(max(ms, low), high) / low) / math.log(high / low)
            return floor - share * CHART

        for mark in (10, 100, 1_000):
            self._rule(y(mark), "#e3e7ee")
            self._text(LEFT - 8, y(mark) + 3, f"{mark:,}", small=True, end=True)
        for bucket, ops in sorted(self._buckets().items()):
            took = sorted(
                (op.return_ns - op.call_ns) / 1e6 for op in ops if not op.asked.get("wait_ms")
            )
            if not took:
                continue
            x = self._x(self._start + (bucket + 0.5) * BUCKET_S * 1e9)
            self._drawing.add_latency(x, y, took[len(took) // 2], took[int(len(took) * 0.99)])

    def _axis(self) -> None:
        seconds = (self._end - self._start) / 1e9
        step = next(s for s in (5, 10, 15, 30, 60, 300, 600, 3_600) if seconds / s <= TICKS_MAX)
        for tick in range(0, int(seconds) + 1, step):
            self._text(self._x(self._start + tick * 1e9), self._y - 8, f"{tick} s", small=True)
        self._y += 4
