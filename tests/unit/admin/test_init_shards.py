"""`raftlock init --shards`: where the nodes go, and what they are told."""

import tomllib
from collections import Counter

import pytest

from raftlock.admin.init.layout import with_first_nodes
from raftlock.admin.init.plan import Plan
from tests.unit.admin.test_init import config, contents, init


def layout(hosts, shards, replicas=None):
    return with_first_nodes(Plan(shards=shards), hosts, replicas)


def settings(folder):
    return tomllib.loads((folder / "raftlock.toml").read_text())


@pytest.fixture
def out(tmp_path):
    result = init(tmp_path, "--nodes", "a,b,c,d", "--shards", "2", "--data-dir", "/data/")
    assert result.exit_code == 0, result.output
    return tmp_path


@pytest.mark.parametrize("replicas", [1, 3, 5])
def test_nodes_and_leaders_are_spread_evenly(replicas):
    for shards in range(2, 11):
        for count in range(replicas, min(shards * replicas, 12) + 1):
            hosts = [f"h{n}" for n in range(count)]
            plan = layout(",".join(hosts), shards, replicas)
            leaders = [node for node in plan.nodes if node.leads]

            assert [node.shard for node in leaders] == list(range(shards))
            for shard in range(shards):
                assert len({node.host for node in plan.nodes_of(shard)}) == replicas
            for nodes in (plan.nodes, leaders):
                on_host = Counter(node.host for node in nodes)
                assert max(on_host.values()) == -(-len(nodes) // count), (shards, count)


def test_a_repeated_host_gets_two_nodes_of_a_shard_only_if_it_must():
    plan = layout("a,a,b,b,c,c", 2)

    assert [node.host for node in plan.nodes] == list("abcabc")


def test_many_shards_on_one_host_get_different_ports_and_named_ports_are_kept():
    plan = layout("a:9000,a,a:9001,a:9002", 16)
    ports = [port for node in plan.nodes for port in node.ports]

    assert len(set(ports)) == len(ports) == 16 * 3 * 3
    assert [node.port for node in plan.nodes[:6]] == [9000, 7401, 9001, 9003, 7402, 9002]


def test_every_node_knows_its_own_members_and_all_shards(out):
    found = {folder.name: settings(folder) for folder in out.glob("shard*")}
    last = config(out / "shard1-node3" / "raftlock.toml")
    files = contents(out)

    assert len(found) == 6
    assert last["peers"].split() == ["1=a:7412", "2=b:7412", "3=d:7411"]
    assert (last["shard"], last["data_dir"]) == (1, "/data/shard1")
    assert {"".join(one["shard_peers"].split()) for one in found.values()} == {
        "a:7411,b:7411,c:7411;a:7412,b:7412,d:7411"
    }
    preferred = [one["shard"] for one in found.values() if one["leader_preference"] == "prefer"]
    assert sorted(preferred) == [0, 1]
    for name in ("ca.pem", "client-ca.pem", "access.toml"):
        assert {files[f"{folder}/{name}"] for folder in found} == {files[f"admin/{name}"]}


def test_a_new_node_avoids_the_ports_of_all_shards_and_is_renewed_with_them(out):
    added = init(out, "--add", "c", "--shard", "1")
    before = contents(out)
    init(out, "--renew")

    assert "members add c:7412 --shard 1 --promote" in added.output
    assert "members remove" not in added.output
    assert settings(out / "shard1-node4")["peers"].split()[-1] == "4=c:7412"
    changed = {name for name, data in contents(out).items() if data != before[name]}
    assert len({name for name in changed if name.endswith("/node.pem")}) == 7


def test_a_replacement_takes_over_the_preference_in_its_own_shard_only(out):
    (old,) = (f for f in out.glob("shard1-*") if settings(f)["leader_preference"] == "prefer")
    node_id = settings(old)["node_id"]
    old.rename(out / "old")

    result = init(out, "--add", f"{node_id}=e", "--shard", "1")

    assert f"members remove {node_id} --shard 1" in result.output
    assert settings(old)["leader_preference"] == "prefer"
    assert settings(old)["shard_peers"].split()[0] == "a:7411,b:7411,c:7411;"
    assert "e:7411" in settings(old)["shard_peers"]


@pytest.mark.parametrize(
    ("words", "problem"), [((), "--shard 0 to 1"), (("--shard", "2"), "the last is 1")]
)
def test_a_new_node_needs_a_shard(out, words, problem):
    before = contents(out)

    result = init(out, "--add", "e", *words)

    assert (result.exit_code, contents(out)) == (2, before)
    assert problem in result.output


def test_one_shard_is_an_ordinary_cluster(tmp_path):
    init(tmp_path, "--nodes", "a,b,c,d,e", "--shards", "1")

    for name in ("node5/raftlock.toml", "admin/cluster.toml"):
        assert "shard" not in (tmp_path / name).read_text()
