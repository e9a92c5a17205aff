"""What a test does when a program or service that it needs is missing."""

import os
from typing import NoReturn

import pytest


def unavailable(reason: str) -> NoReturn:
    """Skip the test, or fail it where RAFTLOCK_TEST_STRICT says that everything must be there."""
    if os.environ.get("RAFTLOCK_TEST_STRICT"):
        pytest.fail(reason)
    pytest.skip(reason)
