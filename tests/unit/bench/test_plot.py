"""The picture of a comparison, from the result that is kept."""

import json
from pathlib import Path

from matplotlib.figure import Figure

from bench import plot
from bench.compare import PEERS
from bench.ratios import OURS, SKELETON

COMPARE = Path(__file__).parents[3] / "bench/results/compare.json"


def test_each_system_has_a_legend() -> None:
    """A new peer must say what it pays for."""
    assert set(plot.LEGEND) == {OURS, SKELETON, *PEERS}


def test_a_curve_ends_in_its_rate() -> None:
    """That of the deepest pipeline, as the table has it. No other point has a label: they lie too close."""
    document, figure = json.loads(COMPARE.read_text()), Figure()
    results = document["results"]

    plot.draw_compare(figure, results, document["options"])

    rates = [f"{results['curve_256'][system]:,.0f}" for system in results["systems"]]
    assert [label.get_text() for label in figure.axes[0].texts] == rates
