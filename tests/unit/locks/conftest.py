"""The fixture of the lock table's tests."""

import pytest

from tests.unit.locks.kit import Log


@pytest.fixture
def log() -> Log:
    """Return a log with its genesis."""
    return Log()
