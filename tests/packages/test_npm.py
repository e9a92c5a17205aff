"""The npm tarball, in a project of its own."""

import json
import shutil

import pytest

from deploy.engine import ROOT
from deploy.release import NPM_PACKAGE
from tests.packages.kit import HOLDING, NPM_TARBALL, example, run

SOURCE = ROOT / NPM_PACKAGE


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """A folder with the package and TypeScript."""
    folder = tmp_path_factory.mktemp("npm")
    tools = json.loads((SOURCE / "package.json").read_text())["devDependencies"]
    (folder / "package.json").write_text(json.dumps({"type": "module", "devDependencies": tools}))
    flags = ("--prefer-offline", "--no-audit", "--no-fund", "--ignore-scripts")
    run("npm", "install", *flags, NPM_TARBALL, cwd=folder)
    return folder


def test_the_readme_example_takes_a_lock(project, endpoints):
    readme = (project / "node_modules/raftlock-client/README.md").read_text()
    (project / "example.js").write_text(example(readme, "js"))

    assert HOLDING.fullmatch(run("node", "example.js", cwd=project, **endpoints))


def test_a_typescript_program_compiles_against_the_installed_types(project):
    for name in ("usage.ts", "tsconfig.json"):
        shutil.copy(SOURCE / "test" / name, project)

    read = run(project / "node_modules/.bin/tsc", "--listFiles", cwd=project)

    assert "node_modules/raftlock-client/types/index.d.ts" in read
