"""Clusters that speak etcd's API.

The shared ones last for the session. Under xdist every worker that needs one starts its own, so
mark tests with `xdist_group("etcd")` to keep them on one worker. Tests that share a cluster run one
after the other. They may delete or leave behind any key, but must not harm a node.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.etcd.api import Client, Grpc
from tests.etcd.clusters import EtcdApiCluster, Raftlock, RealEtcd

BOTH = ("etcd", "raftlock")


@pytest.fixture(scope="session")
def shared_etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealEtcd]:
    """One node of the real etcd. It is the reference, so none of its reads may lag."""
    with RealEtcd(tmp_path_factory.mktemp("etcd"), nodes=1) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def shared_raftlock(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Raftlock]:
    """Three nodes of raftlock, each with its gateway."""
    with Raftlock(tmp_path_factory.mktemp("raftlock")) as cluster:
        yield cluster
        assert "Traceback" not in cluster.log()


@pytest.fixture(params=BOTH)
def shared(request: pytest.FixtureRequest) -> EtcdApiCluster:
    """Each of the two shared clusters in turn."""
    return request.getfixturevalue(f"shared_{request.param}")


@pytest.fixture
def own_etcd(tmp_path: Path) -> Iterator[RealEtcd]:
    """Three nodes of the real etcd, which the test may kill."""
    (folder := tmp_path / "etcd").mkdir()
    with RealEtcd(folder) as cluster:
        yield cluster


@pytest.fixture
def own_raftlock(tmp_path: Path) -> Iterator[Raftlock]:
    """Three nodes of raftlock, which the test may kill."""
    (folder := tmp_path / "raftlock").mkdir()
    with Raftlock(folder) as cluster:
        yield cluster


@pytest.fixture(params=BOTH)
def own(request: pytest.FixtureRequest) -> EtcdApiCluster:
    """Each of the two in turn, with three nodes that the test may kill."""
    return request.getfixturevalue(f"own_{request.param}")


@pytest.fixture
def connect() -> Iterator[Callable[..., Client]]:
    """Makes clients of `tests.etcd.api`, and closes them after the test."""
    with ExitStack() as stack:

        def client(endpoint: str, token: str = "", transport: type[Client] = Grpc) -> Client:
            return stack.enter_context(closing(transport(endpoint, token)))

        yield client
