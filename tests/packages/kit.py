"""Where the packages are, and how their users' commands are run."""

import os
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

from deploy.engine import ROOT
from deploy.release import release_version
from tests.tools import unavailable

VERSION = release_version(ROOT)
WHEEL = ROOT / f"dist/raftlock-{VERSION}-py3-none-any.whl"
SDIST = ROOT / f"dist/raftlock-{VERSION}.tar.gz"
NPM_TARBALL = ROOT / f"dist/raftlock-client-{VERSION}.tgz"
GO_ARCHIVE = ROOT / f"dist/raftlock-go-{VERSION}.zip"
JAR = ROOT / f"dist/raftlock-client-{VERSION}.jar"
SOURCES_JAR = ROOT / f"dist/raftlock-client-{VERSION}-sources.jar"
POM = ROOT / f"dist/raftlock-client-{VERSION}.pom"
CHART_ARCHIVE = ROOT / f"dist/raftlock-{VERSION}.tgz"
THIS_PYTHON = "{}.{}".format(*sys.version_info)
HOLDING = re.compile(r"holding token \d+\n")
"""What each README's example prints."""


def user_environment(**variables):
    """Return an environment in which nothing can be imported from the checkout."""
    return {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | variables


def attempt(*command, cwd, **variables):
    """Run a command in `cwd`, with more environment variables."""
    environment = user_environment(**variables)
    return subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, check=False)  # fmt: skip


def run(*command, cwd, **variables):
    """Return the output of a command that must succeed."""
    done = attempt(*command, cwd=cwd, **variables)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def install(requirement, folder, python=THIS_PYTHON):
    """Install a Python package by its path into a new venv, and return the venv's bin/."""
    program = sys.executable if python == THIS_PYTHON else shutil.which(f"python{python}")
    if program is None or attempt(program, "-V", cwd=folder).returncode:
        unavailable(f"python{python} is not installed")
    run(program, "-m", "venv", "--without-pip", "venv", cwd=folder)
    programs = folder / "venv/bin"
    # The lock file only picks versions: what gets installed is up to the package's metadata.
    run(
        sys.executable, "-m", "pip", "--python", programs / "python", "install", "--no-compile",
        "--constraint", ROOT / "requirements.lock", requirement, cwd=folder,
    )  # fmt: skip
    return programs


def files_of_tar(path):
    """Return an archive's files by their names below its top folder."""
    with tarfile.open(path) as archive:
        return {
            member.name.partition("/")[2]: archive.extractfile(member).read()
            for member in archive
            if member.isfile()
        }


def files_of_zip(path):
    """Return an archive's files by their names."""
    with zipfile.ZipFile(path) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def tracked(folder):
    """Return the names of the files that git tracks in a folder of the checkout."""
    names = run("git", "ls-files", "-z", cwd=ROOT / folder).split("\0")
    return {name for name in names if Path(ROOT, folder, name).is_file()}


def example(readme, language):
    """Return a README's only code block in a language."""
    [code] = re.findall(rf"^```{language}\n(.*?)^```$", readme, re.MULTILINE | re.DOTALL)
    return code
