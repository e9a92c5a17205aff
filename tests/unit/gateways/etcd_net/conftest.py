import pytest

from tests.unit.gateways.etcd_net.toys import Toys


@pytest.fixture
async def toys():
    async with Toys().serving() as toys:
        yield toys
