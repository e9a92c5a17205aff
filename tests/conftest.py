"""What all tests share."""

import gc
import os
import signal
from collections import Counter

import pytest

from raftlock.locks.store import grants
from tests.properties import register_profiles

register_profiles()

PASSED = "raftlock/passed"

# `make helm-test` runs these. They need a Kubernetes control plane and a container engine.
collect_ignore = ["helm"]

# Property tests build many lock tables. At the default threshold, collecting takes a third of their time.
gc.set_threshold(50_000)

# A shell without job control starts background commands with SIGINT ignored, nohup with SIGHUP, and all their children
# inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, signal.SIG_DFL)

# Users' output is buffered, and tests must see what commands do then.
os.environ.pop("PYTHONUNBUFFERED", None)

# Tests must not reach the cluster or the data directory that the developer's shell is set up for.
for name in [name for name in os.environ if name.startswith("RAFTLOCK_")]:
    if not name.startswith("RAFTLOCK_TEST_"):
        del os.environ[name]


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option with which CI runs no test twice."""
    parser.addoption(
        "--skip-passed",
        action="store_true",
        help="leave out what passed in the previous run, except the property tests",
    )


def pytest_terminal_summary(terminalreporter, config: pytest.Config) -> None:
    """Record the tests that passed, for --skip-passed."""
    if hasattr(config, "cache") and not hasattr(config, "workerinput"):
        passed = terminalreporter.stats.get("passed", ())
        config.cache.set(PASSED, [report.nodeid for report in passed])


# Last, because Hypothesis marks the property tests in the same hook.
@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Check the collected tests, and apply --skip-passed."""
    refuse_shared_ids(items)
    passed = set(config.cache.get(PASSED, ()) if config.option.skip_passed else ())
    kept, dropped = [], []
    for item in items:
        is_done = item.nodeid in passed and not item.get_closest_marker("hypothesis")
        (dropped if is_done else kept).append(item)
    config.hook.pytest_deselected(items=dropped)
    items[:] = kept


def refuse_shared_ids(items: list[pytest.Item]) -> None:
    """Refuse tests that share an id: xdist runs one of them, and says nothing of the others."""
    counts = Counter(item.nodeid for item in items)
    shared = [f"{count} tests have the id {name}" for name, count in counts.items() if count > 1]
    if shared:
        raise pytest.UsageError(*shared)


@pytest.fixture(autouse=True)
def few_buckets(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the tables of property tests 16 buckets: quicker to scan, and names collide more often."""
    if request.node.get_closest_marker("hypothesis"):
        monkeypatch.setattr(grants, "BUCKETS", 16)
