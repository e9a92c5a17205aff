"""Renders the metrics in the Prometheus or OpenMetrics text format.

prometheus_client's metric objects exist only during a scrape, so requests never pay for them.
"""

from collections.abc import Callable, Iterator, Mapping

from prometheus_client import CollectorRegistry, GCCollector, ProcessCollector
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
)
from prometheus_client.core import (
    Metric as Family,
)
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector

from raftlock.telemetry.histogram import Histogram
from raftlock.telemetry.metrics import BY_NAME, Kind, Metric

type Value = float | tuple[Histogram, float]
"""A number, or a histogram with its factor to base units (1e-6 for microseconds)."""
type Samples = Mapping[str, Mapping[tuple[str, ...], Value]]
"""Values by metric name and label values, which are () for a metric without labels."""


class Exposition(Collector):
    """Renders the node's metrics, and those of the process: CPU, memory, files and GC."""

    def __init__(self, samples: Callable[[], Samples]) -> None:
        self._samples = samples
        self._registry = CollectorRegistry()
        self._registry.register(self)
        ProcessCollector(registry=self._registry)
        GCCollector(registry=self._registry)

    def describe(self) -> Iterator[Family]:
        """Yield nothing, so that registering this collector does not call `collect`."""
        yield from ()

    def collect(self) -> Iterator[Family]:
        """Yield the metric families of one scrape."""
        for name, samples in self._samples().items():
            yield _family(BY_NAME[name], samples)

    def render(self, accept: str) -> tuple[bytes, str]:
        """Return the text in the format that the Accept header selects, and its content type."""
        encode, content_type = choose_encoder(accept)
        return encode(self._registry), content_type


def _family(metric: Metric, samples: Mapping[tuple[str, ...], Value]) -> Family:
    if metric.kind is Kind.HISTOGRAM:
        histograms = HistogramMetricFamily(metric.name, metric.help, labels=metric.labels)
        for labels, value in samples.items():
            assert isinstance(value, tuple)
            histogram, unit = value
            histograms.add_metric(labels, histogram.cumulative(unit), histogram.total * unit)
        return histograms
    assert metric.kind in (Kind.COUNTER, Kind.GAUGE)
    maker = CounterMetricFamily if metric.kind is Kind.COUNTER else GaugeMetricFamily
    family = maker(metric.name, metric.help, labels=metric.labels)
    for labels, value in samples.items():
        assert not isinstance(value, tuple)
        family.add_metric(labels, value)
    return family
