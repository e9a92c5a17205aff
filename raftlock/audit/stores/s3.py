"""An S3 bucket as an `ObjectStore`, using boto3 and its default credential chain."""

import os
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import boto3
import botocore.session
from botocore.config import Config
from botocore.exceptions import (
    BotoCoreError,
    ClientError,
    HTTPClientError,
)
from botocore.exceptions import (
    ConnectionError as BotoConnectionError,
)

from raftlock.audit.stores.directory import FileStore
from raftlock.audit.stores.manifest import RECORDS
from raftlock.audit.stores.put_options import PutOptions
from raftlock.audit.stores.rate_limit import begin_pacing
from raftlock.audit.stores.s3_credentials import ReloadingCredentials
from raftlock.audit.stores.s3_writer import Writer, code_of, content_md5
from raftlock.audit.stores.store import (
    NO_CHANGES,
    Changes,
    Frozen,
    Listed,
    ObjectStore,
    StoreRefused,
    StoreUnavailable,
    parse_endpoint,
    parse_place,
    parse_region,
    sha256_of,
)

CONNECT_TIMEOUT_S = 5
READ_TIMEOUT_S = 30
ATTEMPTS_MAX = 5
"""One failed request must not end a command that reads thousands of objects."""
_RETRYABLE = frozenset(
    {
        "SlowDown",
        "Throttling",
        "ThrottlingException",
        "RequestTimeout",
        "RequestTimeTooSkewed",
        "InternalError",
        "ServiceUnavailable",
        "OperationAborted",
        "ConditionalRequestConflict",
    }
)
"""Retryable error codes."""
_MISSING = frozenset({"404", "NoSuchKey", "NotFound"})
_NO_VERSIONS = frozenset({"NotImplemented", "MethodNotAllowed"})
_WARM = frozenset({"STANDARD", "REDUCED_REDUNDANCY", "EXPRESS_ONEZONE", "OUTPOSTS", "SNOW"})
"""Every other class counts as cold, those of other stores included. So does INTELLIGENT_TIERING, where a read moves the
object back to the most expensive tier."""
_HASH = "raftlock-sha256"
_NO_OPTIONS = PutOptions()


def open_tier(
    url: str,
    *,
    endpoint: str | None = None,
    region: str | None = None,
    put: PutOptions = _NO_OPTIONS,
    attempts_max: int = ATTEMPTS_MAX,
) -> ObjectStore:
    """Open the store at a URL. `attempts_max` applies to each S3 request.

    Raise BadStoreLocation for an invalid URL, BadPutOption for invalid options, or StoreRefused if boto3
    cannot create a client.
    """
    place = parse_place(url)
    put.check(place.scheme)
    if place.scheme == "file":
        return FileStore(Path(place.prefix))
    client = connect(endpoint=endpoint, region=region, attempts_max=attempts_max)
    return BucketStore(client, place.bucket, place.prefix, put)


def connect(*, endpoint: str | None, region: str | None, attempts_max: int = ATTEMPTS_MAX) -> Any:
    """Return an S3 client. Raise BadStoreLocation for a bad endpoint or region, or StoreRefused."""
    endpoint = parse_endpoint(endpoint or "")
    # The AWS CLI and the other SDKs read AWS_REGION. boto3 knows only AWS_DEFAULT_REGION and the profile.
    region = parse_region(region or "") or parse_region(os.environ.get("AWS_REGION", ""))
    config = Config(
        connect_timeout=CONNECT_TIMEOUT_S,
        read_timeout=READ_TIMEOUT_S,
        retries={"total_max_attempts": attempts_max},
        # Content-MD5 is sent instead: every store checks it.
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    credentials = ReloadingCredentials(lambda: boto3.Session(region_name=region).get_credentials())
    try:
        core = botocore.session.get_session()
        core.register_component("credential_provider", credentials)
        session = boto3.Session(botocore_session=core, region_name=region)
        client = session.client("s3", endpoint_url=endpoint, config=config)
    except (BotoCoreError, ValueError) as error:
        raise StoreRefused(str(error)) from error
    client.meta.events.register("needs-retry.s3", credentials.retry_if_rejected)
    for operation in ("PutBucketLifecycleConfiguration", "PutObjectLockConfiguration"):
        client.meta.events.register(f"before-call.s3.{operation}", _add_content_md5)
    return client


def _add_content_md5(params: dict[str, Any], **_: object) -> None:
    """Add the checksum that these requests need. Many stores do not know botocore's CRC32."""
    params["headers"]["Content-MD5"] = content_md5(params["body"])


class BucketStore:
    """An `ObjectStore` under a prefix of a bucket."""

    def __init__(
        self, client: Any, bucket: str, prefix: str, put: PutOptions = _NO_OPTIONS
    ) -> None:
        self._client = client
        self._bucket, self._prefix = bucket, prefix
        self._versions = True
        self._writer = Writer(self._call, put, prefix=prefix)
        client.meta.events.register("before-send.s3", begin_pacing)
        self.url = f"s3://{bucket}/{prefix}"

    def put_new(self, key: str, data: bytes) -> bool:
        """Upload an object with its hash as metadata, unless it exists."""
        metadata = {_HASH: sha256_of(data)}
        try:
            return self._writer.write(
                self._prefix + key, data, metadata, record=key.startswith(RECORDS)
            )
        except StoreRefused as refusal:
            # Strip the prefix that `_call` or the writer added, to name the object exactly once.
            reason = str(refusal).removeprefix(f"{self.url}: ")
            reason = reason.removeprefix(f"{self._prefix}{key}: ")
            raise StoreRefused(f"{self.url}{key}: {reason}") from refusal

    def hashes(self, key: str) -> frozenset[str]:
        """Return the hash in each version's metadata, or "" for a version without one."""
        found = set()
        for version in self._version_ids(key):
            which = {} if version is None else {"VersionId": version}
            try:
                head = self._call("head_object", Key=self._prefix + key, **which)
            except ClientError as error:
                if code_of(error) in _MISSING:
                    continue
                raise self._refused(error, key) from error
            found.add(head["Metadata"].get(_HASH, ""))
        return frozenset(found)

    def _version_ids(self, key: str) -> list[str | None]:
        """Return an object's version IDs, or [None] if versions are not kept or cannot be listed."""
        if not self._versions:
            return [None]
        try:
            page = self._call("list_object_versions", Prefix=self._prefix + key)
        except ClientError as error:
            if code_of(error) not in {*_NO_VERSIONS, "AccessDenied"}:
                raise self._refused(error, key) from error
            self._versions = False
            return [None]
        versions = [v for v in page.get("Versions", ()) if v["Key"] == self._prefix + key]
        return [None if v["VersionId"] == "null" else v["VersionId"] for v in versions]

    def list(self, prefix: str, *, after: str = "") -> Iterator[Listed]:
        """Yield the objects under a prefix, fetching pages lazily."""
        arguments: dict[str, Any] = {"Prefix": self._prefix + prefix}
        if after:
            arguments["StartAfter"] = self._prefix + after
        while True:
            try:
                page = self._call("list_objects_v2", **arguments)
            except ClientError as error:
                raise self._refused(error, prefix) from error
            for one in page.get("Contents", ()):
                cold = (one.get("StorageClass") or "STANDARD") not in _WARM
                yield Listed(one["Key"].removeprefix(self._prefix), one["Size"], cold)
            if not page.get("IsTruncated"):
                return
            arguments["ContinuationToken"] = page["NextContinuationToken"]

    def read(self, key: str, *, start: int = 0, size: int | None = None) -> bytes:
        """Return an object, or a range of it."""
        part = {} if size is None else {"Range": f"bytes={start}-{start + size - 1}"}
        return self._get(key, **part)

    def changes(self, prefix: str, *, after: str = "") -> Changes | None:
        """Return the hidden and overwritten objects.

        Equal ETags mean equal content. Different ones prove nothing, as with KMS they always
        differ.
        """
        hidden: set[str] = set()
        overwritten: dict[str, Callable[[], bytes]] = {}
        newest: dict[str, Any] = {}
        try:
            for page in self._version_pages(prefix, after):
                markers = (one for one in page.get("DeleteMarkers", ()) if one["IsLatest"])
                hidden.update(one["Key"].removeprefix(self._prefix) for one in markers)
                # The versions of a key come newest first, and may continue on the next page.
                for one in page.get("Versions", ()):
                    key = one["Key"].removeprefix(self._prefix)
                    if one["Key"] != newest.get("Key"):
                        newest = one
                    elif one["ETag"] != newest["ETag"]:
                        overwritten[key] = partial(self._get, key, VersionId=one["VersionId"])
                    else:
                        overwritten.pop(key, None)
        except ClientError as error:
            if code_of(error) in _NO_VERSIONS:
                return NO_CHANGES
            if code_of(error) == "AccessDenied":
                return None
            raise self._refused(error, prefix) from error
        return Changes(frozenset(hidden), overwritten)

    def _version_pages(self, prefix: str, after: str) -> Iterator[Any]:
        start = {"KeyMarker": self._prefix + after} if after else {}
        while True:
            page = self._call("list_object_versions", Prefix=self._prefix + prefix, **start)
            yield page
            if not page.get("IsTruncated"):
                return
            start = {"KeyMarker": page["NextKeyMarker"]}
            if version := page.get("NextVersionIdMarker"):
                start["VersionIdMarker"] = version

    def _get(self, key: str, **which: str) -> bytes:
        try:
            answer = self._call("get_object", Key=self._prefix + key, **which)
            data: bytes = answer["Body"].read()
        except ClientError as error:
            if code_of(error) in _MISSING:
                raise FileNotFoundError(f"{self.url}{key}") from error
            raise self._refused(error, key) from error
        except (BotoCoreError, HTTPClientError) as error:
            raise StoreUnavailable(f"{self.url}{key}: {error}") from error
        return data

    def _call(self, operation: str, **arguments: Any) -> Any:
        """Make a request. Raise StoreUnavailable if it is retryable, ClientError if it was refused."""
        try:
            return getattr(self._client, operation)(Bucket=self._bucket, **arguments)
        except (ClientError, BotoCoreError) as error:
            failure = failure_of(error, f"{self.url}: {operation}")
            if isinstance(error, ClientError) and isinstance(failure, StoreRefused):
                # The caller knows what a 404 or a 412 means.
                raise
            raise failure from error

    def _refused(self, error: ClientError, key: str) -> StoreRefused:
        if code_of(error) == "InvalidObjectState":
            problem = "the object is archived: restore it with `raftlock audit thaw`"
            return Frozen(f"{self.url}{key}: {problem}")
        return StoreRefused(f"{self.url}{key}: {error}")


def failure_of(error: Exception, what: str) -> StoreRefused | StoreUnavailable:
    """Classify a boto3 error as retryable (StoreUnavailable) or permanent (StoreRefused)."""
    retryable = isinstance(error, BotoConnectionError | HTTPClientError)
    if isinstance(error, ClientError):
        status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
        retryable = code_of(error) in _RETRYABLE or (status >= 500 and status != 501)
    # Other errors include missing credentials and invalid bucket or region names.
    return (StoreUnavailable if retryable else StoreRefused)(f"{what}: {error}")
