"""`Tier`, the interface of a write-once object store, with URL parsing and a directory store."""

import errno
import hashlib
import os
import re
import stat
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Protocol
from urllib.parse import SplitResult, urlsplit

from raftlock.audit.segments.paths import is_directory, is_file

_BUCKET = re.compile(r"[A-Za-z0-9._-]{1,255}|arn:[A-Za-z0-9.:_-]+")
"""What botocore accepts: other stores allow more names than AWS does."""
_AWS_REGION = re.compile(r"[a-z]{2}(-[a-z]+)+-[0-9]+")


class TierUnavailable(Exception):
    """The store did not respond, or asked for a retry. The same call may succeed later."""


class TierRefused(Exception):
    """The store refused permanently: no such bucket, no permission, or an unsupported request."""


class Frozen(TierRefused):
    """The object is archived, and must be restored before it can be read."""


class BadTier(ValueError):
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


class Tier(Protocol):
    """An object store. Any method may raise TierUnavailable or TierRefused."""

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
    """Parse a store URL, or an absolute path as a directory. Raise BadTier."""
    url = url.strip()
    if not url.isprintable():
        raise BadTier(f"{url!r} has an invisible character")
    path = os.path.expanduser(url)  # noqa: PTH111 - Path raises for an unknown user
    if Path(path).is_absolute():
        return Place("file", "", path)
    parts = _split(url)
    if "?" in url or "#" in url:
        raise BadTier(f"{url}: an object store URL cannot contain ? or #")
    if parts.scheme == "s3" and parts.netloc:
        if not _BUCKET.fullmatch(parts.netloc):
            problem = f"{parts.netloc!r} is not a bucket name"
            raise BadTier(f"{problem}: use s3://BUCKET/PREFIX, and give a host as the endpoint")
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
    raise BadTier(
        f"{url!r} is not an object store URL: use s3://BUCKET/PREFIX or file:///ABSOLUTE/DIRECTORY{hint}"
    )


def parse_endpoint(text: str) -> str | None:
    """Return the URL of an S3-compatible store, or None for a blank text. Raise BadTier."""
    text = text.strip()
    if not text:
        return None
    parts = _split(text)
    with suppress(ValueError):
        # `port` raises for one that is not a number in range.
        if parts.scheme in ("http", "https") and parts.hostname and parts.port != 0:
            return parts.geturl()
    raise BadTier(f"the endpoint {text!r} is not https://HOST[:PORT] or http://HOST[:PORT]")


def parse_region(text: str) -> str | None:
    """Return the name of a region, or None for a blank text. Raise BadTier."""
    text = text.strip()
    if not re.fullmatch(r"[A-Za-z0-9-]*", text):
        raise BadTier(f"the region {text!r} is not a name such as eu-central-1")
    # AWS's names are in lower case. Those of other stores are chosen by their operators, and case counts in a signature.
    return (text.lower() if _AWS_REGION.fullmatch(text.lower()) else text) or None


def _split(url: str) -> SplitResult:
    if re.match(r"(?i)(s3|https?)://([^/]*|[^/:]*:[^/\d].*)@", url):
        # Do not echo the URL, which would put the secret into logs.
        raise BadTier(
            "the URL must not contain credentials: use AWS_ variables, a profile or a role"
        )
    try:
        return urlsplit(url)
    except ValueError as error:
        raise BadTier(f"{url!r} is not a URL: {error}") from error


class FileTier:
    """A `Tier` in a directory.

    New files are private to the user, as segments are. If the root has the setgid bit, its group
    gets the same access to them as it has to the root.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self.url = root.as_uri().removesuffix("/") + "/"

    def put_new(self, key: str, data: bytes) -> bool:
        """Write and sync a temporary file, then give it the key's name atomically."""
        # Imported here because Windows, where the read-only commands work, has no fcntl.
        from raftlock.audit.stores.drafts import draft, publish, remove_abandoned

        target = self.root / key
        try:
            group = self._group_bits()
            _make_directory(target.parent, 0o700 | group)
            # The successor of a killed shipper writes the same object, and so cleans up here.
            remove_abandoned(target.parent)
            mode = 0o600 | group & 0o060
            with draft(target.parent, mode) as (temporary, file):
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
                if not publish(temporary, target, mode):
                    return False
            _sync_directory(target.parent)
        except OSError as error:
            raise TierUnavailable(f"{target}: {error.strerror or error}") from error
        return True

    def hashes(self, key: str) -> frozenset[str]:
        """Read and hash the file, since a directory stores no metadata."""
        with suppress(FileNotFoundError):
            return frozenset((sha256_of(self.read(key)),))
        return frozenset()

    def list(self, prefix: str, *, after: str = "") -> Iterator[Listed]:
        """Yield the files under a prefix, except hidden ones."""
        # Walk only the prefix's directory, not every day.
        below = self.root / prefix.rpartition("/")[0]
        found = []
        try:
            for path in _files(below) if is_directory(below) else ():
                # A concurrent deletion must not end the listing.
                with suppress(FileNotFoundError):
                    if is_file(path) and not path.name.startswith("."):
                        key = path.relative_to(self.root).as_posix()
                        found.append(Listed(key, path.stat().st_size))
        except OSError as error:
            raise TierUnavailable(
                f"{error.filename or below}: {error.strerror or error}"
            ) from error
        yield from (one for one in sorted(found) if one.key.startswith(prefix) and one.key > after)

    def read(self, key: str, *, start: int = 0, size: int | None = None) -> bytes:
        """Return a file, or a range of it."""
        try:
            with (self.root / key).open("rb") as file:
                file.seek(start)
                return file.read(-1 if size is None else size)
        except FileNotFoundError:
            raise
        except OSError as error:
            raise TierUnavailable(f"{self.root / key}: {error.strerror or error}") from error

    def changes(self, prefix: str, *, after: str = "") -> Changes:  # noqa: ARG002 - the protocol's
        """Report no changes, since a directory keeps no versions."""
        return NO_CHANGES

    def _group_bits(self) -> int:
        mode = self.root.stat().st_mode if is_directory(self.root) else 0
        return mode & stat.S_IRWXG if mode & stat.S_ISGID else 0


def _make_directory(path: Path, mode: int) -> None:
    """Create a directory and its missing parents durably. `mkdir(parents=True)` would not give the parents the mode."""
    for missing in reversed([one for one in (path, *path.parents) if not one.exists()]):
        missing.mkdir(mode, exist_ok=True)
        _sync_directory(missing.parent)


def _files(folder: Path) -> Iterator[Path]:
    """Yield the files below a directory. Unlike `rglob`, raise OSError if one is unreadable."""

    def fail(error: OSError) -> None:
        if not isinstance(error, FileNotFoundError):
            raise error

    for below, _, names in os.walk(folder, onerror=fail):
        yield from (Path(below, name) for name in names)


def _sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        # Some network file systems cannot sync a directory.
        if error.errno != errno.EINVAL:
            raise
    finally:
        os.close(descriptor)
