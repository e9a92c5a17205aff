"""Decides what a shard's leader logs, given what the other shards have reported.

Only shard 0 creates a set, and only from clusters that are in none. Every other cluster joins a set that lists its
ID. So a cluster that has lost its data, and with it its ID, cannot take its old place without an administrator.

A cluster whose nodes have all restarted may have been replaced meanwhile, and serves only once it is confirmed (S4).
"""

import hashlib
from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from raftlock.locks import Placement
from raftlock.server.bootstrap.rule import Wait
from raftlock_wire.limits import SHARD_ADDRESSES_MAX
from raftlock_wire.membership import Membership
from raftlock_wire.requests import SetShards, Shard


class Report(Struct, array_like=True, frozen=True):
    """What a node has applied. Only a leader's report is recent."""

    leads: bool
    placement: Placement | None
    cluster: Shard
    """Its own cluster's ID and present addresses."""
    is_confirmed: bool = False
    """An older release does not say."""


class Confirm(NamedTuple):
    """The cluster has not been replaced."""

    by: str


def record_of(cluster_id: str, membership: Membership) -> Shard:
    """Return a cluster's record before it has a generation and a revision."""
    listed = sorted(membership.members, key=lambda member: member.learner)[:SHARD_ADDRESSES_MAX]
    peers = tuple(member.peer_address for member in listed)
    return Shard(cluster_id, 0, 0, peers, tuple(member.client_address for member in listed))


def decide(own: Report, heard: Mapping[int, Report | str]) -> SetShards | Confirm | Wait | None:
    """Return the next step, or why the cluster cannot serve yet. `heard` has other leaders' reports, or why not."""
    placement = own.placement
    assert placement is not None
    others = {
        number: report.placement
        for number, report in heard.items()
        if isinstance(report, Report) and report.placement is not None
    }
    if placement.set_id:
        update = _update(own.cluster, placement, others)
        if update or own.is_confirmed or placement.is_replaced:
            return update
        return _confirmation(placement, heard)
    in_sets = {number: other for number, other in others.items() if other.set_id}
    for other in in_sets.values():
        is_alike = other.count == placement.count
        if is_alike and other.shards[placement.shard].cluster_id == own.cluster.cluster_id:
            return SetShards(0, other.set_id, other.shards)
    if wait := _misconfigured(placement, heard):
        return wait
    if in_sets:
        return Wait(
            "set_exists",
            f"shard {min(in_sets)} belongs to a set in which another cluster is shard {placement.shard}",
            f"if that cluster is lost and its nodes are stopped, run `raftlock shards replace {placement.shard} "
            f"{own.cluster.client_addresses[0]} --reason ...`. To make a new set, recover every shard",
        )
    if silent := [n for n in range(placement.count) if n != placement.shard and n not in others]:
        return Wait(
            "shard_unreached",
            "; ".join(f"shard {n}: {heard.get(n, 'not asked yet')}" for n in silent),
            "start every shard in shard_peers. The set forms when all of them have a leader",
        )
    if placement.shard:
        return Wait("forming", "shard 0 creates the set", "see the log of shard 0's leader")
    reports = [own, *(report for _, report in sorted(heard.items()) if isinstance(report, Report))]
    return _new_set(reports)


def _update(cluster: Shard, known: Placement, others: Mapping[int, Placement]) -> SetShards | None:
    """Return the command that brings a set's records up to date, if they are not."""
    newest = known
    for other in others.values():
        newest = newest.learn(other.set_id, other.shards)
    listed = newest.shards[known.shard]
    current = replace(cluster, generation=listed.generation, revision=listed.revision)
    shards = newest.shards
    if newest.serves and current != listed:
        shards = newest.with_shard(known.shard, replace(current, revision=listed.revision + 1))
    return None if shards == known.shards else SetShards(0, known.set_id, shards)


def _confirmation(own: Placement, heard: Mapping[int, Report | str]) -> Confirm | Wait:
    """Ask for the word of one confirmed shard, or else of all.

    A majority would not do: one shard alone logs a replacement, and all the others may be replaced ones.
    """
    missing = []
    for number in range(own.count):
        if number == own.shard:
            continue
        report = heard.get(number, "not asked yet")
        if isinstance(report, str):
            missing.append(f"shard {number}: {report}")
        elif not _agrees(own, number, report):
            missing.append(f"shard {number}: it does not list the same clusters")
        elif report.is_confirmed:
            return Confirm(f"shard {number}")
    if not missing:
        return Confirm("all shards")
    return Wait(
        "unconfirmed",
        f"all nodes of this shard have restarted, and it may have been replaced meanwhile. {'; '.join(missing)}",
        f"start the other shards. If this one was not replaced, you can run `raftlock shards confirm {own.shard} "
        "--reason ...` instead",
    )


def _agrees(own: Placement, number: int, report: Report) -> bool:
    """Return whether a report is from the leader of the listed cluster, and lists the same clusters."""
    other, ids = report.placement, [shard.cluster_id for shard in own.shards]
    if other is None or not report.leads or report.cluster.cluster_id != ids[number]:
        return False
    return [shard.cluster_id for shard in other.shards] == ids


def _misconfigured(placement: Placement, heard: Mapping[int, Report | str]) -> Wait | None:
    for number, report in sorted(heard.items()):
        if isinstance(report, str):
            continue
        other = report.placement
        if other is None or (other.shard, other.count) != (number, placement.count):
            return Wait(
                "misconfigured",
                f"shard_peers lists cluster {report.cluster.cluster_id} as shard {number} of {placement.count}, "
                f"but it is {in_words(other)}",
                "correct shard_peers. An existing cluster changes its place only by backup and `raftlock recover`",
            )
    return None


def _new_set(reports: list[Report]) -> SetShards:
    recovered = [
        report.placement is not None and report.placement.wait_ms is not None for report in reports
    ]
    # Beside a recovered shard, an empty one had a predecessor too. Its generation makes it wait for that one's leases.
    shards = tuple(
        replace(report.cluster, generation=int(any(recovered) and not is_recovered))
        for report, is_recovered in zip(reports, recovered, strict=True)
    )
    ids = ",".join(shard.cluster_id for shard in shards).encode()
    return SetShards(0, hashlib.blake2b(ids, digest_size=16).hexdigest(), shards)


def in_words(placement: Placement | None) -> str:
    """Return a cluster's place for a message."""
    return "not sharded" if placement is None else f"shard {placement.shard} of {placement.count}"


def why_stop(stored: Placement | None, configured: Placement | None) -> str:
    """Return why a node with this replicated state and these settings must not run, or ""."""
    if in_words(stored) != in_words(configured):
        return (
            f"this node's cluster is {in_words(stored)}, but by the settings shard and shard_peers it is {in_words(configured)}. "
            "Correct them. The number of shards changes only by backup and `raftlock recover`"
        )
    if stored is not None and stored.is_replaced:
        return (
            f"cluster {stored.shards[stored.shard].cluster_id} has replaced this one as shard {stored.shard}. "
            "Do not start this node again with this data"
        )
    return ""
