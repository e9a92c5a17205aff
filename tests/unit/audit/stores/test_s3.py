"""Which failures of a store are worth another attempt, and where they are said to be."""

from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from unittest.mock import Mock

import pytest
from botocore.exceptions import (
    ClientError,
    ConnectTimeoutError,
    EndpointConnectionError,
    NoCredentialsError,
    ReadTimeoutError,
)

from raftlock.audit.stores.put_options import PutOptions
from raftlock.audit.stores.s3 import BucketStore, failure_of, open_tier
from raftlock.audit.stores.store import StoreRefused, StoreUnavailable


def answered(code: str, status: int) -> ClientError:
    """Return what boto3 raises for an answer."""
    return ClientError(
        {"Error": {"Code": code, "Message": ""}, "ResponseMetadata": {"HTTPStatusCode": status}},
        "PutObject",
    )


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (answered("SlowDown", 503), StoreUnavailable),
        (answered("InternalError", 500), StoreUnavailable),
        (answered("BadGateway", 502), StoreUnavailable),
        (answered("ConditionalRequestConflict", 409), StoreUnavailable),
        (answered("AccessDenied", 403), StoreRefused),
        (answered("NoSuchBucket", 404), StoreRefused),
        (answered("NotImplemented", 501), StoreRefused),
        (ConnectTimeoutError(endpoint_url="x"), StoreUnavailable),
        (EndpointConnectionError(endpoint_url="x"), StoreUnavailable),
        (ReadTimeoutError(endpoint_url="x"), StoreUnavailable),
        (NoCredentialsError(), StoreRefused),
    ],
)
def test_only_transient_failures_are_retried(error: Exception, kind: type[Exception]) -> None:
    """A store that is away or busy may come back; one that refuses will refuse again."""
    assert type(failure_of(error, "what")) is kind


@pytest.mark.parametrize(
    ("answer", "says"),
    [
        (NoCredentialsError(), "put_object: Unable to locate credentials"),
        (answered("AccessDenied", 403), "An error occurred (AccessDenied)"),
        ([{}], "encryption: the store accepted an object without confirming AES256"),
    ],
)
def test_a_refused_write_names_its_object_once(answer: object, says: str) -> None:
    """Whether boto3, the store or the writer refused: the address is that of the object, and the reason follows."""
    client = Mock()
    client.put_object.side_effect = answer
    tier = BucketStore(client, "locks-audit", "prod/", PutOptions("AES256"))

    with pytest.raises(StoreRefused) as refusal:
        tier.put_new("records/1", b"x")

    assert str(refusal.value).startswith(f"s3://locks-audit/prod/records/1: {says}")


def test_one_failed_request_ends_no_command(monkeypatch: pytest.MonkeyPatch) -> None:
    """A store that is busy once is asked again; a shipper wants to hear of it at once."""
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "x")
    monkeypatch.setattr("botocore.endpoint.time.sleep", lambda _: None)
    busy = []

    class Busy(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            busy.append(1)
            self.send_response(503 if len(busy) % 2 else 200)
            self.send_header("Content-Length", "1")
            self.end_headers()
            self.wfile.write(b"x")

        def log_message(self, format: str, *args: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Busy) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        endpoint = f"http://127.0.0.1:{server.server_port}"

        assert open_tier("s3://b", endpoint=endpoint, region="x").read("k") == b"x"
        with pytest.raises(StoreUnavailable, match="503"):
            open_tier("s3://b", endpoint=endpoint, region="x", attempts_max=1).read("k")
        server.shutdown()
