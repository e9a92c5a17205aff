"""What all tests share."""

import gc
import os
import signal
from collections import Counter

import pytest
from hypothesis import HealthCheck, settings

# No deadline: a test must not depend on how fast the machine is.
settings.register_profile("raftlock", deadline=None, suppress_health_check=[HealthCheck.too_slow])
# To see which lines tests reach, a few examples of each property are enough (.ci/run).
settings.register_profile("few", settings.get_profile("raftlock"), max_examples=15)
settings.load_profile("raftlock")

# A lock table is thousands of containers, and properties make one for each example: looking through them after every 700
# took a third of their time.
gc.set_threshold(50_000)

# A shell without job control starts background commands with SIGINT ignored, nohup with SIGHUP, and all their children
# inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, signal.SIG_DFL)

# What commands do with an output that is buffered, as everybody's is, would go unseen.
os.environ.pop("PYTHONUNBUFFERED", None)

# Nor do tests ask the cluster, or read the disk, that their author's shell names for the command line.
for name in [name for name in os.environ if name.startswith("RAFTLOCK_")]:
    if not name.startswith("RAFTLOCK_TEST_"):
        del os.environ[name]


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Refuse tests that share an id: xdist runs one of them, and says nothing of the others."""
    counts = Counter(item.nodeid for item in items)
    shared = [f"{count} tests have the id {name}" for name, count in counts.items() if count > 1]
    if shared:
        raise pytest.UsageError(*shared)
