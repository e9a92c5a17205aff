"""Anchors: digests of manifests that are kept outside the store, so that a rewritten chain is noticed."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from raftlock.audit.shards import ShardLog
from raftlock.audit.stores.whole_file import whole_file

if TYPE_CHECKING:
    from raftlock.audit.shipping.verify import ArchiveReport

_ANCHOR = re.compile(
    r"(?P<digest>\S+)(?:\s+(?P<day>\d{4}-\d\d-\d\d))?(?:\s+shard (?P<shard>\d{1,2}) generation (?P<generation>\d{1,4}))?"
)

type LogId = tuple[int, int] | None
"""A log's shard and generation, or None if unsharded."""


class BadAnchorFile(Exception):
    """An anchor file is invalid, or cannot be read or written."""


def parse_digest(text: str) -> str | None:
    """Return a SHA-256 in lower-case hex, or None if the text is not one."""
    digest = text.strip().lower()
    return digest if re.fullmatch(r"[0-9a-f]{64}", digest) else None


class AnchorFile:
    """The digest of each log's newest manifest, kept where those who can write to the store cannot."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lines: dict[LogId, str] = {}

    def read(self, *, sharded: bool) -> dict[LogId, str]:
        """Return the saved digests, or none if the file does not exist. Raise BadAnchorFile."""
        try:
            text = self._path.read_text(encoding="utf-8-sig")
        except FileNotFoundError:
            return {}
        except OSError as error:
            raise BadAnchorFile(f"{self._path}: {error.strerror or error}") from error
        except UnicodeDecodeError as error:
            raise BadAnchorFile(f"{self._path} is not UTF-8 text") from error
        digests = {}
        # An empty file is one invalid line: a truncated anchor must not pass for a first run.
        for line in [line.strip() for line in text.splitlines() if line.strip()] or [""]:
            found = _ANCHOR.fullmatch(line)
            digest = found and parse_digest(found["digest"])
            log = (
                (int(found["shard"]), int(found["generation"]))
                if found and found["shard"]
                else None
            )
            if not digest or log in digests:
                problem = (
                    "contains no digest: write one into it, or use a file that does not exist yet"
                )
                raise BadAnchorFile(f"{self._path} {problem}")
            if sharded == (log is None):
                problem = "belongs to another store: a set of shards has a line for each shard"
                raise BadAnchorFile(f"{self._path} {problem}")
            digests[log], self._lines[log] = digest, line
        return digests

    def write(self, reports: Mapping[ShardLog | None, ArchiveReport]) -> None:
        """Atomically save each log's digest and the last day that it covers, keeping those of other logs.

        Raise BadAnchorFile.
        """
        for log, report in reports.items():
            where = "" if log is None else f" shard {log.shard} generation {log.generation}"
            self._lines[log_id(log)] = f"{report.digest} {report.closed_until}{where}"
        try:
            with whole_file(self._path) as file:
                file.write("".join(f"{line}\n" for line in self._lines.values()).encode())
        except OSError as error:
            raise BadAnchorFile(f"{self._path}: {error.strerror or error}") from error


def log_id(log: ShardLog | None) -> LogId:
    """Return what identifies a log in an anchor file."""
    return None if log is None else (log.shard, log.generation)
