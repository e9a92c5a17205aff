"""The installed version of raftlock."""

from functools import cache
from importlib.metadata import PackageNotFoundError, version


@cache
def package_version() -> str:
    """Return the version from the package's metadata, or "unknown" if it is not installed."""
    try:
        return version("raftlock")
    except PackageNotFoundError:
        return "unknown"
