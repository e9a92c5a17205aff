"""A JSON Lines record of finished seeds, by source hash and profile, so that a long run can resume."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any


class Ledger:
    """The seeds that are finished for one source hash and profile."""

    def __init__(self, path: Path, *, source: str, profile: str) -> None:
        self._path = path
        self._key = (source, profile)
        self._truncate_partial_line()
        self.done: dict[int, dict[str, Any]] = {}
        """Each finished seed's record."""
        for line in self._lines():
            if (line["source"], line["profile"]) == self._key:
                self.done[line["seed"]] = line

    def _lines(self) -> Iterator[dict[str, Any]]:
        if not self._path.exists():
            return
        with self._path.open() as file:
            for number, text in enumerate(file, 1):
                try:
                    line = json.loads(text)
                    complete = {"source", "profile", "seed", "failure", "situations"} <= set(line)
                except ValueError, TypeError:
                    complete = False
                if not complete:
                    raise SystemExit(
                        f"{self._path}, line {number}: not a record written by --resume; use a different file"
                    )
                yield line

    def _truncate_partial_line(self) -> None:
        """Truncate a partial last line that an interrupted run left."""
        if self._path.exists():
            data = self._path.read_bytes()
            whole = data.rfind(b"\n") + 1
            if whole < len(data):
                with self._path.open("r+b") as file:
                    file.truncate(whole)

    def add(self, line: dict[str, Any]) -> None:
        """Append a seed's record immediately, as one complete line."""
        source, profile = self._key
        line = {"source": source, "profile": profile, **line}
        self.done[line["seed"]] = line
        with self._path.open("a") as file:
            file.write(json.dumps(line, separators=(",", ":")) + "\n")
