"""The values of the metrics at one moment, in a form that one process can send to another."""

import gc
import os
from collections.abc import Mapping

from msgspec import Struct

from raftlock.telemetry.histogram import Histogram

type Value = float | tuple[Histogram, float]
"""A number, or a histogram with its factor to base units (1e-6 for microseconds)."""
type Samples = Mapping[str, Mapping[tuple[str, ...], Value]]
"""Values by metric name and label values, which are () for a metric without labels."""


class Buckets(Struct, array_like=True):
    """A histogram in base units."""

    cumulative: list[tuple[str, float]]
    total: float


type Series = dict[str, dict[tuple[str, ...], float | Buckets]]


def series_of(samples: Samples) -> Series:
    """Return samples as plain data."""
    return {
        name: {labels: _plain(value) for labels, value in values.items()}
        for name, values in samples.items()
    }


def _plain(value: Value) -> float | Buckets:
    if not isinstance(value, tuple):
        return value
    histogram, unit = value
    return Buckets(histogram.cumulative(unit), histogram.total * unit)


class ProcessSamples(Struct):
    """The metrics of one process."""

    series: Series
    pid: int
    collections: list[dict[str, int]]
    """The statistics of its garbage collector."""
    workers: list[Series] = []
    """Of a separate gateway's supervisor: the metrics of each worker."""

    @classmethod
    def of(cls, samples: Samples) -> ProcessSamples:
        """Return those of this process."""
        return cls(series_of(samples), os.getpid(), gc.get_stats())
