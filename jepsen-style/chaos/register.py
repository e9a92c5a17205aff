"""The guarded resource: a register in a file that takes only growing tokens, as a real one behind locks should.

Each holder reads the value, adds one, and writes it back with its token. The register fences, so of two holders at once
the older one is refused and no update is lost. That refusal is the evidence: it is right only for a holder that has lost
its lock, and one that still counts on it says so in the journal. Holders that share a token lose an update instead.
"""

import contextlib
import fcntl
import json
import os
from collections.abc import Container, Iterator
from pathlib import Path

LINE_SIZE_MAX = 256


class StaleToken(Exception):
    """The register has seen a larger token: the lock is not this writer's any more."""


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
        """Return the value. Raise StaleToken for a token that is not the largest; a reader's token counts as seen."""
        with self._locked() as fd:
            return self._check(fd, token, note=True)

    def write(self, token: int, value: int) -> None:
        """Set the value. Raise StaleToken as `read` does."""
        with self._locked() as fd:
            self._check(fd, token, note=False)
            os.write(fd, (json.dumps({"token": token, "value": value}) + "\n").encode())

    def note_refused_holder(self, token: int) -> None:
        """Record that a token was refused although its holder still counted on the lock afterwards."""
        with self._locked() as fd:
            largest, value = self._last(fd)
            line = {"token": largest, "read": value, "refused": token}
            os.write(fd, (json.dumps(line) + "\n").encode())

    @staticmethod
    def _last(fd: int) -> tuple[int, int]:
        """Return the largest token so far, and the value."""
        # The last line alone: to read the whole journal each time made a run slower from minute to minute.
        tail = os.pread(fd, LINE_SIZE_MAX, max(0, os.fstat(fd).st_size - LINE_SIZE_MAX))
        last = json.loads(tail.splitlines()[-1]) if tail else {"token": 0, "value": 0}
        return last["token"], last.get("value", last.get("read", 0))

    def _check(self, fd: int, token: int, *, note: bool) -> int:
        largest, value = self._last(fd)
        if token < largest:
            raise StaleToken(f"token {token} is below {largest}")
        if note and token > largest:
            os.write(fd, (json.dumps({"token": token, "read": value}) + "\n").encode())
        return value

    def lines(self) -> list[dict[str, int]]:
        """Return the journal."""
        try:
            text = self._path.read_text()
        except FileNotFoundError:
            return []
        return [json.loads(line) for line in text.splitlines()]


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
