"""Argument types and options that several commands share."""

import argparse
import os
from collections.abc import Collection
from pathlib import Path

from raftlock.client import arguments


def add_seconds(parser: argparse.ArgumentParser, default: float) -> None:
    parser.add_argument("--seconds", type=positive, default=default, help="per measurement")


def add_endpoints(parser: argparse.ArgumentParser) -> None:
    text = "HOST:PORT,... of a running cluster to use instead of a temporary one"
    parser.add_argument("--endpoints", type=addresses, help=text)


def add_turnover_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--locks", type=count, default=1_000_000, help="how many are held")
    parser.add_argument(
        "--ttl", type=positive, default=3_600.0, help="shortest in a turnover, in seconds"
    )


class UsageError(Exception):
    """The options cannot be used as given. The command exits with 2."""


def names_in(text: str, allowed: Collection[str], option: str) -> list[str]:
    """Split a comma-separated option. Raise UsageError for a name that is not allowed."""
    names = text.split(",")
    for name in names:
        if name not in allowed:
            raise UsageError(f"{option}: {name!r} is not one of {', '.join(allowed)}")
    return names


def addresses(text: str) -> list[str]:
    """Parse comma-separated client addresses."""
    try:
        return arguments.endpoints(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def writable(text: str) -> str:
    """Check an output file up front, so that a long run is not lost at its end."""
    file = Path(text)
    if file.is_dir() or not os.access(file if file.exists() else file.absolute().parent, os.W_OK):
        raise argparse.ArgumentTypeError(f"{text} cannot be written")
    return text


def positive(text: str) -> float:
    """Parse a finite number above 0."""
    try:
        value = float(text)
    except ValueError:
        value = 0
    if not 0 < value < 1e9:
        raise argparse.ArgumentTypeError(f"{text} is not a number above 0")
    return value


def count(text: str) -> int:
    """Parse a whole number of at least 1. 1_000 and 1e6 are accepted."""
    try:
        value = int(float(text)) if "e" in text.lower() else int(text)
    except ValueError, OverflowError:
        value = 0
    if value < 1:
        raise argparse.ArgumentTypeError(f"{text} is not a whole number of at least 1")
    return value
