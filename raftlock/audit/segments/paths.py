"""What stands at a path. Path's own `is_file` and `is_dir` answer no to every error: what may not be read would be missing."""

import stat
from pathlib import Path


def is_file(path: Path) -> bool:
    """Return whether a regular file is there. Raise OSError if that cannot be told."""
    return stat.S_ISREG(_mode(path))


def is_directory(path: Path) -> bool:
    """Return whether a directory is there. Raise OSError if that cannot be told."""
    return stat.S_ISDIR(_mode(path))


def _mode(path: Path) -> int:
    try:
        return path.stat().st_mode
    except FileNotFoundError, NotADirectoryError:
        return 0
