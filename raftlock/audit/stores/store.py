"""`ObjectStore`, the interface of a write-once object store, and the parsing of store URLs."""

import hashlib
import os
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Protocol
from urllib.parse import SplitResult, urlsplit

_BUCKET = re.compile(r"[A-Za-z0-9._-]{1,255}|arn:[A-Za-z0-9.:_-]+")
"""What botocore accepts: other stores allow more names than AWS does."""
_AWS_REGION = re.compile(r"[a-z]{2}(-[a-z]+)+-[0-9]+")


class StoreUnavailable(Exception):
    """The store did not respond, or asked for a retry. The same call may succeed later."""


class StoreRefused(Exception):
    """The store refused permanently: no such bucket, no permission, or an unsupported request."""


class Frozen(StoreRefused):
    """The object is archived, and must be restored before it can be read."""


class BadStoreLocation(ValueError):
    """A store's URL, endpoint or region is invalid."""


class Listed(NamedTuple):
    """An object of a listing."""

    key: str
    size: int
    cold: bool = False
    """Whether its storage class is one for rarely read data: a read costs a fee, or needs a restore first."""


class Changes(NamedTuple):
    """Changes to objects since they were written, as shown by a bucket's versions."""

    hidden: frozenset[str]
    """Keys whose current version is a delete marker."""
    overwritten: Mapping[str, Callable[[], bytes]]
    """Keys whose current content may not be their first, each with a function that reads the first."""


NO_CHANGES = Changes(frozenset(), {})
HIDDEN = "hidden by a delete marker: remove the marker to restore it"


class Place(NamedTuple):
    """A parsed store URL."""

    scheme: str
    bucket: str
    prefix: str
    """For S3, empty or ending with a slash. For a directory, its path."""


class ObjectStore(Protocol):
    """An object store. Any method may raise StoreUnavailable or StoreRefused."""

    url: str

    def put_new(self, key: str, data: bytes) -> bool:
        """Durably write an object. Return False, and change nothing, if the key exists.

        A versioned store may instead add a version and return True. `hashes` then returns both.
        """

    def hashes(self, key: str) -> frozenset[str]:
        """Return the hex SHA-256 recorded for each version of an object; empty if it is absent."""

    def list(self, prefix: str, *, after: str = "") -> Iterator[Listed]:
        """Yield, in key order, the objects under `prefix` whose keys sort after `after`."""

    def read(self, key: str, *, start: int = 0, size: int | None = None) -> bytes:
        """Return an object's bytes, or a part of them. Raise FileNotFoundError if there is none, or Frozen."""

    def changes(self, prefix: str, *, after: str = "") -> Changes | None:
        """Return what was hidden or overwritten among the keys that `list` covers; None: listing versions is denied."""


def sha256_of(data: bytes) -> str:
    """Return the hex SHA-256 of an object."""
    return hashlib.sha256(data).hexdigest()


def parse_place(url: str) -> Place:
    """Parse a store URL, or an absolute path as a directory. Raise BadStoreLocation."""
    url = url.strip()
    if not url.isprintable():
        raise BadStoreLocation(f"{url!r} has an invisible character")
    path = os.path.expanduser(url)  # noqa: PTH111 - Path raises for an unknown user
    if Path(path).is_absolute():
        return Place("file", "", path)
    parts = _split(url)
    if "?" in url or "#" in url:
        raise BadStoreLocation(f"{url}: an object store URL cannot contain ? or #")
    if parts.scheme == "s3" and parts.netloc:
        if not _BUCKET.fullmatch(parts.netloc):
            problem = f"{parts.netloc!r} is not a bucket name"
            raise BadStoreLocation(
                f"{problem}: use s3://BUCKET/PREFIX, and give a host as the endpoint"
            )
        prefix = parts.path.strip("/")
        return Place("s3", parts.netloc, f"{prefix}/" if prefix else "")
    hint = ""
    if parts.scheme == "file":
        with suppress(ValueError):
            if "\0" not in (path := str(Path.from_uri(url))):
                return Place("file", "", path)
        hint = ", with three slashes"
    elif parts.scheme in ("http", "https"):
        hint = ", and give the store's URL as the endpoint"
    raise BadStoreLocation(
        f"{url!r} is not an object store URL: use s3://BUCKET/PREFIX or file:///ABSOLUTE/DIRECTORY{hint}"
    )


def parse_endpoint(text: str) -> str | None:
    """Return the URL of an S3-compatible store, or None for a blank text. Raise BadStoreLocation."""
    text = text.strip()
    if not text:
        return None
    parts = _split(text)
    with suppress(ValueError):
        # `port` raises for one that is not a number in range.
        if parts.scheme in ("http", "https") and parts.hostname and parts.port != 0:
            return parts.geturl()
    raise BadStoreLocation(
        f"the endpoint {text!r} is not https://HOST[:PORT] or http://HOST[:PORT]"
    )


def parse_region(text: str) -> str | None:
    """Return the name of a region, or None for a blank text. Raise BadStoreLocation."""
    text = text.strip()
    if not re.fullmatch(r"[A-Za-z0-9-]*", text):
        raise BadStoreLocation(f"the region {text!r} is not a name such as eu-central-1")
    # AWS's names are in lower case. Those of other stores are chosen by their operators, and case counts in a signature.
    return (text.lower() if _AWS_REGION.fullmatch(text.lower()) else text) or None


def _split(url: str) -> SplitResult:
    if re.match(r"(?i)(s3|https?)://([^/]*|[^/:]*:[^/\d].*)@", url):
        # Do not echo the URL, which would put the secret into logs.
        raise BadStoreLocation(
            "the URL must not contain credentials: use AWS_ variables, a profile or a role"
        )
    try:
        return urlsplit(url)
    except ValueError as error:
        raise BadStoreLocation(f"{url!r} is not a URL: {error}") from error
