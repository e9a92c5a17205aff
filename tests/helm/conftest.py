"""The Helm chart's tests. `make helm-test` installs their programs and runs them; plain `pytest` leaves them out."""

import itertools

import pytest

from tests.helm.control_plane import BIN, PROGRAMS, ControlPlane
from tests.helm.namespace import Namespace
from tests.tools import unavailable

NUMBERS = itertools.count()


@pytest.fixture(scope="session")
def control_plane(tmp_path_factory):
    if missing := [program for program in PROGRAMS if not (BIN / program).exists()]:
        unavailable(f"`make helm-test` installs {', '.join(missing)}")
    plane = ControlPlane(tmp_path_factory.mktemp("control-plane"))
    try:
        plane.start()
        yield plane
    finally:
        plane.stop()


@pytest.fixture
def namespace(control_plane):
    return Namespace(control_plane, f"test-{next(NUMBERS)}")
