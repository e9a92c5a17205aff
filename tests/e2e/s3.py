"""The S3 stores of the tests: moto's server everywhere, and the real one that RAFTLOCK_TEST_S3 names, where it can be had."""

import fcntl
import os
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any, Protocol
from uuid import uuid4

import boto3
import pytest
from botocore.exceptions import ClientError

from tests.tools import unavailable
from tests.verification.s3_store import KEYS, REGION, SERVER, S3Store, runs_already

_RUN = f"raftlock-test-{uuid4().hex[:8]}-"
_numbers = count(1)
_STARTED = pytest.StashKey[S3Store]()
moto_only = pytest.mark.parametrize("store", ["moto"], indirect=True)
"""For a test of what a small real store lacks."""


class Store(Protocol):
    """What a test needs of each store. Its credentials are in the environment."""

    endpoint: str

    def client(self) -> Any:
        """Return boto3's client."""


class RunningStore:
    """One that ran before the tests, and goes on after them. Credentials are found as boto3 finds them."""

    def __init__(self, endpoint: str) -> None:
        self.endpoint = endpoint

    def client(self) -> Any:
        """See Store."""
        return boto3.client("s3", endpoint_url=self.endpoint, region_name=REGION)

    def tidy(self) -> None:
        """Remove this run's buckets, but for what Object Lock keeps."""
        client = self.client()
        for name in (one["Name"] for one in client.list_buckets()["Buckets"]):
            if name.startswith(_RUN):
                with suppress(ClientError):
                    found = client.list_object_versions(Bucket=name)
                    for one in (*found.get("Versions", ()), *found.get("DeleteMarkers", ())):
                        client.delete_object(
                            Bucket=name, Key=one["Key"], VersionId=one["VersionId"]
                        )
                    client.delete_bucket(Bucket=name)


def new_bucket(store: Store, *, make: bool = True) -> str:
    """Return the name of a bucket that no other test has."""
    bucket = f"{_RUN}{next(_numbers)}"
    if make:
        store.client().create_bucket(Bucket=bucket)
    return bucket


def _start(program: str, folder: Path) -> S3Store:
    store = S3Store(program, folder)
    # The first start installs the store: the system's packages are installed by one process at a time.
    with (Path(tempfile.gettempdir()) / "raftlock-test-s3").open("w") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        try:
            store.do("start")
        except OSError as error:
            with suppress(OSError):
                store.do("stop")
            unavailable(f"the S3 store does not start: {error}")
    return store


@pytest.fixture(scope="module")
def s3(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3Store]:
    """A real store, with its keys in the environment. A test that pauses or stops it must restore it.

    It takes long to start, so mark modules with `xdist_group("s3")`: one worker's modules share it.
    """
    program = os.environ.get(SERVER)
    if not program:
        pytest.skip(f"{SERVER} names no S3 store")
    if runs_already(program):
        pytest.skip(f"{SERVER} names a store that runs already: this test needs one of its own")
    # Not a session fixture: pytest would set that up again for each module that imports it.
    if _STARTED not in pytestconfig.stash:
        started = pytestconfig.stash[_STARTED] = _start(
            program, tmp_path_factory.mktemp("s3") / "store"
        )
        pytestconfig.add_cleanup(lambda: started.do("stop"))
    with pytest.MonkeyPatch.context() as environment:
        for name, value in KEYS.items():
            environment.setenv(name, value)
        yield pytestconfig.stash[_STARTED]


@pytest.fixture(params=["moto", "real"])
def store(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Store]:
    """Each store, one after the other."""
    named = os.environ.get(SERVER, "")
    if request.param == "real" and runs_already(named):
        running = RunningStore(named)
        yield running
        running.tidy()
        return
    for name, value in KEYS.items():
        monkeypatch.setenv(name, value)
    yield request.getfixturevalue("moto" if request.param == "moto" else "s3")
