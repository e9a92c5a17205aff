"""Where a backup is kept: in a file or an object of an S3 bucket, or on its way through a pipe."""

import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple, TextIO

from raftlock.admin.backup.format import SIZE_MAX, AnyBackup
from raftlock.audit.stores.directory import FileStore
from raftlock.audit.stores.store import (
    BadStoreLocation,
    ObjectStore,
    StoreRefused,
    StoreUnavailable,
    parse_place,
    sha256_of,
)

PIPE = "-"

_URL = re.compile(r"\s*([A-Za-z][A-Za-z0-9+.-]*)://|\s*(s3):", re.IGNORECASE)
_EXISTS = "it exists already, and a backup replaces nothing: choose another name, or end the destination with / to get one with the time"


class LocationError(Exception):
    """A backup cannot be read or written there. The message names the place."""


class Location(NamedTuple):
    """A name in a directory, or under a prefix of a bucket."""

    store: ObjectStore
    name: str
    """Empty if only the directory or the prefix was given."""

    def __str__(self) -> str:
        if isinstance(self.store, FileStore):
            return str(self.store.root / self.name)
        return self.store.url + self.name

    def named_for(self, backup: AnyBackup) -> Location:
        """Return this location, with a name that sorts by time if it has none."""
        taken = datetime.fromtimestamp(backup.wall_us / 1e6, UTC)
        stamp = f"{taken:%Y%m%dT%H%M%S}.{taken.microsecond // 1_000:03}Z"
        return self._replace(name=self.name or f"raftlock-{stamp}.backup")

    def check_free(self) -> None:
        """Raise LocationError if something has this name."""
        if not self.name:
            return
        with _failures(self):
            if isinstance(self.store, FileStore):
                is_taken = os.path.lexists(str(self))
            else:
                is_taken = bool(self.store.hashes(self.name))
        if is_taken:
            raise LocationError(f"{self}: {_EXISTS}")

    def write(self, data: bytes) -> None:
        """Store a backup durably and atomically, unless the name is taken. Raise LocationError."""
        # Some versioned buckets accept a create-only put over an existing object.
        self.check_free()
        with _failures(self):
            # The result of the put is not used: one whose response was lost is repeated, and then
            # finds its own object.
            self.store.put_new(self.name, data)
            stored = self.store.hashes(self.name)
        if stored != {sha256_of(data)}:
            raise LocationError(f"{self}: something else was written there at the same time")

    def read(self) -> bytes:
        """Return what is stored, or its beginning if no backup is that large. Raise LocationError."""
        if not self.name:
            raise LocationError(f"{self}: give the name of one backup, not a directory or a prefix")
        with _failures(self):
            if isinstance(self.store, FileStore):
                # Unlike the store, this also reads a pipe, such as the output of a decryption.
                with (self.store.root / self.name).open("rb") as file:
                    return file.read(SIZE_MAX + 1)
            return self.store.read(self.name, size=SIZE_MAX + 1)


class Pipe:
    """Stdout for writing, and stdin for reading."""

    def __str__(self) -> str:
        return PIPE

    def named_for(self, _backup: AnyBackup) -> Pipe:
        """Return itself: it needs no name."""
        return self

    def check_free(self) -> None:
        """Raise BadStoreLocation unless stdout is redirected."""
        _check_redirected(sys.stdout, "stdout")

    def write(self, data: bytes) -> None:
        """Write a backup. Its checksum comes last, so no part of it verifies. Raise LocationError."""
        # Under PYTHONUNBUFFERED, sys.stdout.buffer may write only a part without an error.
        with _failures("stdout"), open(sys.stdout.fileno(), "wb", closefd=False) as file:
            file.write(data)

    def read(self) -> bytes:
        """Return stdin, or its beginning if no backup is that large. Raise as the other methods do."""
        _check_redirected(sys.stdin, "stdin")
        with _failures("stdin"):
            return sys.stdin.buffer.read(SIZE_MAX + 1)


def _check_redirected(stream: TextIO | None, name: str) -> None:
    if stream is None or stream.isatty():
        raise BadStoreLocation(f"a backup is binary: redirect {name} to a file or a pipe")


@contextmanager
def _failures(place: object) -> Iterator[None]:
    try:
        yield
    except FileNotFoundError as error:
        raise LocationError(f"{place}: it does not exist") from error
    except OSError as error:
        raise LocationError(f"{place}: {error.strerror or error}") from error
    except (StoreRefused, StoreUnavailable) as error:
        raise LocationError(str(error)) from error


def is_url(text: str) -> bool:
    """Return whether the text is meant as a URL, so that a mistyped one never becomes a file."""
    return _URL.match(text) is not None


def locate(text: str, *, endpoint: str | None = None, region: str | None = None) -> Location | Pipe:
    """Parse a path, an S3 URL or "-". Raise BadStoreLocation or LocationError."""
    if text == PIPE:
        return Pipe()
    if is_url(text):
        return _in_bucket(text.strip(), endpoint, region)
    path = Path(text).absolute()
    if text.endswith("/") or path.is_dir():
        return Location(FileStore(path, private=True), "")
    return Location(FileStore(path.parent, private=True), path.name)


def _in_bucket(url: str, endpoint: str | None, region: str | None) -> Location:
    if not re.match(r"(?i)s3://[^/]", url):
        raise BadStoreLocation(
            "use a file name or s3://BUCKET/KEY, and give a store's own URL as --s3-endpoint"
        )
    place = parse_place(url)
    key = place.prefix if url.endswith("/") else place.prefix.removesuffix("/")
    prefix, _, name = key.rpartition("/")
    try:
        from raftlock.audit.stores.s3 import open_tier
    except ModuleNotFoundError as error:
        raise LocationError("S3 needs boto3: pip install 'raftlock[audit]'") from error
    try:
        store = open_tier(f"s3://{place.bucket}/{prefix}", endpoint=endpoint, region=region)
    except StoreRefused as error:
        raise LocationError(f"{url}: {error}") from error
    return Location(store, name)
