"""The examples and the documents run against a real cluster."""

from collections.abc import Iterator

import pytest

from tests.e2e.conftest import Cluster


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes for one module. Modules share none: the pages leave locks behind that the examples would meet."""
    running = Cluster(tmp_path_factory.mktemp("cluster"))
    running.serve_redis()
    try:
        running.start_all()
        yield running
    finally:
        running.stop_all()
