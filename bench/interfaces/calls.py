"""The median time of one call at a time, through any interface."""

import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import asdict, dataclass
from functools import partial
from typing import Any

from bench.interfaces import javascript
from bench.interfaces.etcd_way import Grpc
from bench.interfaces.runner import Measure, Sample, Side
from bench.interfaces.stage import Fixture, Stage, Target, etcd, held_prefix, plain
from bench.interfaces.ways import Command, Http, Tasks, Threads
from bench.report.results import BenchError, expect

JAVASCRIPT, GATEWAY, ETCD = "JavaScript", "etcd's API", "etcd"
NATIVE = {"Client": Threads, "AsyncClient": Tasks, "HTTP": Http, "Command": Command}
OWN = ("Client", "AsyncClient", JAVASCRIPT, "HTTP", "Command")
ALL = (*OWN, GATEWAY, ETCD)


@dataclass(frozen=True, slots=True)
class Call:
    """A method of `ways.Way`, its arguments, and its answer: None for a token, which must grow."""

    method: str
    arguments: tuple[Any, ...]
    expected: int | str | None = None


def median_ms(
    call: Call, connect: Callable[[], AbstractContextManager[Any]], seconds: float
) -> Sample:
    """Repeat a call for `seconds`, at least once. Raise BenchError for a wrong answer."""
    took: list[float] = []
    with connect() as way:
        token, end = 0, time.perf_counter() + seconds
        while (began := time.perf_counter()) < end or not took:
            answer = getattr(way, call.method)(*call.arguments)
            took.append(time.perf_counter() - began)
            if call.expected is not None:
                expect(answer, call.expected, f"{call.method} through {type(way).__name__}")
            elif answer > token:
                token = answer
            else:
                raise BenchError(f"token {answer} after {token}")
    return {"ms": statistics.median(took) * 1e3}


def _etcd_keys(_stage: Stage, address: str, count: int) -> Iterator[None]:
    with Grpc(address) as way:
        way.fill(held_prefix(count), count)
    yield


def through(interface: str, call: Call, cluster: Fixture[Target] = plain, *, keys: int = 0) -> Side:
    """Return a side that repeats a call. Through etcd's API, `keys` stand for the held locks."""

    def side(stage: Stage) -> Measure:
        if interface == JAVASCRIPT:
            return partial(javascript.run, stage.get(cluster), asdict(call))
        if interface in NATIVE:
            return partial(median_ms, call, partial(NATIVE[interface], stage.get(cluster)))
        if interface == ETCD:
            connect = partial(Grpc, stage.get(etcd))
        else:
            target = stage.get(cluster)
            connect = partial(Grpc, target.etcd_address, target.ca_file, target.access_key)
        if keys:
            stage.get(_etcd_keys, connect.args[0], keys)
        return partial(median_ms, call, connect)

    return side
