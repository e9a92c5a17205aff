"""Reads the grants of a run from the nodes' audit logs."""

import math
import subprocess
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec

from bench.http_load.tiers import RAFTLOCK
from bench.report.results import BenchError

type Row = dict[str, Any]


@dataclass(slots=True)
class Grant:
    """A grant as the audit log has it. Times are seconds since the run began."""

    principal: str
    owner: str
    expired_s: float = math.inf
    released_by: str | None = None


@dataclass(slots=True)
class Audited:
    """What the audit logs of all shards say."""

    grants: dict[tuple[str, int], Grant] = field(default_factory=dict)
    """By name and token."""
    refusals: set[tuple[str, str]] = field(default_factory=set)
    """The name and principal of each acquire that found the lock held."""
    overlaps: list[str] = field(default_factory=list)
    """Names that were granted while they had a holder."""
    entries: Counter[int] = field(default_factory=Counter)
    """Log entries by second."""


def rows_in(folders: Sequence[Path]) -> Iterator[Row]:
    """Yield the records in these data directories, each once."""
    command = [*RAFTLOCK, "audit", "query", "--format", "jsonl"]
    command += [f"--data={folder}" for folder in folders]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as query:
        assert query.stdout is not None
        yield from map(msgspec.json.decode, query.stdout)
    if query.returncode:
        raise BenchError(f"raftlock audit query exited with {query.returncode}")


def audited(rows: Iterable[Row], began_unix_s: float) -> Audited:
    """Follow each name from grant to grant."""
    found, holders, indexes = Audited(), set[str](), dict[int, int]()
    for row in rows:
        at_s = datetime.fromisoformat(row["time"]).timestamp() - began_unix_s
        found.entries[math.floor(at_s)] += row["index"] - indexes.get(row["shard"], 0)
        indexes[row["shard"]] = row["index"]
        name, token = row.get("resource", ""), row.get("token", 0)
        match row["operation"], row["status"]:
            case "acquire", "OK" if not row.get("repeated"):
                found.grants[name, token] = Grant(row["principal"], row["owner"])
                if name in holders:
                    found.overlaps.append(name)
                holders.add(name)
            case "acquire", "HELD":
                found.refusals.add((name, row["principal"]))
            case "release" | "expire" | "end" as operation, "OK":
                holders.discard(name)
                if (grant := found.grants.get((name, token))) and operation == "release":
                    grant.released_by = row["principal"]
                elif grant:
                    grant.expired_s = at_s
    return found
