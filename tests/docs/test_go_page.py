"""The Go page's example, installed as the page says, runs on a cluster."""

import shlex
import shutil
import subprocess

import pytest

from tests import tools
from tests.docs.test_blocks import ROOT, blocks_of, on_cluster, without_numbers

pytestmark = pytest.mark.e2e


def test_example_prints_its_token(shared_cluster, tmp_path):
    blocks = {b.language: b for b in blocks_of("go.md", (ROOT / "docs" / "go.md").read_text())}
    (tmp_path / "main.go").write_text(on_cluster(blocks["go"].text, shared_cluster))
    shutil.copytree(ROOT / "wire" / "clients" / "go", tmp_path / "third_party" / "raftlock")

    def go(*arguments):
        return subprocess.check_output([tools.go(), *arguments], cwd=tmp_path, text=True)

    go("mod", "init", "shop")
    go(*shlex.split(blocks["console"].text.removeprefix("$ go ")))

    assert without_numbers(go("run", ".")) == without_numbers(blocks["go"].expected)
    assert "func (c *Client) WithLock(" in go("doc", "-all", "raftlock")
