"""Which peers a run uses: `--peers`, and the check that they are installed."""

import argparse
import sys
from collections.abc import Callable, Iterable

from bench.peers.base import Peer
from bench.peers.etcd import Etcd
from bench.peers.redis import Redis
from bench.peers.zookeeper import ZooKeeper
from bench.report.options import UsageError

PEERS: dict[str, Callable[[], Peer]] = {
    "etcd": Etcd,
    "redis": lambda: Redis(aof=True),
    "redis_memory": lambda: Redis(aof=False),
    "zookeeper": ZooKeeper,
}


def add_peer_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--allow-missing", action="store_true", help="skip peers that are not installed")
    add("--any-version", action="store_true", help="accept peers of other than the pinned versions")


def installed(names: Iterable[str], options: argparse.Namespace) -> list[Peer]:
    """Return the usable peers and report the rest. Raise UsageError unless those may be skipped."""
    found, wanted = [], [PEERS[name]() for name in names]
    for peer in wanted:
        problem = peer.missing()
        if problem is None and not options.any_version:
            version = peer.version.partition(",")[0]
            if not f"{version}.".startswith(f"{peer.pinned}."):
                problem = f"found {version}, expected {peer.pinned} (--any-version accepts it)"
        if problem is None:
            found.append(peer)
        else:
            print(f"missing: {peer.name}: {problem}", file=sys.stderr)
    if len(found) < len(wanted) and not options.allow_missing:
        raise UsageError("install the missing peers, or skip them with --allow-missing")
    return found
