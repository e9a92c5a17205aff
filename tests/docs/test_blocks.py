"""Every `python` and `sh` block of the manual runs on a cluster, unless a comment before it says why not."""

import ast
import asyncio
import contextlib
import inspect
import io
import os
import re
import subprocess
import sys
import time
from dataclasses import dataclass
from itertools import zip_longest
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftlock.admin.replay import CannotRestore, Moment, Replay
from raftlock.client import Client
from tests.e2e.conftest import Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("blocks")]
ROOT = Path(__file__).resolve().parents[2]
BIN = Path(sys.executable).parent
RUN = ("python", "sh")
EXCERPT = "# docs/examples/"
EXEMPTION = re.compile(r"<!-- not run: .+ -->\s*\Z")


@dataclass(frozen=True, slots=True, kw_only=True)
class Block:
    """One block of a document."""

    document: str
    line: int
    language: str
    text: str
    expected: str | None
    """What a `text` block right behind it says of its output."""
    is_exempt: bool
    """Whether a comment `<!-- not run: reason -->` stands before it."""


def blocks_of(document: str, source: str) -> list[Block]:
    """Return all fenced blocks, in order."""
    found: list[Block] = []
    fences = re.finditer(r"^```(\w*)\n(.*?)^```$", source, re.MULTILINE | re.DOTALL)
    matches = list(fences)
    for match, after in zip_longest(matches, matches[1:]):
        between = "" if after is None else source[match.end() : after.start()]
        belongs = after is not None and after[1] == "text" and not between.strip()
        found.append(
            Block(
                document=document,
                line=source.count("\n", 0, match.start()) + 1,
                language=match[1],
                text=match[2],
                expected=after[2] if belongs and after is not None else None,
                is_exempt=EXEMPTION.search(source, 0, match.start()) is not None,
            )
        )
    return found


DOCUMENTS = [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md"))]
BLOCKS = [
    block
    for path in DOCUMENTS
    for block in blocks_of(str(path.relative_to(ROOT)), path.read_text())
    if block.language in RUN and not block.is_exempt
]


def without_numbers(text: str) -> str:
    """Return output with tokens made equal: they differ from run to run."""
    return re.sub(r"\d{10,}", "TOKEN", text).strip()


def on_cluster(text: str, cluster: Cluster) -> str:
    """Replace the addresses of `make cluster` by those of the test's cluster."""
    for node_id in cluster.ids:
        text = text.replace(f"127.0.0.1:{7400 + node_id}", cluster.endpoint(node_id))
        text = text.replace(f"127.0.0.1:{7440 + node_id}", cluster.redis(node_id))
        text = text.replace(
            f"127.0.0.1:{7420 + node_id}", cluster.http(node_id).removeprefix("http://")
        )
    return text


def run_shell(block: Block, cluster: Cluster, folder: Path) -> str:
    """Run a block as a person would who has raftlock on the PATH. Return what it printed."""
    environment = {
        **os.environ,
        "PATH": f"{BIN}:{os.environ['PATH']}",
        "RAFTLOCK_DATA_DIR": str(cluster.folder / "node-1"),
    }
    script = "set -eu\n" + on_cluster(block.text, cluster).replace(".venv/bin/", "")
    done = subprocess.run(
        ["sh", "-c", script],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def run_python(block: Block, cluster: Cluster) -> str:
    """Run a block; `await` may stand at its top level. Return what it printed."""
    text = on_cluster(block.text, cluster)
    code = compile(
        text, f"{block.document}:{block.line}", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    )
    is_async = bool(code.co_flags & inspect.CO_COROUTINE)
    names: dict[str, Any] = {
        "order": SimpleNamespace(),
        "charge": charge_async if is_async else charge,
    }
    printed = io.StringIO()
    with contextlib.redirect_stdout(printed):
        ran = eval(code, names)  # the block's own text
        if is_async:
            asyncio.run(ran)
    return printed.getvalue()


def charge(order: object, *, fencing_token: int) -> None:
    """Stand for what the reader does under the lock."""
    assert fencing_token > 0


async def charge_async(order: object, *, fencing_token: int) -> None:
    """Stand for what the reader does under the lock."""
    charge(order, fencing_token=fencing_token)


@pytest.fixture(scope="module")
def used_cluster(shared_cluster: Cluster) -> Cluster:
    """A cluster that has been used, and has written it down: the documents ask for what was at index 5."""
    with Client(shared_cluster.endpoints) as client:
        for number in range(5):
            with client.lock(f"earlier:{number}"):
                pass
    until = time.monotonic() + 60
    while not was_at(Moment(index=5), shared_cluster.folder / "node-1"):
        assert time.monotonic() < until, "node 1 has no record of index 5"
        time.sleep(0.05)
    while shared_cluster.get(1, "/readyz")[0] != 200:
        assert time.monotonic() < until, "node 1 has not opened its Redis port"
        time.sleep(0.05)
    return shared_cluster


def was_at(moment: Moment, data: Path) -> bool:
    """Return whether a node's directory tells what its table was."""
    past = Replay(data)
    try:
        past.begin(moment)
        past.go_to(moment)
    except CannotRestore:
        return False
    return True


@pytest.mark.parametrize("block", BLOCKS, ids=lambda b: f"{b.document}:{b.line}")
def test_code_block_runs_and_prints_the_documented_output(
    block: Block, used_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A block of an example stands in the example; any other runs without an error and prints what is shown."""
    if block.text.startswith(EXCERPT):
        head, _, excerpt = block.text.partition("\n")
        assert excerpt in (ROOT / head.removeprefix("# ")).read_text()
        return
    monkeypatch.setenv("RAFTLOCK_ENDPOINTS", ",".join(used_cluster.endpoints))
    printed = (
        run_shell(block, used_cluster, tmp_path)
        if block.language == "sh"
        else run_python(block, used_cluster)
    )

    if block.expected is not None:
        assert without_numbers(printed) == without_numbers(block.expected)


def test_a_document_may_have_no_block() -> None:
    """A document of words alone has no blocks."""
    assert blocks_of("d", "words\n") == []


def test_the_blocks_are_found() -> None:
    """Blocks, their languages, and the output that belongs to them are told apart."""
    source = "a\n```sh\nx\n```\n\n```text\nout\n```\nb\n```python\ny\n```\nc\n```text\nno\n```\n"

    assert [(b.line, b.language, b.text, b.expected) for b in blocks_of("d", source)] == [
        (2, "sh", "x\n", "out\n"),
        (6, "text", "out\n", None),
        (10, "python", "y\n", None),
        (14, "text", "no\n", None),
    ]
