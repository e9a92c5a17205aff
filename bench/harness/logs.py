"""Events from the nodes' JSON logs. The logs are deleted with the cluster, so results quote them."""

import json
from collections.abc import Collection, Sequence
from datetime import datetime
from operator import itemgetter
from pathlib import Path
from typing import Any

LEADERSHIP_EVENTS = (
    "elected",
    "handing_over",
    "stepped_down",
    "no_leader",
    "peer_lost",
    "peer_unreached",
)
FAILOVER_EVENTS = ("elected", "serving", "handing_over", "stepped_down", "snapshot_saved")

type Event = dict[str, Any]


def logged(folder: Path, names: Collection[str]) -> list[Event]:
    """Return the named events of all nodes in time order, ignoring an incomplete last line."""
    lines = [line for log in folder.glob("*.log") for line in log.read_text().split("\n")[:-1]]
    events = [json.loads(line) for line in lines if line.startswith("{")]
    return sorted((one for one in events if one["event"] in names), key=itemgetter("time"))


def following(events: Sequence[Event], moment: float, seconds: float) -> list[str]:
    """Format the events within `seconds` after a Unix time, as in `41 ms: node 2 elected`."""
    timed = [(datetime.fromisoformat(one["time"]).timestamp() - moment, one) for one in events]
    return [
        f"{after * 1_000:.0f} ms: node {one['node']} {one['event']}"
        for after, one in timed
        if 0 <= after < seconds
    ]
