"""The table of an abuse run: as text, as JSON, and as a page of the look of the chaos report."""

import math
from collections.abc import Sequence
from typing import Any

from chaos.abuse.verdicts import Row, Sample, percentile
from chaos.checks import Check
from chaos.drawing import Drawing
from chaos.report import PROBLEMS_SHOWN
from raftlock.templating import template_environment

WIDTH, LEFT, RIGHT, CHART = 1180, 70, 20, 220
LATENCY_MS = (0.5, 20_000.0)
BUCKET_S = 0.25


def text(rows: Sequence[Row], checks: Sequence[Check]) -> str:
    """Return the table for a terminal."""
    lines = [
        f"{'phase':<26} {'calls':>6} {'p50 ms':>8} {'p99 ms':>8} {'longest':>8} {'failed':>6} "
        f"{'MiB':>5} {'files':>6}  verdict"
    ]
    for one in rows:
        lines.append(
            f"{one.phase.name:<26} {one.calls:>6} {one.p50_ms:>8.1f} {one.p99_ms:>8.1f} "
            f"{one.longest_ms:>8.0f} {sum(one.failed.values()):>6} {one.phase.usage.memory_mib:>5.0f} "
            f"{one.phase.usage.files:>6}  {'passed' if one.passed else 'FAILED'}"
        )
        lines += [f"    {problem}" for problem in one.problems]
        for who, found in (
            ("honest", one.failed), ("nodes", one.phase.counted), ("abuser", one.phase.abuser)
        ):  # fmt: skip
            if found:
                lines.append(f"    {who}: " + ", ".join(f"{n} {what}" for what, n in found.items()))
    for check in checks:
        lines.append(f"{'passed' if check.passed else 'FAILED':>7}  {check.name}: {check.says}")
        lines += [f"         {problem}" for problem in check.problems[:10]]
    return "\n".join(lines)


def as_json(rows: Sequence[Row], checks: Sequence[Check]) -> dict[str, Any]:
    """Return everything as plain values."""
    return {
        "phases": [
            {
                "name": one.phase.name,
                "seconds": round(one.phase.end_s - one.phase.begin_s, 1),
                "honest": {
                    "calls": one.calls, "p50_ms": one.p50_ms, "p99_ms": one.p99_ms,
                    "longest_ms": one.longest_ms, "failed": one.failed,
                },
                "nodes": {
                    "memory_mib_max": round(one.phase.usage.memory_mib, 1),
                    "files_max": one.phase.usage.files, "counted": one.phase.counted,
                },
                "abuser": one.phase.abuser,
                "problems": list(one.problems),
            }
            for one in rows
        ],
        "checks": [
            {"name": c.name, "says": c.says, "problems": c.problems} for c in checks
        ],
    }  # fmt: skip


def page(rows: Sequence[Row], checks: Sequence[Check], samples: Sequence[Sample]) -> str:
    """Return the page."""
    return (
        template_environment("chaos")
        .get_template("abuse.html")
        .render(
            passed=all(one.passed for one in rows) and all(check.passed for check in checks),
            chart=_chart(rows, samples),
            rows=rows,
            checks=checks,
            problems_shown=PROBLEMS_SHOWN,
        )
    )


def _chart(rows: Sequence[Row], samples: Sequence[Sample]) -> Drawing:
    """Draw median, 99th percentile and failures over the time of the run, a quarter of a second a step."""
    begin = rows[0].phase.begin_s
    end = rows[-1].phase.end_s
    low, high = LATENCY_MS
    floor = CHART + 40

    def x(when: float) -> float:
        return LEFT + (when - begin) / (end - begin) * (WIDTH - LEFT - RIGHT)

    def y(ms: float) -> float:
        return floor - math.log(min(max(ms, low), high) / low) / math.log(high / low) * CHART

    chart = Drawing("latency of honest clients", WIDTH, floor + 30)
    for number, one in enumerate(rows):
        left, right = x(one.phase.begin_s), x(one.phase.end_s)
        if one.phase.abuser:
            chart.add("rect", x=left, y=34, width=right - left, height=CHART + 6, fill="#fbeee0")
        chart.add("text", one.phase.name, x=left, y=14 + 13 * (number % 2))
    for ms in (1, 10, 100, 1_000, 10_000):
        chart.add("line", x1=LEFT, x2=WIDTH - RIGHT, y1=y(ms), y2=y(ms), stroke="#e3e7ee")
        chart.add("text", f"{ms:,} ms", x=LEFT - 6, y=y(ms) + 3, class_="small", text_anchor="end")
    buckets: dict[int, list[Sample]] = {}
    for sample in samples:
        if begin <= sample.due_s < end:
            buckets.setdefault(int((sample.due_s - begin) / BUCKET_S), []).append(sample)
    for bucket, mine in sorted(buckets.items()):
        at = x(begin + (bucket + 0.5) * BUCKET_S)
        answered = [s.ms for s in mine if s.outcome == "answered"]
        if answered:
            chart.add_latency(at, y, percentile(answered, 0.5), percentile(answered, 0.99))
        if failed := len(mine) - len(answered):
            tooltip = f"{failed} failed"
            chart.add(
                "rect", x=at - 2, y=floor + 2, width=4, height=8, fill="#c0322b", tooltip=tooltip
            )
    legend = (
        f"median and 99th percentile of each {BUCKET_S} s, by the time at which calls were due; "
        "red: calls that failed"
    )
    chart.add("text", legend, x=LEFT, y=floor + 24, class_="small")
    return chart
