"""What a program is made of, and so when the evidence of a long run has become old."""

import sys
from subprocess import run

import pytest

from tests.verification.sources import source_id, sources_of

SIMULATOR = "tests.verification.sim.command"


@pytest.mark.slow
def test_sources_include_every_loaded_module() -> None:
    """Every module of ours that the simulator has loaded when it runs a seed is among those that are hashed."""
    program = (
        "import sys; from tests.verification.sim.run import run_seed; import tests.verification.sim; run_seed(0, 'everything');"
        "print(*(n for n in sys.modules if n.partition('.')[0] in ('raftlock', 'raftlock_wire')))"
    )
    done = run([sys.executable, "-c", program], capture_output=True, text=True, check=True)

    assert set(done.stdout.split()) <= set(sources_of(SIMULATOR))


def test_sources_exclude_modules_never_imported() -> None:
    """The cores, the client's session and the audit are the simulator's; the command line and HTTP are not."""
    found = set(sources_of(SIMULATOR))

    assert {"raftlock.raft.core", "raftlock.locks.state_machine", "raftlock_wire.codec"} <= found
    assert {
        "raftlock.replica.replica",
        "raftlock.client.core.core",
        "raftlock.audit.segments.writer",
    } <= found
    assert not {
        name for name in found if name.startswith(("raftlock.cli.", "raftlock.gateways.http"))
    }


@pytest.mark.slow
def test_source_hash_is_stable_and_differs_per_program() -> None:
    """The same source has the same hash, and another program has another one."""
    assert source_id(SIMULATOR) == source_id(SIMULATOR) != source_id("tests.verification.explore")
    assert len(source_id(SIMULATOR)) == 12
