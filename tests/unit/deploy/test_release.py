"""What `make dist` refuses to build, and what it leaves out."""

import shutil

import pytest

from deploy.engine import ROOT
from deploy.release import (
    CHART,
    JAVA_LIBRARY,
    NPM_PACKAGE,
    CannotBuild,
    copy_tracked_files,
    release_version,
    run,
)

OTHERS = (
    f"{NPM_PACKAGE}/package.json",
    f"{NPM_PACKAGE}/package-lock.json",
    f"{JAVA_LIBRARY}/pom.xml",
    f"{CHART}/Chart.yaml",
)


def manifests_with(folder, changed, version):
    """Copy the manifests, with another version in one of them."""
    for name in ("pyproject.toml", *OTHERS):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / name)
    path = folder / changed
    path.write_text(path.read_text().replace(release_version(ROOT), version))
    return folder


@pytest.mark.parametrize("name", OTHERS)
def test_a_manifest_with_another_version_is_named(name, tmp_path):
    with pytest.raises(CannotBuild, match=rf"{name}: version is 99\.0\.0"):
        release_version(manifests_with(tmp_path, name, "99.0.0"))


def test_a_version_that_the_registries_spell_differently_is_refused(tmp_path):
    with pytest.raises(CannotBuild, match=r"X\.Y\.Z, not 1\.0\.0rc1"):
        release_version(manifests_with(tmp_path, "pyproject.toml", "1.0.0rc1"))


def test_untracked_files_are_left_out_and_named(tmp_path, capsys):
    checkout = tmp_path / "checkout"
    checkout.mkdir()
    for name in ("code.py", "admin.key"):
        (checkout / name).write_text(name)
    run("git", "init", cwd=checkout)
    run("git", "add", "code.py", cwd=checkout)

    copy_tracked_files(checkout, tmp_path / "copy")

    assert [path.name for path in (tmp_path / "copy").iterdir()] == ["code.py"]
    assert "admin.key" in capsys.readouterr().out
