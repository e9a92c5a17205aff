"""Reads what the nodes of one cluster did and used from their HTTP ports."""

import asyncio
import http.client
import json
import ssl
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean
from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from raftlock.client.arguments import host_and_port
from raftlock.planning.constants import Work
from raftlock.planning.fit import Sample

TIMEOUT_S = 10.0
BODY_SIZE_MAX = 4 << 20
_METRICS = {
    "process_cpu_seconds_total": None,
    "process_resident_memory_bytes": None,
    "raftlock_term": None,
    "raftlock_serving": None,
    "raftlock_locks": None,
    "raftlock_entries_applied_total": None,
    "raftlock_operations_total": "operation",
    "raftlock_received_frames_total": "from",
    "raftlock_received_bytes_total": "from",
    "raftlock_sent_frames_total": "to",
    "raftlock_sent_bytes_total": "to",
}
"""The metrics that are read, each with the label that is kept apart."""


class Unreadable(Exception):
    """A node's status or metrics cannot be used."""


@dataclass(frozen=True, slots=True)
class Reading:
    """The metrics of each node at one moment."""

    time_s: float
    nodes: list[Counter[str]]


def _get(address: str, path: str, tls: ssl.SSLContext | None) -> str:
    host, port = host_and_port(address)
    connection = (
        http.client.HTTPConnection(host, port, timeout=TIMEOUT_S)
        if tls is None
        else http.client.HTTPSConnection(host, port, timeout=TIMEOUT_S, context=tls)
    )
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        body = response.read(BODY_SIZE_MAX).decode(errors="replace")
    except (OSError, http.client.HTTPException) as error:
        raise Unreadable(f"cannot read {address}{path}: {error}") from error
    finally:
        connection.close()
    if response.status != http.client.OK:
        raise Unreadable(f"{address}{path} answered {response.status}: {body[:300]}")
    return body


async def read_status(address: str, tls: ssl.SSLContext | None) -> dict[str, Any]:
    """Return a node's /statusz. Raise Unreadable."""
    try:
        status = json.loads(await asyncio.to_thread(_get, address, "/statusz", tls))
    except ValueError:
        status = None
    if not isinstance(status, dict) or "cluster_id" not in status:
        raise Unreadable(f"{address} is not the HTTP port of a raftlock node")
    return status


async def read_metrics(addresses: Sequence[str], tls: ssl.SSLContext | None = None) -> Reading:
    """Scrape every node. Raise Unreadable."""
    texts = await asyncio.gather(*(asyncio.to_thread(_get, a, "/metrics", tls) for a in addresses))
    return Reading(time.perf_counter(), list(map(_parse, addresses, texts, strict=True)))


def _parse(address: str, text: str) -> Counter[str]:
    wanted = "".join(line for line in text.splitlines(True) if line.startswith(tuple(_METRICS)))
    values: Counter[Any] = Counter()
    for family in text_string_to_metric_families(wanted):
        for sample in family.samples:
            label = _METRICS.get(sample.name)
            key = f"{sample.name}:{sample.labels[label]}" if label else sample.name
            values[key] += sample.value  # type: ignore[assignment]
    if "process_cpu_seconds_total" not in values:
        raise Unreadable(f"{address} does not report its CPU time, which only nodes on Linux do")
    return values


def sample_between(
    before: Reading, after: Reading, *, connections: int, renew_requests: int = 0
) -> Sample | None:
    """Return what happened between two readings, or None unless one node led throughout."""
    pairs = list(zip(before.nodes, after.nodes, strict=True))
    leaders = [(old, new) for old, new in pairs if old["raftlock_serving"]]
    if len(leaders) != 1 or any(old["raftlock_term"] != new["raftlock_term"] for old, new in pairs):
        return None
    seconds, followers = after.time_s - before.time_s, len(pairs) - 1
    [(old, new)] = leaders

    def rate(*names: str) -> float:
        return sum(new[f"raftlock_{name}"] - old[f"raftlock_{name}"] for name in names) / seconds

    cpu_us = [
        (b["process_cpu_seconds_total"] - a["process_cpu_seconds_total"]) / seconds * 1e6
        for a, b in (leaders[0], *(pair for pair in pairs if pair[0] is not old))
    ]
    if min(cpu_us) < 0:  # a node was restarted
        return None
    unlogged = rate("operations_total:keep_alive") + renew_requests / seconds
    return Sample(
        work=Work(
            second=1,
            entry=rate("entries_applied_total"),
            frame=max(0.0, rate("received_frames_total:clients") - unlogged),
            operation=rate("operations_total:acquire", "operations_total:release"),
            keep_alive=unlogged,
            renewal=rate("operations_total:renew"),
        ),
        locks=new["raftlock_locks"],
        connections=connections,
        nodes=len(pairs),
        leader_cpu_us=cpu_us[0],
        follower_cpu_us=fmean(cpu_us[1:]),
        client_bytes=rate("received_bytes_total:clients", "sent_bytes_total:clients"),
        peer_bytes=rate("received_bytes_total:peers", "sent_bytes_total:peers") / followers,
        peer_frames=rate("received_frames_total:peers", "sent_frames_total:peers") / followers,
        memory_bytes=new["process_resident_memory_bytes"],
    )
