"""The table of metrics, its document, and the text that a scrape gets."""

import re
from pathlib import Path
from typing import Any

from prometheus_client.openmetrics import parser as openmetrics
from prometheus_client.parser import text_string_to_metric_families

from raftlock.telemetry.exposition import render
from raftlock.telemetry.histogram import DURATION_US, Histogram
from raftlock.telemetry.metrics import (
    BY_NAME,
    METRICS,
    Kind,
)
from raftlock.telemetry.samples import ProcessSamples, series_of

DOCUMENT = Path(__file__).resolve().parents[3] / "docs" / "monitoring.md"


def test_the_examples_of_the_document_name_metrics_that_are_there() -> None:
    """What to watch, and the labels: nothing in the text is a name that no scrape has."""
    named = {
        re.sub(r"_(bucket|sum|count)$", "", name)
        for name in re.findall(r"raftlock_\w+", DOCUMENT.read_text())
    }

    assert named - set(BY_NAME) == set()


def test_names_follow_the_conventions() -> None:
    """The project's prefix, base units, `_total` for counters and for nothing else; each name once; 25 at least."""
    names = [metric.name for metric in METRICS]
    odd = [
        m.name
        for m in METRICS
        if not re.fullmatch(r"raftlock_[a-z_]+", m.name)
        or (m.kind is Kind.COUNTER) != m.name.endswith("_total")
        or re.search(r"_(ms|us|milliseconds|kb|mb)(_|$)", m.name)
    ]

    assert odd == []
    assert len(set(names)) == len(names) >= 25


def test_a_scrape_parses_and_holds_what_was_counted() -> None:
    """Counters, gauges and histograms come out with their labels, units and values."""
    histogram = Histogram(DURATION_US)
    for value_us in (90, 700, 700, 20_000_000):
        histogram.observe(value_us)
    process = ProcessSamples.of(
        {
            "raftlock_term": {(): 4},
            "raftlock_operations_total": {("acquire", "ok"): 5, ("release", "not_held"): 1},
            "raftlock_wal_sync_duration_seconds": {(): (histogram, 1e-6)},
        }
    )

    text, content_type = render(process, "")
    families = {f.name: f for f in text_string_to_metric_families(text.decode())}
    samples = {
        (s.name, *sorted(s.labels.items())): s.value for f in families.values() for s in f.samples
    }

    assert content_type.startswith("text/plain")
    assert samples[("raftlock_term",)] == 4
    assert samples["raftlock_operations_total", ("operation", "acquire"), ("status", "ok")] == 5
    assert samples["raftlock_wal_sync_duration_seconds_bucket", ("le", "0.001")] == 3
    assert samples["raftlock_wal_sync_duration_seconds_bucket", ("le", "+Inf")] == 4
    assert samples[("raftlock_wal_sync_duration_seconds_sum",)] == 20.00149
    assert "process_resident_memory_bytes" in families


def test_workers_share_one_family_and_are_labelled() -> None:
    process = ProcessSamples.of({})
    process.workers = [series_of({"raftlock_gateway_link_up": {("2",): up}}) for up in (1, 0)]

    families = text_string_to_metric_families(render(process, "")[0].decode())

    (family,) = (one for one in families if one.name == "raftlock_gateway_link_up")
    assert [(sample.labels, sample.value) for sample in family.samples] == [
        ({"to_shard": "2", "worker": "0"}, 1),
        ({"to_shard": "2", "worker": "1"}, 0),
    ]


def test_openmetrics_is_served_on_request() -> None:
    """A scraper that accepts OpenMetrics gets it, with its end mark."""
    text, content_type = render(
        ProcessSamples.of({"raftlock_term": {(): 1}}), "application/openmetrics-text; version=1.0.0"
    )

    assert content_type.startswith("application/openmetrics-text")
    assert text.endswith(b"# EOF\n")


def test_every_name_is_one_that_openmetrics_allows() -> None:
    """There a counter's family is named without `_total`: no gauge may have that name."""
    counted = [metric for metric in METRICS if metric.kind is not Kind.HISTOGRAM]
    samples: dict[str, Any] = {m.name: {("x",) * len(m.labels): 1} for m in counted}

    text, _ = render(ProcessSamples.of(samples), "application/openmetrics-text; version=1.0.0")

    families = {family.name for family in openmetrics.text_string_to_metric_families(text.decode())}
    assert {metric.name.removesuffix("_total") for metric in counted} <= families
