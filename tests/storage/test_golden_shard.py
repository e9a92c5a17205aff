"""The data directory of a shard goes on opening, with its place in its set."""

import json

import pytest

from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.storage.golden_run import Opened, copy_of, files, read
from tests.storage.golden_shard import NAME, SHARDS, shard_node


@pytest.fixture(params=sorted(path.name for path in SHARDS.iterdir()))
def golden(request):
    return SHARDS / request.param


def test_it_opens_to_the_state_that_it_held(golden, tmp_path):
    expected = json.loads((golden / "expected.json").read_text())

    opened = read(copy_of(golden / "data", tmp_path))

    assert files(golden / "data") == expected["files"]
    assert opened == Opened(**expected["opens_to"])
    assert 0 < opened.snapshot_index < opened.last_index


def test_it_knows_its_set_and_serves_only_its_names(golden, tmp_path):
    node = shard_node(copy_of(golden / "data", tmp_path))
    own, foreign = node.ask(Op.GET, f"{NAME}1", False), node.ask(Op.GET, "a", False)
    place, cluster_id = node.replica.placement, node.replica.config.cluster_id
    node.close()

    assert (own[4][0], foreign[1]) == (f"{NAME}1", Status.BAD_REQUEST)
    assert [(s.cluster_id, s.generation, s.client_addresses) for s in place.shards] == [
        ("new first", 1, ("192.0.2.4:7401",)),
        (cluster_id, 0, ("192.0.2.2:7401",)),
        ("new third", 1, ()),
    ]
