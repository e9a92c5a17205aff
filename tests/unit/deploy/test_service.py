"""The systemd unit as it is written."""

import configparser

from deploy.engine import ROOT


def test_a_shipper_that_is_killed_for_memory_does_not_stop_the_node() -> None:
    """The default OOMPolicy stops the whole service when the kernel kills any of its processes."""
    unit = configparser.ConfigParser()
    unit.read(ROOT / "deploy" / "raftlock.service")

    assert unit["Service"]["OOMPolicy"] == "continue"
