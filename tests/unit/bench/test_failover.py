"""What `bench failover` says of a long gap."""

import logging
from pathlib import Path

from bench.failover import line
from bench.logged import OF_FAILOVER, following, logged
from raftlock.telemetry.logs import JsonFormatter


def test_the_longest_gap_is_told_by_what_the_nodes_logged(tmp_path: Path) -> None:
    """From lines as nodes write them: only what came after that fault, and before the next."""
    events = {1: [(100.25, "elected"), (200.75, "serving")], 2: [(200.5, "elected"), (202, "elected")]}  # fmt: skip
    for node, own in events.items():
        records = [
            logging.makeLogRecord({"created": at, "event": e, "fields": {}}) for at, e in own
        ]
        lines = [JsonFormatter(node).format(record) + "\n" for record in records]
        (tmp_path / f"server-{node}.log").write_text("".join(lines))
    said = [following(logged(tmp_path, OF_FAILOVER), at, 1.5) for at in (100, 200)]
    gaps = {"gaps_ms": [[300.0], [90.0, 800.0]], "gap_median_ms": 300.0, "gap_max_ms": 800.0}

    text = line("raftlock", "kill", {"faults": 2, "said": said, **gaps})

    assert text.endswith("after that fault: 500 ms: node 2 elected, 750 ms: node 1 serving")
