"""The floor under one connection's latency."""

import os
from unittest.mock import patch

from bench import floor


def test_the_floor_is_one_sync_and_two_round_trips() -> None:
    """Each record is really synced, and really comes back from another process."""
    with patch.object(os, "fdatasync", wraps=os.fdatasync) as synced:
        found = floor.measure(times=3)

    assert synced.call_count == 3
    assert found["floor_ms"] == found["fdatasync_ms"] + 2 * found["round_trip_ms"] > 0
