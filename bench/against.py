"""`python -m bench against COMMIT`: what a change gives. The files as they are, beside the server of another commit.

Only the nodes differ: the load is this tree's for both, and without `--python` so are the interpreter and the libraries.
`against HEAD` without a change shows what the method itself gives.
"""

import argparse
import contextlib
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench import pairs

HELP = "what a change gives: this tree beside the server of another commit"
ROOT = Path(__file__).parents[1]


def commit_of(text: str) -> str:
    """Read a branch, a tag or the like as the commit that it names."""
    command = ["git", "rev-parse", "--short", "--verify", "--end-of-options", f"{text}^{{commit}}"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise argparse.ArgumentTypeError(f"{text} names no commit in {ROOT}")
    return done.stdout.strip()


def version_of(python: str) -> str:
    """Return what an interpreter calls itself, such as "Python 3.14.8". End with a message if it is none."""
    try:
        return subprocess.check_output([python, "--version"], text=True).strip()
    except (OSError, subprocess.CalledProcessError) as error:
        raise SystemExit(f"--python takes a venv's bin/python: {error}") from error


@contextlib.contextmanager
def source_of(commit: str) -> Iterator[Path]:
    """Give a folder with the server's source as a commit has it."""
    with tempfile.TemporaryDirectory(prefix="raftlock-against-") as folder:
        archive = subprocess.check_output(["git", "archive", commit, "raftlock", "wire"], cwd=ROOT)
        subprocess.run(["tar", "--extract", "--directory", folder], input=archive, check=True)
        yield Path(folder)


def running(source: Path) -> dict[str, str]:
    """Return the variables with which Python takes raftlock from a folder, and not from where it is started or installed."""
    return {"PYTHONPATH": f"{source}{os.pathsep}{source / 'wire'}", "PYTHONSAFEPATH": "1"}


def run(options: argparse.Namespace) -> int:
    """Measure, print the table, and write JSON. Return 1 if an answer was refused or wrong."""
    name, interpreter = options.commit, {}
    if options.python:
        interpreter = {"PYTHON": options.python}
        # The result says which one it was, and not where it lay.
        options.python = version_of(options.python)
        name += f" on {options.python}"
    with source_of(options.commit) as source:
        return pairs.report({"here": running(ROOT), name: running(source) | interpreter}, options)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    parser.add_argument("commit", type=commit_of, metavar="COMMIT", help="such as HEAD or main~3")
    parser.add_argument("--python", help="another venv's bin/python, for the commit's nodes")
    pairs.add_options(parser, rounds=4, slices=10)
