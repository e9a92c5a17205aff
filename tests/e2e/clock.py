"""The wall clock of a cluster's nodes, as a test sets it: an hour that passes ends a segment of the audit."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.conftest import Cluster
from tests.e2e.node import events, fault_library
from tests.e2e.test_audit import wait_for

HOUR_S = 3_600


class WallClock:
    """One clock for all nodes of a cluster that is not started yet.

    It begins at a full hour, or one that passes by itself would end another segment.
    """

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster = cluster
        self._offset = folder / "offset"
        self._began = -(int(time.time()) % HOUR_S)
        self._offset.write_text(str(self._began))
        self.hours = 0
        library = fault_library(folder.parent)
        for environment in cluster.environment.values():
            environment |= {"LD_PRELOAD": str(library), "WALL_OFFSET": str(self._offset)}

    def start_all(self) -> None:
        """Start and bootstrap the nodes, and wait for the first entry of the newest version.

        A segment is of one version, so the founding entries make one of their own: n hours finish n + 1 segments.
        """
        self.cluster.start_all()
        logs = [self.cluster.folder / f"node-{i}.log" for i in self.cluster.ids]
        wait_for(
            lambda: any(events(log.read_text(), "table_limit_proposed") for log in logs),
            "no limit is proposed for the table",
        )

    def hour(self) -> None:
        """Let an hour pass: what is logged from now on is in another segment."""
        self.hours += 1
        self._offset.write_text(str(self._began + self.hours * HOUR_S))


@contextmanager
def clocked(folder: Path, **environment: str) -> Iterator[WallClock]:
    """Run three nodes that serve, and give their clock."""
    cluster = Cluster(folder)
    clock = WallClock(cluster, folder)
    for of_node in cluster.environment.values():
        of_node |= environment
    try:
        clock.start_all()
        yield clock
    finally:
        cluster.stop_all()
