"""What a recovered shard inherits from the old ones, and the check that those have stopped.

An unsharded cluster is a set of one, before or after a recovery.
"""

import ssl
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from raftlock.admin.bootstrap import BootstrapError, ask_node
from raftlock.admin.recover import CannotRecover, Old, OldNode
from raftlock.locks.versions import RUNS_SINCE
from raftlock.transport.blocking import connect
from raftlock_wire.shards import shard_of

CONNECT_TIMEOUT_S = 3.0
CONNECTIONS_MAX = 64


def inherit(olds: Sequence[Old], *, shard: int, count: int) -> Old:
    """Return the state that `shard` of a new set of `count` starts from. Raise CannotRecover.

    `olds` are all shards of a backup, or the one of a directory. One of their tables is reused.
    """
    if count == olds[0].shard_count:
        predecessors = [old for old in olds if old.shard == shard]
    else:
        # Names move between shards, so any old shard may have granted those of this one.
        predecessors = list(olds) if len(olds) == olds[0].shard_count else []
    if not predecessors:
        raise CannotRecover(
            f"it holds shard {olds[0].shard} of {olds[0].shard_count}, and knows nothing of the other shards' tokens and leases. "
            "To recover another shard or to change the count, use a backup of the set"
        )
    base = predecessors[0]
    table = base.table
    # The counters come from all shards even if the count stays, because another recovery from this
    # backup may have changed it, and so given these names the highest counter of all.
    wall_us = max(old.table.wall_us for old in olds)
    # The shards were read at different times, and each issued fewer than one token per microsecond.
    table.token = max(old.table.token + wall_us - old.table.wall_us for old in olds)
    table.session_counter = max(
        old.table.session_counter + wall_us - old.table.wall_us for old in olds
    )
    table.wall_us = wall_us
    runs = [run for old in predecessors for run in old.table.runs.copy()]
    if shard != 0:
        # etcd's keys live in shard 0 alone. The recovery would end everything else anyway.
        table.clear()
    table.runs.replace(run for run in runs if shard_of(run.resource, count) == shard)
    if runs:
        table.set_version(max(table.next_version, RUNS_SINCE))
    return base._replace(
        shard=shard,
        shard_count=count,
        member=base.member if shard == base.shard else None,
        longest_ttl_ms=max(old.longest_ttl_ms for old in predecessors),
        unfinished_wait_us=max(old.unfinished_wait_us for old in predecessors),
        nodes=tuple(node for old in predecessors for node in old.nodes),
    )


def check_stopped(nodes: Sequence[OldNode], tls: ssl.SSLContext | None) -> None:
    """Raise CannotRecover if an old node may be running at its address.

    Silence proves nothing, so this only catches the shard that an operator has forgotten.
    """
    with ThreadPoolExecutor(CONNECTIONS_MAX) as pool:
        reasons = list(pool.map(lambda node: _why_running(node, tls), nodes))
    if any(reasons):
        raise CannotRecover(
            "".join(f"{reason}\n" for reason in reasons if reason)
            + "Stop the old nodes first: one that still runs could grant the same locks and tokens as the new one. "
            "If you are sure that they have stopped, or no real client will use the new node, give --assume-stopped"
        )


def _why_running(node: OldNode, tls: ssl.SSLContext | None) -> str:
    """Return why the node may be running, or "" if its address is silent or another's."""
    address = node.peer_address
    try:
        with connect(address, timeout_s=CONNECT_TIMEOUT_S):
            pass
    except OSError:
        return ""
    try:
        found = ask_node(address, wait_s=0, tls=tls)
    except BootstrapError as error:
        return f"old shard {node.shard} may still be running, because {address} accepts connections and does not say who it is: {error}"
    if found.cluster_id == node.cluster_id:
        return f"old shard {node.shard} is still running at {address}"
    return ""
