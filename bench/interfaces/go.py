"""etcd's Go client on etcd and on raftlock's gateways, with the loads of `bench etcd`."""

from collections.abc import Iterator
from functools import partial

import uvloop

from bench.etcd import go_client
from bench.etcd.loads import lock_and_unlock
from bench.etcd.systems import Reference
from bench.harness.servers import Running
from bench.interfaces.runner import Sample, Side
from bench.interfaces.stage import Stage, servers_of
from bench.report.results import BenchError


def _client(_stage: Stage) -> Iterator[go_client.GoClient]:
    with go_client.built(go_client.GO) as client:
        yield client


def _system(stage: Stage, kind: type[Reference]) -> Iterator[tuple[Reference, Running]]:
    system = kind(stage.get(_client))
    yield system, stage.get(servers_of, system)


def mutexes(kind: type[Reference], clients: int) -> Side:
    """Return clients that each lock and unlock a `concurrency.Mutex` of their own."""

    def measure(system: Reference, running: Running, seconds: float) -> Sample:
        sizes = dict.fromkeys(("clients", "connections", "names"), clients)
        result = uvloop.run(lock_and_unlock(system, running, "mutex", seconds, **sizes))
        if wrong := result["errors"] or system.violations:
            raise BenchError(f"{system.name}: {wrong}")
        return {
            "per_second": result["per_second"],
            "ms": result["p50_ms"],
            "cluster_us": result["servers_us"],
        }

    return lambda stage: partial(measure, *stage.get(_system, kind))
