"""What all tests share."""

import gc
import os
import re
import signal
from collections import Counter
from pathlib import Path

import pytest

from raftlock.locks.store import grants
from tests.properties import register_profiles

register_profiles()

PASSED = "raftlock/passed"

# Tests in these folders, and those marked `e2e`, are slow unless they are marked `smoke`.
SLOW_FOLDERS = {
    Path(__file__).parent / name for name in ("e2e", "balancer", "etcd", "redis", "unit/bench")
}

# `make helm-test` runs these. They need a Kubernetes control plane and a container engine.
collect_ignore = ["helm"]
# `make upgrade-test` runs these. They need the previous release.
collect_ignore += ["upgrade"]
# `make conformance` runs these. They need the toolchain of every client.
collect_ignore += ["conformance"]
# `make redis-clients` runs these, and installs the clients.
collect_ignore += ["redis/clients"]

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
        config.cache.set(PASSED, [without_group(report.nodeid) for report in passed])


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare each worker of `make test` the import of modules that have only slow tests."""
    if config.option.markexpr == "not slow" and collection_path.match("test_*.py"):
        is_in_slow_folder = not SLOW_FOLDERS.isdisjoint(collection_path.parents)
        if is_in_slow_folder and "mark.smoke" not in collection_path.read_text():
            return True
    return None


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the tests that are slow by default, and three in four of a test's seeds."""
    is_slow = item.get_closest_marker("e2e") or not SLOW_FOLDERS.isdisjoint(item.path.parents)
    seed = item.callspec.params.get("seed", 0) if hasattr(item, "callspec") else 0
    if (is_slow and not item.get_closest_marker("smoke")) or seed % 4:
        item.add_marker("slow")


# Last, because Hypothesis marks the property tests in the same hook.
@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Check the collected tests, and apply --skip-passed."""
    refuse_shared_ids(items)
    passed = set(config.cache.get(PASSED, ()) if config.option.skip_passed else ())
    kept, dropped = [], []
    for item in items:
        has_passed = without_group(item.nodeid) in passed
        (dropped if has_passed and not item.get_closest_marker("hypothesis") else kept).append(item)
    config.hook.pytest_deselected(items=dropped)
    items[:] = kept


def without_group(test_id: str) -> str:
    """Remove the suffix that `--dist loadgroup` adds to a test's id."""
    return re.sub(r"@[^@\]]+$", "", test_id)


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
