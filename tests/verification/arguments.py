"""Argument types shared by the testing commands."""

import argparse


def positive_count(text: str) -> int:
    """Parse a positive integer, which may contain `_` or `,` separators.

    Raise ArgumentTypeError.
    """
    try:
        count = int(text.replace("_", "").replace(",", ""))
    except ValueError:
        count = 0
    if count < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number of 1 or more")
    return count
