"""Where shipped objects are: what the audit needs of a store, and a directory that is one.

An object is written once and never changed. It must not know what is in it.
"""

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
    """The store did not answer, or asked to come back later: the same call may work another time."""


class TierRefused(Exception):
    """The store answered, and will answer the same again: no such bucket, no permission, a request it does not know."""


class Frozen(TierRefused):
    """The object is archived, and must be restored before it can be read."""


class BadTier(ValueError):
    """An address, endpoint or region that names no tier."""


class Listed(NamedTuple):
    """An object of a listing."""

    key: str
    size: int
    cold: bool = False
    """Whether its storage class is one for rarely read data: a read costs a fee, or needs a restore first."""


class Changes(NamedTuple):
    """What was done to objects after they were written, as the versions of a bucket show it."""

    hidden: frozenset[str]
    """Keys whose current version is a delete marker."""
    overwritten: Mapping[str, Callable[[], bytes]]
    """Keys whose current content may not be their first, each with a function that reads the first."""


NO_CHANGES = Changes(frozenset(), {})
HIDDEN = "hidden by a delete marker: remove the marker to restore it"


class Place(NamedTuple):
    """An address of a tier."""

    scheme: str
    bucket: str
    prefix: str
    """Ends with a slash unless it is empty; of a directory, its path."""


class Tier(Protocol):
    """A store of objects. Each call may raise TierUnavailable and TierRefused."""

    url: str

    def put_new(self, key: str, data: bytes) -> bool:
        """Write an object, durable when this returns. Return False, and change nothing, if there is one of that name.

        A store with versions may return True for a second object of a name: `hashes` then has both.
        """

    def hashes(self, key: str) -> frozenset[str]:
        """Return the SHA-256 of each version of an object, in hex, as noted at its writing; empty if there is none."""

    def list(self, prefix: str, *, after: str = "") -> Iterator[Listed]:
        """Return the objects whose keys begin with `prefix` and come behind `after`, in the order of their keys."""

    def read(self, key: str, *, start: int = 0, size: int | None = None) -> bytes:
        """Return an object's bytes, or a part of them. Raise FileNotFoundError if there is none, or Frozen."""

    def changes(self, prefix: str, *, after: str = "") -> Changes | None:
        """Return what was hidden or overwritten among the keys that `list` covers; None: listing versions is denied."""


def sha256_of(data: bytes) -> str:
    """Return the hash that goes with an object."""
    return hashlib.sha256(data).hexdigest()


def parse_place(url: str) -> Place:
    """Return what an address names; a plain absolute path is a directory. Raise BadTier for one that is none."""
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
        # The address is not repeated: it would put the secret into logs.
        raise BadTier(
            "the URL must not contain credentials: use AWS_ variables, a profile or a role"
        )
    try:
        return urlsplit(url)
    except ValueError as error:
        raise BadTier(f"{url!r} is not a URL: {error}") from error


class FileTier:
    """A directory as a tier.

    What it creates is private to the user, as segments are. A directory with the setgid bit is one that its owner shares
    with a group: there the group gets the access that it has to the directory itself.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self.url = root.as_uri().removesuffix("/") + "/"

    def put_new(self, key: str, data: bytes) -> bool:
        """See Tier. A synced temporary file gets the name: the object appears whole, or not at all."""
        # Here, since Windows, where the commands that read work, has no locks of this kind.
        from raftlock.audit.stores.drafts import draft, publish, remove_abandoned

        target = self.root / key
        try:
            group = self._group_bits()
            _make_directory(target.parent, 0o700 | group)
            # Whoever takes over from a shipper that was killed writes the same object again, and so comes by here.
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
        """See Tier. A directory has no notes: the file is read."""
        with suppress(FileNotFoundError):
            return frozenset((sha256_of(self.read(key)),))
        return frozenset()

    def list(self, prefix: str, *, after: str = "") -> Iterator[Listed]:
        """See Tier."""
        # Only the directory that the prefix names is walked, not all days.
        below = self.root / prefix.rpartition("/")[0]
        found = []
        try:
            for path in _files(below) if is_directory(below) else ():
                # One that somebody deletes meanwhile must not take the others along.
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
        """See Tier."""
        try:
            with (self.root / key).open("rb") as file:
                file.seek(start)
                return file.read(-1 if size is None else size)
        except FileNotFoundError:
            raise
        except OSError as error:
            raise TierUnavailable(f"{self.root / key}: {error.strerror or error}") from error

    def changes(self, prefix: str, *, after: str = "") -> Changes:  # noqa: ARG002 - the protocol's
        """See Tier. A directory keeps no versions."""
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
    """Return the files below a directory. Raise OSError for one that may not be read: it is not empty (rglob says so)."""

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
