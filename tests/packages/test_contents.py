"""Each package has its files, metadata, licence and README, and nothing else."""

import json
import re
import zipfile

import pytest
import yaml
from packaging.metadata import Metadata

from deploy.engine import ROOT
from deploy.release import CHART, NPM_PACKAGE
from tests.packages.kit import (
    CHART_ARCHIVE,
    NPM_TARBALL,
    SDIST,
    VERSION,
    WHEEL,
    files_of_tar,
    tracked,
)

LICENCE = (ROOT / "LICENSE").read_bytes()
DIST_INFO = f"raftlock-{VERSION}.dist-info"
RELATIVE_LINK = re.compile(
    r"""(?:\]\(|^\[.+\]: |\b(?:src|href)=["'])(?!https://|#).*""", re.MULTILINE
)


@pytest.fixture(scope="module")
def wheel():
    with zipfile.ZipFile(WHEEL) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def test_the_wheel_has_the_code_with_its_templates_and_static_files(wheel):
    code = {f"raftlock/{name}" for name in tracked("raftlock") if not name.endswith(".md")}
    code |= {f"raftlock_wire/{name}" for name in tracked("wire/raftlock_wire")}

    assert {name for name in wheel if not name.startswith(DIST_INFO)} == code
    assert wheel[f"{DIST_INFO}/licenses/LICENSE"] == LICENCE


def test_the_sdist_has_the_repository_and_the_same_metadata(wheel):
    files = files_of_tar(SDIST)
    repository = {name for name in tracked(".") if not name.startswith((".ci/", ".pre-commit"))}

    assert set(files) == {*repository, "PKG-INFO"}
    assert files["PKG-INFO"] == wheel[f"{DIST_INFO}/METADATA"]


def test_the_python_metadata_is_valid(wheel):
    metadata = Metadata.from_email(wheel[f"{DIST_INFO}/METADATA"], validate=True)

    assert (str(metadata.version), metadata.license_expression) == (VERSION, "Apache-2.0")
    assert {need.name for need in metadata.requires_dist if not need.marker} == {
        "msgpack",
        "msgspec",
        "click",
    }
    assert metadata.description_content_type == "text/markdown"
    assert RELATIVE_LINK.findall(metadata.description) == []


def test_the_npm_package_has_the_code_and_types_and_may_be_published():
    files = files_of_tar(NPM_TARBALL)
    code = {name for name in tracked(NPM_PACKAGE) if name.startswith(("src/", "types/"))}
    package = json.loads(files["package.json"])

    assert set(files) == {*code, "package.json", "README.md", "LICENSE"}
    assert (package["version"], package["license"], files["LICENSE"]) == (
        VERSION,
        "Apache-2.0",
        LICENCE,
    )
    assert "private" not in package
    assert RELATIVE_LINK.findall(files["README.md"].decode()) == []


def test_the_chart_has_its_files():
    files = files_of_tar(CHART_ARCHIVE)
    chart = yaml.safe_load(files["Chart.yaml"])

    assert set(files) == {*tracked(CHART), "LICENSE"}
    assert (chart["version"], chart["appVersion"], files["LICENSE"]) == (VERSION, VERSION, LICENCE)
    assert RELATIVE_LINK.findall(files["README.md"].decode()) == []
