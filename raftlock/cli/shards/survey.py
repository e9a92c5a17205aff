"""Finds the nodes of every shard, starting from the configured endpoints, and asks each for its status.

It needs neither a leader nor an access key. On an unsharded cluster it asks nothing beyond the endpoints.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from raftlock.cli.errors import explain_failure
from raftlock.cli.output import EXIT_USAGE, fail
from raftlock.cli.tls import tls
from raftlock.client import NodeStatus, RaftlockError, Unavailable
from raftlock.client.net.connection import Connection, check_hello, fetch_status
from raftlock.transport.dialer import Dialer
from raftlock_wire.reading import shard_map
from raftlock_wire.shards import ShardMap, ShardRoute

TIMEOUT_S = 2.0
"""A node that does not respond within this time counts as unreachable."""
ROUNDS_MAX = 3
"""A newly found shard may know of newer addresses, which are asked in another round."""

type Answers = dict[str, NodeStatus | str]
"""By address, a node's status or why it gave none."""


@dataclass(slots=True)
class ShardNodes:
    """One shard, and what its nodes said."""

    number: int
    cluster_id: str = ""
    """Empty if it is unknown."""
    generation: int = 0
    addresses: Sequence[str] = ()
    """Its members' client addresses, as far as they are known."""
    answers: Answers = field(default_factory=dict)

    @property
    def statuses(self) -> dict[str, NodeStatus]:
        """Return the nodes that responded, by address."""
        return statuses_in(self.answers)


@dataclass(slots=True)
class Survey:
    """A set of shards. An unsharded cluster is a set of one, with all endpoints as its nodes."""

    shards: list[ShardNodes]
    set_id: str = ""
    """Empty if unsharded, or if the set has not formed."""
    others: Answers = field(default_factory=dict)
    """Endpoints that belong to no shard of the set, or are not known to."""

    @property
    def is_sharded(self) -> bool:
        """Whether there are several shards."""
        return len(self.shards) > 1

    @property
    def is_proxied(self) -> bool:
        """Whether the nodes withhold their addresses, as they do from the clients of a proxy."""
        return not any(shard.addresses for shard in self.shards)

    def waiting_for(self, number: int) -> dict[str, NodeStatus]:
        """Return the endpoints of clusters that could replace a shard."""
        wanted = ("", len(self.shards), number)
        found = statuses_in(self.others).items()
        return {at: s for at, s in found if (s.set_id, s.shard_count, s.shard) == wanted}

    def foreign_endpoints(self) -> list[str]:
        """Return the endpoints that serve locks of another cluster or set."""
        found = statuses_in(self.others).items()
        return [at for at, s in found if s.shard_count < 2 or s.set_id not in ("", self.set_id)]

    def exit_if_mixed(self) -> None:
        """Exit if the endpoints belong to different sets or unsharded clusters, which must not be shown as one."""
        ours = {at: s for shard in self.shards for at, s in shard.statuses.items()}
        first = next(iter(ours), "")
        others = self.foreign_endpoints()
        if not self.is_sharded:
            others = [at for at, s in ours.items() if s.cluster_id != ours[first].cluster_id]
        if others:
            fail(f"--endpoints: {first} and {others[0]} belong to different clusters", EXIT_USAGE)


def statuses_in(answers: Answers) -> dict[str, NodeStatus]:
    """Return the nodes that responded, by address."""
    return {at: answer for at, answer in answers.items() if isinstance(answer, NodeStatus)}


async def ask_all(endpoints: Iterable[str], timeout_s: float) -> Answers:
    """Query nodes in parallel. Return each one's status or error."""
    context, endpoints = tls(), list(endpoints)

    async def ask(endpoint: str) -> NodeStatus | str:
        try:
            return await fetch_status(endpoint, timeout=timeout_s, tls=context)
        except (OSError, TimeoutError, Unavailable) as error:
            return explain_failure(error, endpoint, timeout_s)

    return dict(zip(endpoints, await asyncio.gather(*map(ask, endpoints)), strict=True))


async def survey(
    endpoints: Iterable[str],
    timeout_s: float,
    wanted: Callable[[int], Collection[int]] = range,
) -> Survey:
    """Ask the endpoints, and then the other nodes of the `wanted` shards, which are a function of the count."""
    timeout_s = min(timeout_s, TIMEOUT_S)
    answers = await ask_all(endpoints, timeout_s)
    configured = set(answers)
    sharded = [status for status in statuses_in(answers).values() if status.shard_count > 1]
    if not sharded:
        cluster_id = next((status.cluster_id for status in statuses_in(answers).values()), "")
        return Survey([ShardNodes(0, cluster_id, 0, list(answers), answers)])
    first = next((status for status in sharded if status.set_id), sharded[0])
    numbers = wanted(first.shard_count)
    maps: dict[str, ShardMap | None] = {}
    for _ in range(ROUNDS_MAX):
        maps |= await _new_maps(answers, first, maps, timeout_s)
        routes = _newest_routes(first, answers, maps)
        # An endpoint may be another name of a node, or the only way to it.
        known = {*answers, *(status.address for status in statuses_in(answers).values())}
        new = [at for number in numbers for at in routes[number].addresses if at not in known]
        if not new:
            break
        answers |= await ask_all(dict.fromkeys(new), timeout_s)
    return _sorted_into_shards(first.set_id, routes, answers, configured)


def _of_the_set(answers: Answers, first: NodeStatus) -> dict[str, NodeStatus]:
    """Return the nodes that know the same set as `first`, those that have applied most first."""
    its = (first.set_id, first.shard_count)
    found = sorted(statuses_in(answers).items(), key=lambda item: -item[1].applied_index)
    return {at: status for at, status in found if (status.set_id, status.shard_count) == its}


async def _new_maps(
    answers: Answers, first: NodeStatus, maps: Mapping[str, ShardMap | None], timeout_s: float
) -> dict[str, ShardMap | None]:
    """Ask one node of each cluster that has not been asked. Return the maps by cluster ID."""
    nodes: dict[str, str] = {}
    for at, status in _of_the_set(answers, first).items():
        if maps.get(status.cluster_id) is None:
            nodes.setdefault(status.cluster_id, at)
    found = await asyncio.gather(*(fetch_map(at, timeout_s) for at in nodes.values()))
    return dict(zip(nodes, found, strict=True))


def _newest_routes(
    first: NodeStatus, answers: Answers, maps: Mapping[str, ShardMap | None]
) -> list[ShardRoute]:
    """Return each shard's route of the highest generation, preferring what a shard says of itself."""
    claims: list[list[tuple[bool, ShardRoute]]] = [[] for _ in range(first.shard_count)]
    for one in filter(None, maps.values()):
        # The set may have formed since the node gave its status.
        if len(one.routes) == len(claims) and first.set_id in ("", one.set_id):
            for number, route in enumerate(one.routes):
                claims[number].append((number == one.shard, route))
    for status in _of_the_set(answers, first).values():
        claims[status.shard].append((False, ShardRoute(status.cluster_id, 0, ())))

    def rank(claim: tuple[bool, ShardRoute]) -> tuple[int, bool, bool]:
        return claim[1].generation, claim[0], bool(claim[1].cluster_id)

    return [max(some, key=rank)[1] if some else ShardRoute("", 0, ()) for some in claims]


def _sorted_into_shards(
    set_id: str, routes: list[ShardRoute], answers: Answers, configured: Collection[str]
) -> Survey:
    shards = [ShardNodes(n, *route) for n, route in enumerate(routes)]
    by_cluster = {shard.cluster_id: shard for shard in shards if shard.cluster_id}
    by_address = {at: shards[n] for n, route in enumerate(routes) for at in route.addresses}
    found = Survey(shards, set_id)
    for at, answer in answers.items():
        home = by_address.get(at)
        if isinstance(answer, NodeStatus) and answer.cluster_id in by_cluster:
            by_cluster[answer.cluster_id].answers[at] = answer
        elif isinstance(answer, NodeStatus):
            # A replacement often runs at the addresses of the shard that it is to replace.
            if at in configured or (not answer.set_id and answer.shard_count > 1):
                found.others[at] = answer
            if home is not None:
                home.answers[at] = f"it belongs to another cluster, {answer.cluster_id}"
        elif home is not None:
            home.answers[at] = answer
        elif at in configured:
            found.others[at] = answer
    return found


async def fetch_map(address: str, timeout_s: float) -> ShardMap | None:
    """Return the set as one node knows it, or None if it does not say."""
    connection = Connection(lambda _: None)
    try:
        async with asyncio.timeout(timeout_s):
            await Dialer().connect(lambda: connection, address, tls())
            welcome = check_hello(await connection.hello)
    except OSError, TimeoutError, RaftlockError:
        return None
    finally:
        connection.close()
        connection.abort()
    return shard_map(welcome)
