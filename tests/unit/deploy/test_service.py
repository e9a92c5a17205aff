"""The systemd unit as it is written."""

import configparser

from deploy.engine import ROOT


def test_a_shipper_that_is_killed_for_memory_does_not_stop_the_node() -> None:
    """The default OOMPolicy stops the whole service when the kernel kills any of its processes."""
    unit = configparser.ConfigParser()
    unit.read(ROOT / "deploy" / "raftlock.service")

    assert unit["Service"]["OOMPolicy"] == "continue"


def test_the_template_unit_differs_only_in_its_configuration_and_memory_limit() -> None:
    single, template = (
        {line for line in (ROOT / "deploy" / name).read_text().splitlines() if line[:1] != "#"}
        for name in ("raftlock.service", "raftlock@.service")
    )

    assert {line.split("=")[0] for line in single ^ template} == {
        "Description",
        "ExecStart",
        "MemoryMax",
    }
