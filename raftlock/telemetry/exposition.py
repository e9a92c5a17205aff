"""Renders the metrics in the Prometheus or OpenMetrics text format.

prometheus_client's metric objects exist only during a scrape, so requests never pay for them.
"""

from collections.abc import Iterator, Mapping

from prometheus_client import ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.core import Metric as Family
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector

from raftlock.telemetry.metrics import BY_NAME, Kind, Metric
from raftlock.telemetry.samples import Buckets, ProcessSamples

_GC_COUNTERS = {
    "collected": ("python_gc_objects_collected", "Objects collected during gc"),
    "uncollectable": ("python_gc_objects_uncollectable", "Uncollectable objects found during GC"),
    "collections": ("python_gc_collections", "Number of times this generation was collected"),
}


class _Scrape(Collector):
    def __init__(self, process: ProcessSamples) -> None:
        self._process = process

    def collect(self) -> Iterator[Family]:
        process = self._process
        for name, values in process.series.items():
            yield _family(BY_NAME[name], values)
        by_worker: dict[str, dict[tuple[str, ...], float | Buckets]] = {}
        for number, series in enumerate(process.workers):
            for name, values in series.items():
                labelled = {(*labels, str(number)): value for labels, value in values.items()}
                by_worker.setdefault(name, {}).update(labelled)
        for name, values in by_worker.items():
            yield _family(BY_NAME[name]._replace(labels=(*BY_NAME[name].labels, "worker")), values)
        yield from ProcessCollector(pid=lambda: process.pid, registry=None).collect()
        for key, (name, text) in _GC_COUNTERS.items():
            family = CounterMetricFamily(name, text, labels=["generation"])
            for generation, stats in enumerate(process.collections):
                family.add_metric([str(generation)], stats[key])
            yield family


def render(process: ProcessSamples, accept: str) -> tuple[bytes, str]:
    """Return the text in the format that the Accept header selects, and its content type.

    It includes the standard metrics of the process, which must be on this host: CPU, memory, files and GC.
    """
    encode, content_type = choose_encoder(accept)
    return encode(_Scrape(process)), content_type


def _family(metric: Metric, values: Mapping[tuple[str, ...], float | Buckets]) -> Family:
    if metric.kind is Kind.HISTOGRAM:
        histograms = HistogramMetricFamily(metric.name, metric.help, labels=metric.labels)
        for labels, value in values.items():
            assert isinstance(value, Buckets)
            histograms.add_metric(labels, value.cumulative, value.total)
        return histograms
    maker = CounterMetricFamily if metric.kind is Kind.COUNTER else GaugeMetricFamily
    family = maker(metric.name, metric.help, labels=metric.labels)
    for labels, value in values.items():
        assert not isinstance(value, Buckets)
        family.add_metric(labels, value)
    return family
