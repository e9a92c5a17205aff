"""What a node reports as its longest stall."""

from raftlock.server.meter import Meter


def test_a_long_turn_counts_whole() -> None:
    """Also one that fits between two looks of the watch."""
    meter = Meter()

    meter.turn(1_000, 46_000, None)
    meter.turn(46_000, 47_000, None)

    assert meter.longest_stall_us == 45_000
