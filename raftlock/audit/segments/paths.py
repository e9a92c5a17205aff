"""File type checks that raise on errors.

`Path.is_file` and `Path.is_dir` return False on any error, which would make unreadable data look
absent.
"""

import stat
from pathlib import Path


def is_file(path: Path) -> bool:
    """Return whether the path is a regular file. Raise OSError if that cannot be determined."""
    return stat.S_ISREG(_mode(path))


def is_directory(path: Path) -> bool:
    """Return whether the path is a directory. Raise OSError if that cannot be determined."""
    return stat.S_ISDIR(_mode(path))


def _mode(path: Path) -> int:
    try:
        return path.stat().st_mode
    except FileNotFoundError, NotADirectoryError:
        return 0
