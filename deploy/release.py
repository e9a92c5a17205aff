"""`make dist`: build the packages for Python, Node.js, Go, Java and Helm into dist/."""

import json
import re
import shutil
import stat
import subprocess
import sys
import tempfile
import tomllib
import zipfile
from pathlib import Path
from xml.etree import ElementTree

import yaml

from deploy.engine import ROOT, say

NPM_PACKAGE = "wire/clients/javascript"
GO_MODULE = "wire/clients/go"
JAVA_LIBRARY = "wire/clients/java"
CHART = "deploy/helm/raftlock"
HELM = Path(sys.executable).with_name("helm")
JAVAC = Path(sys.prefix, "jdk/bin/javac")
"""The JDK of `make toolchains`, so that the jar does not depend on the machine's own."""
VERSION = re.compile(r"(0|[1-9]\d*)(\.(0|[1-9]\d*)){2}")
"""X.Y.Z, which PyPI, npm and Helm spell alike. They differ on pre-releases."""


class CannotBuild(Exception):
    """The packages cannot be built; the message says why."""


def release_version(root: Path) -> str:
    """Return the version that all manifests under `root` state. Raise CannotBuild if they differ."""
    project = tomllib.loads((root / "pyproject.toml").read_text())["project"]
    package = json.loads((root / NPM_PACKAGE / "package.json").read_text())
    lock = json.loads((root / NPM_PACKAGE / "package-lock.json").read_text())
    pom = ElementTree.parse(root / JAVA_LIBRARY / "pom.xml")
    chart = yaml.safe_load((root / CHART / "Chart.yaml").read_text())
    version: str = project["version"]
    if not VERSION.fullmatch(version):
        raise CannotBuild(f"the version in pyproject.toml must have the form X.Y.Z, not {version}")
    others = {
        f"{NPM_PACKAGE}/package.json: version": package["version"],
        f"{NPM_PACKAGE}/package-lock.json: version": lock["version"],
        f'{NPM_PACKAGE}/package-lock.json: packages[""].version': lock["packages"][""]["version"],
        f"{JAVA_LIBRARY}/pom.xml: version": pom.findtext("{*}version"),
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


def build(source: Path, to: Path, version: str) -> None:
    """Build all packages from `source`, a copy that may be changed."""
    run(sys.executable, "-m", "hatchling", "build", "--directory", to, cwd=source)
    for folder in (NPM_PACKAGE, GO_MODULE, CHART):
        shutil.copy(source / "LICENSE", source / folder)
    run("npm", "pack", "--ignore-scripts", "--pack-destination", to, cwd=source / NPM_PACKAGE)
    run(HELM, "package", CHART, "--destination", to, cwd=source)
    module = f"raftlock-go-{version}"
    write_zip(to / f"{module}.zip", files_of(source / GO_MODULE, prefix=f"{module}/"))
    build_java(source, to, version)


def build_java(source: Path, to: Path, version: str) -> None:
    """Build the jar, the jar of its sources and the POM, named as in a Maven repository."""
    library, name = source / JAVA_LIBRARY, f"raftlock-client-{version}"
    code, classes = library / "src/main/java", library / "classes"
    flags = ("--release", "17", "-g", "-parameters", "--module-version", version)
    run(JAVAC, *flags, "-d", classes, *sorted(code.rglob("*.java")), cwd=library)
    # Readers of a jar as a stream find the manifest only if it comes first.
    about = {
        "META-INF/MANIFEST.MF": f"Manifest-Version: 1.0\nImplementation-Version: {version}\n".encode(),
        "META-INF/LICENSE": (source / "LICENSE").read_bytes(),
    }
    write_zip(to / f"{name}.jar", about | files_of(classes))
    write_zip(to / f"{name}-sources.jar", about | files_of(code))
    shutil.copy(library / "pom.xml", to / f"{name}.pom")


def files_of(folder: Path, prefix: str = "") -> dict[str, bytes]:
    """Return the files below a folder, sorted by their names in an archive."""
    paths = filter(Path.is_file, sorted(folder.rglob("*")))
    return {f"{prefix}{path.relative_to(folder)}": path.read_bytes() for path in paths}


def write_zip(path: Path, files: dict[str, bytes]) -> None:
    """Write an archive with fixed dates and modes, so that the same files give the same bytes."""
    with zipfile.ZipFile(path, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name, date_time=(2020, 1, 1, 0, 0, 0))
            entry.external_attr = (stat.S_IFREG | 0o644) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)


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
    """Replace the packages in dist/, once all are built."""
    dist = ROOT / "dist"
    with tempfile.TemporaryDirectory() as scratch:
        source, built = Path(scratch, "source"), Path(scratch, "built")
        try:
            version = release_version(ROOT)
            copy_tracked_files(ROOT, source)
            build(source, built, version)
        except CannotBuild as error:
            sys.exit(f"make dist: {error}")
        dist.mkdir(exist_ok=True)
        for old in dist.glob("raftlock-*"):
            if old.suffix in {".whl", ".gz", ".tgz", ".zip", ".jar", ".pom"}:
                old.unlink()
        for package in sorted(built.iterdir()):
            shutil.move(package, dist)
            say(f"dist/{package.name}")


if __name__ == "__main__":
    main()
