"""Each package has its files, metadata, licence and README, and nothing else."""

import json
import re

import pytest
import yaml
from packaging.metadata import Metadata

from deploy.engine import ROOT
from deploy.release import (
    CHART,
    GO_MODULE,
    JAVA_LIBRARY,
    NPM_PACKAGE,
    build_java,
    copy_tracked_files,
)
from tests.packages.kit import (
    CHART_ARCHIVE,
    GO_ARCHIVE,
    JAR,
    NPM_TARBALL,
    POM,
    SDIST,
    SOURCES_JAR,
    VERSION,
    WHEEL,
    files_of_tar,
    files_of_zip,
    tracked,
)

LICENCE = (ROOT / "LICENSE").read_bytes()
DIST_INFO = f"raftlock-{VERSION}.dist-info"
RELATIVE_LINK = re.compile(
    r"""(?:\]\(|^\[.+\]: |\b(?:src|href)=["'])(?!https://|#).*""", re.MULTILINE
)


@pytest.fixture(scope="module")
def wheel():
    return files_of_zip(WHEEL)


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


def test_the_go_archive_has_the_module():
    names = {*tracked(GO_MODULE), "LICENSE"}

    assert set(files_of_zip(GO_ARCHIVE)) == {f"{GO_ARCHIVE.stem}/{name}" for name in names}


def test_the_jars_have_the_library_without_its_tests():
    jar, sources = files_of_zip(JAR), files_of_zip(SOURCES_JAR)
    about, code = (
        {"META-INF/MANIFEST.MF", "META-INF/LICENSE"},
        tracked(f"{JAVA_LIBRARY}/src/main/java"),
    )

    assert set(sources) == about | code
    assert {re.sub(r"(\$.*)?\.class$", ".java", name) for name in jar} == about | code
    assert jar["META-INF/LICENSE"] == LICENCE


def test_another_build_of_the_jars_gives_the_same_bytes(tmp_path):
    copy_tracked_files(ROOT, tmp_path / "source")

    build_java(tmp_path / "source", tmp_path, VERSION)

    for package in (JAR, SOURCES_JAR, POM):
        assert (tmp_path / package.name).read_bytes() == package.read_bytes()


def test_the_chart_has_its_files():
    files = files_of_tar(CHART_ARCHIVE)
    chart = yaml.safe_load(files["Chart.yaml"])

    assert set(files) == {*tracked(CHART), "LICENSE"}
    assert (chart["version"], chart["appVersion"], files["LICENSE"]) == (VERSION, VERSION, LICENCE)
    assert RELATIVE_LINK.findall(files["README.md"].decode()) == []
