"""Writes the golden data directory of a shard: `python -m tests.storage.golden_shard version-10`.

It has commands about its set both in its snapshot and in the log after it.
"""

import json
import sys
import tempfile
from pathlib import Path

from raftlock.storage.disk_os import LOCK_NAME
from raftlock_wire.messages import Op
from raftlock_wire.requests import SetShards, Shard
from tests.storage.golden_run import DAY_MS, GOLDEN, LoneNode, copy_of, files, read

SHARDS = GOLDEN.with_name("golden_shards")
PEERS = "192.0.2.1:7411;192.0.2.2:7411;192.0.2.3:7411"
NAME = "{b}:"
"""These names belong to shard 1 of 3."""


def shard_node(path: Path, **options) -> LoneNode:
    node = LoneNode(path, shard=1, shard_peers=PEERS, **options)
    node.lead()
    node.replica.confirmation.give("the test")
    return node


def write(path: Path) -> None:
    node = shard_node(path)
    ids = ("first", node.replica.config.cluster_id, "third")
    shards = tuple(
        Shard(cluster_id, 0, 0, (f"192.0.2.{n}:7411",), (f"192.0.2.{n}:7401",))
        for n, cluster_id in enumerate(ids, 1)
    )
    node.replica.leadership.batcher.command(SetShards(0, "the set", shards))
    node.ask(Op.OPEN_SESSION, bytes(16), 300_000)
    node.ask(Op.REPLACE_SHARD, 0, "first", "new first", "before the snapshot")
    for n in range(1, 400):
        node.ask(Op.ACQUIRE, 1, 0, n, f"{NAME}{n}", "owner", DAY_MS, 0, None)
    node.close()
    again = shard_node(path, now_us=node.now_us, snapshot_log_size=64 << 20)
    again.ask(Op.REPLACE_SHARD, 2, "third", "new third", "after the snapshot")
    moved = Shard("new first", 1, 1, ("192.0.2.4:7411",), ("192.0.2.4:7401",))
    again.replica.leadership.batcher.command(SetShards(0, "the set", (moved, *shards[1:])))
    again.run(10)
    again.close()
    (path / LOCK_NAME).unlink(missing_ok=True)


if __name__ == "__main__":
    data = SHARDS / sys.argv[1] / "data"
    data.mkdir(parents=True)
    write(data)
    with tempfile.TemporaryDirectory() as temporary:
        opened = read(copy_of(data, Path(temporary)))._asdict()
    text = json.dumps({"opens_to": opened, "files": files(data)}, indent=1)
    data.with_name("expected.json").write_text(text + "\n")
