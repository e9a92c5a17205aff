"""A real S3-compatible store on this machine, for tests and benchmarks.

An external program runs the store. This module invokes it, and chooses the ports and the keys.
"""

import os
import subprocess
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from socket import socket
from typing import Any, Literal

import boto3

SERVER = "RAFTLOCK_TEST_S3"
"""The variable that names the control program, or the URL of a running store.

The program is called as `PROGRAM start|pause|resume|stop FOLDER`, with the first of ten ports in
S3_PORT and the length of a lifecycle day, in seconds, in S3_DAY. The store must accept KEYS. A URL
is enough for tests that do not pause the store.
"""
KEYS: Mapping[str, str] = {
    "AWS_ACCESS_KEY_ID": "raftlock",
    "AWS_SECRET_ACCESS_KEY": "raftlock-secret",
}
REGION = "us-east-1"
DAY_S = 86_400
PORTS = 10
ANSWER_S = 280.0
"""The control program's timeout. It is long because the first start may install packages."""

type Verb = Literal["start", "pause", "resume", "stop"]


class S3Store:
    """A store with its control program, folder and ports."""

    def __init__(self, program: str | Path, folder: Path) -> None:
        """Choose ports. Raise OSError if there are not ten consecutive free ones."""
        self._program, self._folder = program, folder
        self._port = ports_in_a_row()
        self.endpoint = f"http://127.0.0.1:{self._port}"

    def do(self, verb: Verb) -> None:
        """Start, pause, resume or stop the store.

        Raise OSError with the program's message if that fails.
        """
        if runs_already(str(self._program)):
            raise OSError(f"{self._program} runs already: {SERVER} must name a program here")
        try:
            done = subprocess.run(
                [self._program, verb, self._folder],
                env={**os.environ, "S3_PORT": str(self._port), "S3_DAY": str(DAY_S)},
                capture_output=True, text=True, check=False, timeout=ANSWER_S,
            )  # fmt: skip
        except subprocess.TimeoutExpired as error:
            raise OSError(f"{self._program} {verb}: nothing within {ANSWER_S:g} s") from error
        if done.returncode:
            raise OSError(f"{self._program} {verb}: {done.stderr.strip()}")

    def client(self) -> Any:
        """Return a boto3 client for the store."""
        return client_of(self.endpoint)


def runs_already(named: str) -> bool:
    """Return whether the value of SERVER is a URL rather than a program."""
    return named.startswith(("http://", "https://"))


def client_of(endpoint: str) -> Any:
    """Return a boto3 client for the store at `endpoint`."""
    return boto3.client(
        "s3", endpoint_url=endpoint, region_name=REGION,
        aws_access_key_id=KEYS["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=KEYS["AWS_SECRET_ACCESS_KEY"],
    )  # fmt: skip


def audit_settings(url: str, endpoint: str) -> dict[str, str]:
    """Return the environment variables that point nodes and commands at an audit store."""
    where = {"TIER": url, "ENDPOINT": endpoint, "REGION": REGION}
    return {**{f"RAFTLOCK_AUDIT_{name}": value for name, value in where.items()}, **KEYS}


def ports_in_a_row() -> int:
    """Return the first of ten consecutive free ports. Raise OSError if there are none."""
    for first in range(20_000 + os.getpid() % 500 * 20, 32_000, PORTS):
        with ExitStack() as stack:
            try:
                for port in range(first, first + PORTS):
                    stack.enter_context(socket()).bind(("127.0.0.1", port))
            except OSError:
                continue
            return first
    raise OSError("no ten free ports in a row from 20000 to 32000")
