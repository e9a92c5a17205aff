"""Builds and runs the load generator in `client/`. A Python client would take most of the CPU."""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.harness.process import DIE_WITH_PARENT
from bench.report.options import UsageError
from bench.report.results import BenchError

GO = Path(sys.prefix) / "go" / "go"
"""Where `make go` puts a `go` command that finds etcd's client."""
SOURCE = Path(__file__).with_name("client")
LINE_SIZE_MAX = 256 << 20
"""A result has the latency of every operation."""
GC_PERCENT = "800"
"""Rare collections leave more CPU time to the servers."""

type Result = dict[str, Any]


class Load:
    """One running load."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    async def read(self) -> Any:
        """Return its next line. Raise BenchError if it has failed."""
        assert self._process.stdout is not None
        assert self._process.stderr is not None
        if line := await self._process.stdout.readline():
            return json.loads(line)
        why = (await self._process.stderr.read()).decode(errors="replace").strip()
        raise BenchError(f"the Go client failed: {why}")

    def stop(self) -> None:
        """Ask it to finish, and to print its result."""
        assert self._process.stdin is not None
        self._process.stdin.close()


@dataclass(frozen=True, slots=True)
class GoClient:
    program: Path

    @contextlib.asynccontextmanager
    async def run(
        self, addresses: Sequence[str], load: str, **flags: object
    ) -> AsyncIterator[Load]:
        """Run a load for the duration of the block. `flags` are those of main.go."""
        given = {"endpoints": ",".join(addresses), "load": load, **flags}
        process = await asyncio.create_subprocess_exec(
            *DIE_WITH_PARENT, self.program, *(f"-{name}={value}" for name, value in given.items()),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            env={**os.environ, "GOGC": GC_PERCENT}, limit=LINE_SIZE_MAX,
        )  # fmt: skip
        try:
            yield Load(process)
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.communicate()


@contextlib.contextmanager
def built(go: Path) -> Iterator[GoClient]:
    """Build the client into a temporary directory. Raise UsageError if there is no Go."""
    if not go.is_file():
        raise UsageError(f"Go and etcd's client are not installed (make go): there is no {go}")
    with tempfile.TemporaryDirectory(prefix="raftlock-bench-go-") as folder:
        program = Path(folder) / "client"
        command: list[str | Path] = [go, "build", "-o", program, *SOURCE.glob("*.go")]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise BenchError(f"the Go client does not build:\n{done.stderr}")
        yield GoClient(program)
