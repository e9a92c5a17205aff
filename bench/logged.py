"""What raftlock's nodes logged into the files of a folder. The files go with the cluster, so a run keeps what explains it."""

import json
from collections.abc import Collection, Sequence
from datetime import datetime
from operator import itemgetter
from pathlib import Path
from typing import Any

OF_LEADERS = ("elected", "handing_over", "stepped_down", "no_leader", "peer_lost", "peer_unreached")
OF_FAILOVER = ("elected", "serving", "handing_over", "stepped_down", "snapshot_saved")

type Event = dict[str, Any]


def logged(folder: Path, names: Collection[str]) -> list[Event]:
    """Return the events of these names from all nodes, by time. A line that is still being written is left out."""
    lines = [line for log in folder.glob("*.log") for line in log.read_text().split("\n")[:-1]]
    events = [json.loads(line) for line in lines if line.startswith("{")]
    return sorted((one for one in events if one["event"] in names), key=itemgetter("time"))


def following(events: Sequence[Event], moment: float, seconds: float) -> list[str]:
    """Return the events of so many seconds after a moment of `time.time`, each like `41 ms: node 2 elected`."""
    timed = [(datetime.fromisoformat(one["time"]).timestamp() - moment, one) for one in events]
    return [
        f"{after * 1_000:.0f} ms: node {one['node']} {one['event']}"
        for after, one in timed
        if 0 <= after < seconds
    ]
