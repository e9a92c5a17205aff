"""What goes over the wire to S3: which key signs a request, for which region, and with which headers."""

import base64
import hashlib
import json
import os
import re
from collections.abc import Iterator
from email.message import Message
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from typing import NamedTuple

import pytest
from click.testing import CliRunner, Result

from raftlock.audit.stores.put_options import PutOptions
from raftlock.audit.stores.s3 import open_tier
from raftlock.audit.stores.store import ObjectStore, StoreRefused
from raftlock.cli.main import main

MINIMUM_SIZE = "x-amz-transition-default-minimum-object-size"
LIFECYCLE = b"""<LifecycleConfiguration><Rule><ID>theirs</ID><Status>Enabled</Status>
<Filter><Prefix>x/</Prefix></Filter><Expiration><Date>2031-01-01T00:00:00Z</Date></Expiration>
</Rule></LifecycleConfiguration>"""
OBJECT_LOCK = b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"


class Request(NamedTuple):
    """A request that the store received."""

    method: str
    query: str
    key: str
    region: str
    headers: Message
    body: bytes


class Store(HTTPServer):
    """Notes every request, rejects the access keys in `revoked`, and answers the rest with success."""

    def __init__(self, credentials: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.credentials = credentials
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.requests: list[Request] = []
        self.revoked: dict[str, tuple[int, str]] = {}

    def issue(self, key: str) -> None:
        """Write an access key to the credentials file."""
        self.credentials.write_text(
            f"[default]\naws_access_key_id={key}\naws_secret_access_key=s\n"
        )

    def tier(self, region: str | None = None, bandwidth: int = 0) -> ObjectStore:
        """Open it as a shipper does."""
        put = PutOptions(bandwidth=bandwidth)
        return open_tier("s3://b", endpoint=self.endpoint, region=region, put=put, attempts_max=1)

    def init_bucket(self, *flags: str) -> Result:
        """Run `audit init-bucket --apply`, which must succeed."""
        where = ("--to", "s3://b/prod", "--endpoint", self.endpoint)
        done = CliRunner().invoke(main, ["audit", "init-bucket", *where, "--apply", *flags])
        assert done.exit_code == 0, done.output
        return done

    def keys(self) -> list[str]:
        """Return the access key of each request so far."""
        return [request.key for request in self.requests]


class Handler(BaseHTTPRequestHandler):
    """See Store."""

    server: Store
    protocol_version = "HTTP/1.1"

    def answer(self) -> None:
        """Note a request and answer it."""
        signed = re.search(r"Credential=([^/]+)/\d+/([^/]+)/", self.headers["Authorization"])
        assert signed is not None
        query = self.path.partition("?")[2]
        sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append(
            Request(self.command, query, signed[1], signed[2], self.headers, sent)
        )
        status, code = self.server.revoked.get(signed[1], (200, ""))
        body = {"lifecycle": LIFECYCLE, "object-lock": OBJECT_LOCK}.get(query, b"<Result/>")
        if code:
            body = f"<Error><Code>{code}</Code></Error>".encode()
        self.send_response(status)
        self.send_header("Connection", "close")
        self.send_header("Content-Length", str(len(body)))
        self.send_header(MINIMUM_SIZE, "varies_by_storage_class")
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = answer  # noqa: N815 - the names that http.server calls

    def log_message(self, format: str, *args: object) -> None:
        """Stay silent."""


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Store]:
    """A store, and a credentials file with the key `old` as the only source of credentials."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    with Store(tmp_path / "credentials") as server:
        server.issue("old")
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize("rejection", [(403, "InvalidAccessKeyId"), (400, "ExpiredToken")])
def test_a_rejected_write_is_repeated_with_the_rotated_key(
    store: Store, rejection: tuple[int, str]
) -> None:
    """The caller notices nothing, and the body, a paced one, is sent whole again."""
    tier = store.tier(bandwidth=1 << 30)
    tier.put_new("a", b"one")
    store.issue("new")
    store.revoked["old"] = rejection

    assert tier.put_new("b", b"two")
    assert (store.keys(), store.requests[-1].body) == (["old", "old", "new"], b"two")


def test_a_rotated_key_is_used_before_the_old_one_is_revoked(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Operators wait until a key is unused before they revoke it. A file caught half-written changes nothing."""
    monkeypatch.setattr("raftlock.audit.stores.s3_credentials.RELOAD_EVERY_S", 0)
    tier = store.tier()
    tier.read("a")
    for partial in ("", "[defa", "[default]\naws_access_key_id=new\n"):
        store.credentials.write_text(partial)
        tier.read("a")
    store.issue("new")
    tier.read("a")

    assert store.keys() == ["old"] * 4 + ["new"]


def test_credentials_that_appear_after_the_start_are_used(store: Store) -> None:
    """A sidecar may write the file later than the shipper first looks for it."""
    store.credentials.unlink()
    tier = store.tier()
    with pytest.raises(StoreRefused, match="Unable to locate credentials"):
        tier.read("a")
    store.issue("late")

    tier.read("a")

    assert store.keys() == ["late"]


def test_a_key_that_stays_rejected_is_tried_twice(store: Store) -> None:
    """Then the store's answer is the error."""
    store.revoked["old"] = (403, "InvalidAccessKeyId")

    with pytest.raises(StoreRefused, match="InvalidAccessKeyId"):
        store.tier().read("a")
    assert store.keys() == ["old", "old"]


@pytest.mark.parametrize(
    ("flag", "variable", "region"),
    [
        (None, "eu-central-1", "eu-central-1"),
        (" EU-West-1\n", "eu-central-1", "eu-west-1"),
        ("MyZone", "", "MyZone"),
        ("", "", "us-west-2"),
    ],
)
def test_the_region_is_the_flag_then_aws_region_then_boto3s_default(
    store: Store, monkeypatch: pytest.MonkeyPatch, flag: str | None, variable: str, region: str
) -> None:
    """That is the AWS CLI's order."""
    monkeypatch.setenv("AWS_REGION", variable)
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-west-2")

    store.tier(flag).read("a")

    assert [request.region for request in store.requests] == [region]


def test_init_bucket_sends_content_md5(store: Store) -> None:
    """Many stores refuse a lifecycle or Object Lock configuration without it."""
    store.init_bucket("--object-lock", "governance:1")

    puts = [request for request in store.requests if request.method == "PUT"]
    assert [request.query for request in puts] == ["object-lock", "lifecycle"]
    for request in puts:
        md5 = hashlib.md5(request.body, usedforsecurity=False).digest()
        assert request.headers["Content-MD5"] == base64.b64encode(md5).decode()


def test_init_bucket_keeps_what_the_bucket_had(store: Store) -> None:
    """The minimum object size for transitions, and somebody else's rule with a date."""
    shown = json.loads(store.init_bucket("--json").stdout)

    put = store.requests[-1]
    assert put.headers[MINIMUM_SIZE] == "varies_by_storage_class"
    assert b"<Date>2031-01-01T00:00:00Z</Date>" in put.body
    assert shown["before"][0]["Expiration"] == {"Date": "2031-01-01T00:00:00+00:00"}
