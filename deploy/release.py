"""`make dist`: build the wheel, the sdist, the npm package and the Helm chart into dist/."""

import json
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import yaml

from deploy.engine import ROOT, say

NPM_PACKAGE = "wire/clients/javascript"
CHART = "deploy/helm/raftlock"
HELM = Path(sys.executable).with_name("helm")
VERSION = re.compile(r"(0|[1-9]\d*)(\.(0|[1-9]\d*)){2}")
"""X.Y.Z, which PyPI, npm and Helm spell alike. They differ on pre-releases."""


class CannotBuild(Exception):
    """The packages cannot be built; the message says why."""


def release_version(root: Path) -> str:
    """Return the version that all manifests under `root` state. Raise CannotBuild if they differ."""
    project = tomllib.loads((root / "pyproject.toml").read_text())["project"]
    package = json.loads((root / NPM_PACKAGE / "package.json").read_text())
    lock = json.loads((root / NPM_PACKAGE / "package-lock.json").read_text())
    chart = yaml.safe_load((root / CHART / "Chart.yaml").read_text())
    version: str = project["version"]
    if not VERSION.fullmatch(version):
        raise CannotBuild(f"the version in pyproject.toml must have the form X.Y.Z, not {version}")
    others = {
        f"{NPM_PACKAGE}/package.json: version": package["version"],
        f"{NPM_PACKAGE}/package-lock.json: version": lock["version"],
        f'{NPM_PACKAGE}/package-lock.json: packages[""].version': lock["packages"][""]["version"],
        f"{CHART}/Chart.yaml: version": chart["version"],
        f"{CHART}/Chart.yaml: appVersion": chart["appVersion"],
    }
    if wrong := [f"  {where} is {found}" for where, found in others.items() if found != version]:
        raise CannotBuild("\n".join([f"set these to {version}, as in pyproject.toml:", *wrong]))
    return version


def copy_tracked_files(root: Path, to: Path) -> None:
    """Copy what git tracks, as it is now, so that no stray key or data file can be published."""
    for name in filter(None, run("git", "ls-files", "-z", cwd=root).split("\0")):
        if (root / name).is_file():
            (to / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(root / name, to / name)
    for name in run("git", "ls-files", "--others", "--exclude-standard", cwd=root).splitlines():
        say(f"left out, because git does not track it: {name}")


def build(source: Path, to: Path) -> None:
    """Build the four packages from `source`, a copy that may be changed."""
    run(sys.executable, "-m", "hatchling", "build", "--directory", to, cwd=source)
    for folder in (NPM_PACKAGE, CHART):
        shutil.copy(source / "LICENSE", source / folder)
    run("npm", "pack", "--ignore-scripts", "--pack-destination", to, cwd=source / NPM_PACKAGE)
    run(HELM, "package", CHART, "--destination", to, cwd=source)


def run(*command: str | Path, cwd: Path) -> str:
    """Return a command's output. Raise CannotBuild if it is missing or fails."""
    try:
        done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise CannotBuild(f"{command[0]} is needed, and is not installed") from None
    if done.returncode:
        raise CannotBuild(f"`{' '.join(map(str, command))}` failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def main() -> None:
    """Replace the packages in dist/, once all four are built."""
    dist = ROOT / "dist"
    with tempfile.TemporaryDirectory() as scratch:
        source, built = Path(scratch, "source"), Path(scratch, "built")
        try:
            release_version(ROOT)
            copy_tracked_files(ROOT, source)
            build(source, built)
        except CannotBuild as error:
            sys.exit(f"make dist: {error}")
        dist.mkdir(exist_ok=True)
        for old in (*dist.glob("raftlock-*.whl"), *dist.glob("raftlock-*gz")):
            old.unlink()
        for package in sorted(built.iterdir()):
            shutil.move(package, dist)
            say(f"dist/{package.name}")


if __name__ == "__main__":
    main()
