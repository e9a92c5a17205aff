"""The table of a set's shards."""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec import convert

from raftlock.client.health import Tone, access_copies
from raftlock.client.values import NodeStatus
from raftlock.gateways.web.views.nodes import Health, health
from raftlock.gateways.web.visit import Visit
from raftlock_wire.limits import ACTIVITY_PERIOD_S


class Shard(NamedTuple):
    """One row. A value is None if it is not known."""

    number: int
    health: Health
    why: str
    """Why it has no leader or cannot be reached."""
    leader: str | None
    """Its client address."""
    nodes_up: int | None
    locks: int | None
    waiters: int | None
    grants_per_s: float | None
    renewals_per_s: float | None
    refusals_per_s: float | None
    p99_ms: float | None


class Summary(NamedTuple):
    """The top of a set's overview."""

    verdict: str
    tone: Tone
    shards: list[Shard]


def summary(visits: Sequence[Visit]) -> Summary:
    """Judge a set by its worst shards."""
    shards = [_row(visit) for visit in visits]
    if down := sum(shard.health.tone == "bad" for shard in shards):
        return Summary(f"{down} of {len(shards)} unavailable", "bad", shards)
    copies = access_copies([convert(one.status, NodeStatus) for one in visits if one.status])
    if len({copy.fingerprint for copy in copies}) > 1:
        return Summary("Access files differ", "warn", shards)
    if any(shard.health.tone != "good" for shard in shards):
        return Summary("Needs attention", "warn", shards)
    return Summary("Healthy", "good", shards)


def _row(visit: Visit) -> Shard:
    judged, cluster = health(visit), visit.cluster
    table = visit.for_reading().status
    latest = cluster.activity[-1] if cluster and cluster.activity else None

    def scaled(field: str, per: int) -> float | None:
        value = getattr(latest, field, None)
        return None if value is None else value / per

    return Shard(
        number=visit.shard,
        health=judged,
        why=visit.why_cut_off,
        leader=next((n.address for n in judged.nodes if cluster and n.role == "Leader"), None),
        nodes_up=sum(node.tone != "bad" for node in judged.nodes) if cluster else None,
        locks=table.get("locks"),
        waiters=table.get("waiters"),
        grants_per_s=scaled("grants", ACTIVITY_PERIOD_S),
        renewals_per_s=scaled("renewals", ACTIVITY_PERIOD_S),
        refusals_per_s=scaled("refusals", ACTIVITY_PERIOD_S),
        p99_ms=scaled("p99_us", 1_000),
    )
