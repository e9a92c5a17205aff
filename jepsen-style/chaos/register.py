"""The guarded resource: a register in a file that takes only growing tokens, as a real one behind locks should.

Each holder reads the value, adds one, and writes it back with its token. The register fences, so of two holders at once
the older one is refused and no update is lost. That refusal is the evidence: it is right only for a holder that has lost
its lock, and one that still counts on it says so in the journal. Holders that share a token lose an update instead.

Readers that share a lock have different tokens, so a read is refused only after a later write (P5).
"""

import contextlib
import fcntl
import json
import os
from collections.abc import Container, Iterator
from pathlib import Path
from typing import NamedTuple

LINE_SIZE_MAX = 256


class StaleToken(Exception):
    """The register has seen a larger token: the lock is not this client's any more."""


class _Last(NamedTuple):
    """A register's state, which each line of its journal has in full."""

    largest: int
    """The largest token that has read or written."""
    written: int
    """The token of the last write."""
    value: int


class Register:
    """One register and its journal: a line for each write that was taken, and for each token that read it first."""

    def __init__(self, path: Path) -> None:
        self._path = path

    @contextlib.contextmanager
    def _locked(self) -> Iterator[int]:
        fd = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX)
            yield fd
        finally:
            os.close(fd)

    def read(self, token: int) -> int:
        """Return the value. Raise StaleToken for a token below the last write's; a reader's token counts as seen."""
        with self._locked() as fd:
            last = self._last(fd)
            if token < last.written:
                raise StaleToken(f"token {token} is below {last.written}")
            if token > last.largest:
                _append(fd, token=token, written=last.written, read=last.value)
            return last.value

    def write(self, token: int, value: int) -> None:
        """Set the value. Raise StaleToken for a token below the largest seen."""
        with self._locked() as fd:
            if token < (largest := self._last(fd).largest):
                raise StaleToken(f"token {token} is below {largest}")
            _append(fd, token=token, value=value)

    def note_refused_holder(self, token: int) -> None:
        """Record that a token was refused although its holder still counted on the lock afterwards."""
        with self._locked() as fd:
            last = self._last(fd)
            _append(fd, token=last.largest, written=last.written, read=last.value, refused=token)

    @staticmethod
    def _last(fd: int) -> _Last:
        # The last line alone, so that a run does not get slower as the journal grows.
        tail = os.pread(fd, LINE_SIZE_MAX, max(0, os.fstat(fd).st_size - LINE_SIZE_MAX))
        last = json.loads(tail.splitlines()[-1]) if tail else {"token": 0, "value": 0}
        if "value" in last:
            return _Last(last["token"], last["token"], last["value"])
        return _Last(last["token"], last["written"], last["read"])

    def lines(self) -> list[dict[str, int]]:
        """Return the journal."""
        try:
            text = self._path.read_text()
        except FileNotFoundError:
            return []
        return [json.loads(line) for line in text.splitlines()]


def _append(fd: int, **line: int) -> None:
    os.write(fd, (json.dumps(line) + "\n").encode())


def register_path(folder: Path, name: str) -> Path:
    """Return the journal of the register that a lock guards."""
    return folder / f"register-{name.replace(':', '-').replace('/', '-')}"


def lost_updates(path: Path) -> list[str]:
    """Return what is wrong in a register's journal: every write adds one to the value before, and tokens never shrink."""
    problems: list[str] = []
    value = token = 0
    for number, line in enumerate(Register(path).lines(), 1):
        if line["token"] < token:
            problems.append(f"{path.name} line {number}: token {line['token']} after {token}")
        token = line["token"]
        if "value" in line:
            if line["value"] != value + 1:
                problems.append(f"{path.name} line {number}: {line['value']} written over {value}")
            value = line["value"]
    return problems


def refused_holders(path: Path, forced: Container[int]) -> list[str]:
    """Return each holder that met a later one at the register. `forced`: tokens that an administrator ended at once."""
    return [
        f"{path.name} line {number}: token {line['token']} was in use while {line['refused']} still held the lock"
        for number, line in enumerate(Register(path).lines(), 1)
        if "refused" in line and line["refused"] not in forced
    ]
