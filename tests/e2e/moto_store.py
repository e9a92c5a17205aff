"""moto's S3 server for the tests: it runs everywhere, and has the encryption and the classes that a small real store lacks."""

from collections.abc import Iterator
from typing import Any

import pytest
from moto.server import ThreadedMotoServer

from tests.verification.s3_store import client_of


class MotoStore:
    """A server on loopback, in a thread of this process."""

    def __init__(self, endpoint: str) -> None:
        self.endpoint = endpoint

    def client(self) -> Any:
        """Return boto3's client."""
        return client_of(self.endpoint)


@pytest.fixture(scope="module")
def moto() -> Iterator[MotoStore]:
    """A store for the tests of a module."""
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    try:
        host, port = server.get_host_and_port()
        yield MotoStore(f"http://{host}:{port}")
    finally:
        server.stop()
